//! The order of Debian's versions, `[EPOCH:]UPSTREAM[-REVISION]`, as its policy defines it.

use std::cmp::Ordering;

pub(super) fn compare(left: &str, right: &str) -> Ordering {
    let pairs = parts(left).into_iter().zip(parts(right));
    pairs.fold(Ordering::Equal, |order, (left, right)| order.then_with(|| compare_part(left, right)))
}

fn parts(version: &str) -> [&str; 3] {
    let (epoch, rest) = version.split_once(':').unwrap_or(("", version));
    let (upstream, revision) = rest.rsplit_once('-').unwrap_or((rest, ""));
    [epoch, upstream, revision]
}

/// Compares the same part of two versions. A part consists of alternating runs of text and digits.
fn compare_part(mut left: &str, mut right: &str) -> Ordering {
    while !left.is_empty() || !right.is_empty() {
        let texts = take_text(&mut left).cmp(&take_text(&mut right));
        let order = texts.then(take_number(&mut left).cmp(&take_number(&mut right)));
        if order.is_ne() {
            return order;
        }
    }
    Ordering::Equal
}

/// Splits off the leading text as a sort key. A tilde sorts first, then the end of the text, then letters, then all
/// other characters.
fn take_text(rest: &mut &str) -> Vec<i32> {
    let weight = |byte: u8| match byte {
        b'~' => -1,
        _ if byte.is_ascii_alphabetic() => i32::from(byte),
        _ => i32::from(byte) + 256,
    };
    take_until(rest, |c| c.is_ascii_digit()).bytes().map(weight).chain([0]).collect()
}

/// Splits off the leading number, and returns its sort key: the count of its digits without leading zeros, and those
/// digits. The number may have any length.
fn take_number<'a>(rest: &mut &'a str) -> (usize, &'a str) {
    let digits = take_until(rest, |c| !c.is_ascii_digit()).trim_start_matches('0');
    (digits.len(), digits)
}

fn take_until<'a>(rest: &mut &'a str, is_end: fn(char) -> bool) -> &'a str {
    let (taken, after) = rest.split_at(rest.find(is_end).unwrap_or(rest.len()));
    *rest = after;
    taken
}

#[cfg(test)]
mod tests {
    use super::compare;

    #[test]
    fn versions_are_ordered_as_by_dpkg() {
        let ascending =
            "1~~ 1~rc1 1 1-1~deb12u2 1-1 1-1+b1 1-1+deb12u9 1-1+deb12u10 1a 1+x 1-1-1 1.9 1.10 1:0.1";
        for (index, left) in ascending.split(' ').enumerate() {
            for (other, right) in ascending.split(' ').enumerate() {
                assert_eq!(compare(left, right), index.cmp(&other), "{left} and {right}");
            }
        }
        assert!(compare("0:2.06-0", "2.6").is_eq());
    }
}
