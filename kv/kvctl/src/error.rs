//! Command errors and their exit codes. The messages match etcdctl's.

use std::error::Error;

/// A command's error, which is printed after `Error: `.
#[derive(Debug)]
pub(crate) struct CliError {
    pub(crate) code: u8,
    pub(crate) text: String,
    /// Advice that is printed after the message.
    pub(crate) hint: Option<String>,
}

impl CliError {
    fn new(code: u8, text: impl Into<String>) -> Self {
        Self { code, text: text.into(), hint: None }
    }

    pub(crate) fn error(text: impl Into<String>) -> Self {
        Self::new(1, text)
    }

    /// Creates the error for invalid data on standard input.
    pub(crate) fn input(text: impl Into<String>) -> Self {
        Self::new(3, text)
    }

    /// Creates the error for an unsupported flag value.
    pub(crate) fn feature(text: impl Into<String>) -> Self {
        Self::new(4, text)
    }

    pub(crate) fn arguments(text: impl Into<String>) -> Self {
        Self::new(128, text)
    }

    /// Replaces the error's exit code.
    pub(crate) fn with_code(self, code: u8) -> Self {
        Self { code, ..self }
    }
}

impl<E: Error + 'static> From<E> for CliError {
    fn from(error: E) -> Self {
        let known = (&error as &dyn Error).downcast_ref::<kv_client::Error>();
        if let Some(kv_client::Error::NoEndpoint { .. } | kv_client::Error::Timeout(_)) = known {
            let hint = Some(error.to_string());
            return Self { hint, ..Self::error("context deadline exceeded") };
        }
        let mut text = error.to_string();
        let mut cause = error.source();
        while let Some(error) = cause {
            let more = error.to_string();
            if !text.contains(&more) {
                text = format!("{text}: {more}");
            }
            cause = error.source();
        }
        Self::error(text)
    }
}

/// Returns Go's error message for text that is not a valid number.
fn not_a_number(function: &str, text: &str, error: &std::num::ParseIntError) -> String {
    use std::num::IntErrorKind::{NegOverflow, PosOverflow};
    let what = match error.kind() {
        PosOverflow | NegOverflow => "value out of range",
        _ => "invalid syntax",
    };
    format!("strconv.{function}: parsing {text:?}: {what}")
}

/// Parses a signed integer in this base, with Go's error messages.
pub(crate) fn signed(text: &str, base: u32) -> Result<i64, String> {
    i64::from_str_radix(text, base).map_err(|error| not_a_number("ParseInt", text, &error))
}

/// Parses an unsigned integer in this base, with Go's error messages.
pub(crate) fn unsigned(text: &str, base: u32) -> Result<u64, String> {
    u64::from_str_radix(text, base).map_err(|error| not_a_number("ParseUint", text, &error))
}
