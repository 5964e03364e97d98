//! Formats an error with its chain of causes. Our errors do not repeat their source in their message, so the message
//! alone would omit the cause.

use std::error::Error;

/// The message of an error and of each of its causes, separated by `: `.
#[must_use]
pub fn with_causes(error: &dyn Error) -> String {
    let causes = std::iter::successors(error.source(), |cause| (*cause).source());
    causes.fold(error.to_string(), |text, cause| format!("{text}: {cause}"))
}

#[cfg(test)]
mod tests {
    #[derive(Debug, thiserror::Error)]
    #[error("{0}")]
    struct Step<E>(&'static str, #[source] E);

    #[test]
    fn causes_follow_from_the_outside_in() {
        let error = Step("could not start", Step("could not read", std::io::Error::other("no disk")));
        assert_eq!(super::with_causes(&error), "could not start: could not read: no disk");
        assert_eq!(super::with_causes(&error.1.1), "no disk");
    }
}
