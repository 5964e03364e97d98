//! Errors of a provider, classified by what the caller may do next. Each driver sorts a refusal into the classes of
//! [`internet_client::refusal`]:
//!
//! | kind | error | what happens |
//! | --- | --- | --- |
//! | not yet | [`ApiError::Busy`], [`ApiError::Lost`] | [`crate::Call::retry`] repeats the request within a deadline |
//! | not here | [`crate::Response::not_here`] | [`crate::Call::try_locations`] tries the next location |
//! | never | any other [`ApiError::Fatal`] | the hint says what to change |

use std::fmt;
use std::time::Duration;

use internet_client::refusal::Verdict;
use machine_core::driver::DriverError;

/// The result of a call to a provider.
pub type ApiResult<T> = Result<T, ApiError>;

/// Why a call to a provider failed.
#[derive(Debug)]
pub enum ApiError {
    /// The resource does not exist, or is not visible yet.
    NotFound(String),
    /// The resource or its name exists already.
    Exists(String),
    /// The request had no effect and may be repeated: a rate limit, or a locked resource.
    Busy {
        /// The provider's error message.
        message: String,
        /// The delay that the provider requested.
        retry_after: Option<Duration>,
    },
    /// It is unknown whether the request had an effect.
    Lost(String),
    /// The request failed, and a retry would not help.
    Fatal(DriverError),
}

impl ApiError {
    pub(crate) fn sort(&self) -> (Verdict, &str) {
        match self {
            Self::Busy { message, retry_after } => {
                (Verdict::NotYet(retry_after.unwrap_or_default()), message)
            }
            Self::Lost(message) => (Verdict::NotYet(Duration::ZERO), message),
            Self::Fatal(error) if NotHere::of(self).is_some() => (Verdict::NotHere(()), &error.message),
            Self::Fatal(error) => (Verdict::Never, &error.message),
            Self::NotFound(message) | Self::Exists(message) => (Verdict::Never, message),
        }
    }
}

/// The cause of an [`ApiError::Fatal`] that applies only to the requested location.
#[derive(Debug)]
pub(crate) struct NotHere {
    pub(crate) reason: String,
}

impl NotHere {
    pub(crate) fn of(error: &ApiError) -> Option<&Self> {
        let ApiError::Fatal(error) = error else { return None };
        error.source.as_ref()?.downcast_ref()
    }
}

impl fmt::Display for NotHere {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.reason)
    }
}

impl std::error::Error for NotHere {}

impl From<DriverError> for ApiError {
    fn from(error: DriverError) -> Self {
        Self::Fatal(error)
    }
}

impl From<ApiError> for DriverError {
    fn from(error: ApiError) -> Self {
        match error {
            ApiError::NotFound(message) | ApiError::Exists(message) => Self::failed(message),
            ApiError::Busy { message, retry_after: Some(delay) } => {
                Self::failed(message).hint(format!("try again in {} s", delay.as_secs()))
            }
            ApiError::Busy { message, .. } | ApiError::Lost(message) => {
                Self::failed(message).hint("try again: what exists already is found by its tag")
            }
            ApiError::Fatal(error) => error,
        }
    }
}

/// Turns [`ApiError::NotFound`] into `None`.
pub fn optional<T>(result: ApiResult<T>) -> ApiResult<Option<T>> {
    match result {
        Err(ApiError::NotFound(_)) => Ok(None),
        other => other.map(Some),
    }
}
