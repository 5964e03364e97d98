//! The majority rule, as used by all code outside the store itself.

/// How many of these voters must serve for the store to accept a write.
#[must_use]
pub const fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

/// Whether `count` is more than half of the voters.
#[must_use]
pub const fn is_majority(count: usize, voters: usize) -> bool {
    count >= majority(voters)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn half_of_the_voters_are_not_a_majority() {
        assert_eq!([0, 1, 2, 3, 4, 5].map(majority), [1, 1, 2, 2, 3, 3]);
        assert!(is_majority(2, 3) && !is_majority(2, 4) && !is_majority(0, 0));
    }
}
