//! The request and response types of the Docker Remote API, with exactly Docker's fields.
//!
//! Docker's clients distinguish null, empty and absent values, so each field's type mirrors what Docker sends. `None`
//! is written as `null`, unless the field is marked to be skipped. Requests are decoded leniently: see [`lenient`].
//! This crate has no side effects.

pub mod container;
pub mod host_config;
pub mod lenient;
pub mod network;
pub mod query;
pub mod size;

/// The newest API version served.
pub const API_VERSION: ApiVersion = ApiVersion { major: 1, minor: 50 };
/// The oldest API version served.
pub const MIN_API_VERSION: ApiVersion = ApiVersion { major: 1, minor: 24 };

/// A version of the API, as `1.41`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ApiVersion {
    pub major: u32,
    pub minor: u32,
}

impl ApiVersion {
    pub const fn v1(minor: u32) -> ApiVersion {
        ApiVersion { major: 1, minor }
    }

    /// Parses a version such as `1.41`.
    pub fn parse(text: &str) -> Option<ApiVersion> {
        let (major, minor) = text.split_once('.')?;
        let digits = |s: &str| !s.is_empty() && s.bytes().all(|b| b.is_ascii_digit());
        if !digits(major) || !digits(minor) {
            return None;
        }
        Some(ApiVersion { major: major.parse().ok()?, minor: minor.parse().ok()? })
    }
}

impl std::fmt::Display for ApiVersion {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}.{}", self.major, self.minor)
    }
}
