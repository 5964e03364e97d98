//! Why a request failed. The page shows the message as it is.

use http::StatusCode;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("{0}")]
    Invalid(String),
    #[error(
        "This link was used already, or is out of date. Open the last link that `rmachine dashboard` printed."
    )]
    Unauthenticated,
    #[error("{0}")]
    Forbidden(&'static str),
    #[error("{0} was not found")]
    NotFound(String),
    #[error("the key has changed since it was read; check its new value and try again")]
    Conflict,
    #[error("{0}")]
    Unreachable(String),
    #[error("it answers {0}")]
    Upstream(StatusCode),
    #[error("the store failed: {0}")]
    Store(#[from] kv_client::Error),
}

pub(crate) type Result<T> = std::result::Result<T, Error>;

impl Error {
    pub(crate) fn unreachable(cause: impl std::fmt::Display) -> Self {
        Self::Unreachable(cause.to_string())
    }

    pub(crate) fn status(&self) -> StatusCode {
        match self {
            Self::Invalid(_) => StatusCode::BAD_REQUEST,
            Self::Unauthenticated => StatusCode::UNAUTHORIZED,
            Self::Forbidden(_) => StatusCode::FORBIDDEN,
            Self::NotFound(_) => StatusCode::NOT_FOUND,
            Self::Conflict => StatusCode::CONFLICT,
            Self::Unreachable(_) | Self::Upstream(_) | Self::Store(_) => StatusCode::BAD_GATEWAY,
        }
    }
}
