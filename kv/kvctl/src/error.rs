//! Why a command failed, in etcdctl's words, and the code that the program ends with.

use std::error::Error;

/// Shown after `Error: `.
#[derive(Debug)]
pub(crate) struct CliError {
    pub(crate) code: u8,
    pub(crate) text: String,
    /// What the text does not say.
    pub(crate) hint: Option<String>,
}

impl CliError {
    fn new(code: u8, text: impl Into<String>) -> Self {
        Self { code, text: text.into(), hint: None }
    }

    pub(crate) fn error(text: impl Into<String>) -> Self {
        Self::new(1, text)
    }

    /// What is read from standard input makes no sense.
    pub(crate) fn input(text: impl Into<String>) -> Self {
        Self::new(3, text)
    }

    /// A flag's value that is not supported.
    pub(crate) fn feature(text: impl Into<String>) -> Self {
        Self::new(4, text)
    }

    pub(crate) fn arguments(text: impl Into<String>) -> Self {
        Self::new(128, text)
    }

    /// The same with another code.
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

/// What Go says of text that is not a number.
fn not_a_number(function: &str, text: &str, error: &std::num::ParseIntError) -> String {
    use std::num::IntErrorKind::{NegOverflow, PosOverflow};
    let what = match error.kind() {
        PosOverflow | NegOverflow => "value out of range",
        _ => "invalid syntax",
    };
    format!("strconv.{function}: parsing {text:?}: {what}")
}

/// A signed number in this base; Go's words if it is none.
pub(crate) fn signed(text: &str, base: u32) -> Result<i64, String> {
    i64::from_str_radix(text, base).map_err(|error| not_a_number("ParseInt", text, &error))
}

/// The same without a sign.
pub(crate) fn unsigned(text: &str, base: u32) -> Result<u64, String> {
    u64::from_str_radix(text, base).map_err(|error| not_a_number("ParseUint", text, &error))
}
