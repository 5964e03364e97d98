//! Wraps one API request and provides the methods to respond to it.

use engine_api::ApiVersion;
use engine_api::lenient::{self, Unreadable, WrongType};
use engine_api::query::Query;
use engine_core::Error;
use engine_http::Exchange;
use engine_image::registry::Auth;
use http::StatusCode;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Api, golang};

/// The maximum size of a JSON request body, in bytes. It is many times larger than a request for a container with a
/// large environment.
const JSON_LIMIT: usize = 8 << 20;

/// Why a call failed.
#[derive(Debug)]
pub(crate) enum ApiError {
    /// Reported to the client as `{"message": …}`.
    Status(StatusCode, String),
    /// The connection broke; there is no client to answer.
    Disconnected(std::io::Error),
}

pub(crate) type ApiResult = Result<(), ApiError>;

impl ApiError {
    pub(crate) fn bad(message: impl Into<String>) -> ApiError {
        ApiError::Status(StatusCode::BAD_REQUEST, message.into())
    }

    pub(crate) fn missing(message: impl Into<String>) -> ApiError {
        ApiError::Status(StatusCode::NOT_FOUND, message.into())
    }

    pub(crate) fn conflict(message: impl Into<String>) -> ApiError {
        ApiError::Status(StatusCode::CONFLICT, message.into())
    }

    pub(crate) fn internal(message: impl Into<String>) -> ApiError {
        ApiError::Status(StatusCode::INTERNAL_SERVER_ERROR, message.into())
    }
}

/// Returns Go's error for text that is not a valid number or time.
pub(super) fn invalid_number(text: &str) -> ApiError {
    ApiError::bad(format!("strconv.ParseInt: parsing {text:?}: invalid syntax"))
}

impl From<WrongType> for ApiError {
    fn from(error: WrongType) -> ApiError {
        ApiError::bad(format!("invalid JSON: {error}"))
    }
}

impl From<std::io::Error> for ApiError {
    fn from(error: std::io::Error) -> ApiError {
        ApiError::Disconnected(error)
    }
}

/// Percent-encodes a path for use in a URL.
pub(crate) fn encode_path(path: &str) -> String {
    let mut out = String::with_capacity(path.len());
    for byte in path.bytes() {
        if byte.is_ascii_alphanumeric() || b"/-._~:@!$&'()*+,;=".contains(&byte) {
            out.push(char::from(byte));
        } else {
            out.push_str(&format!("%{byte:02X}"));
        }
    }
    out
}

/// A call with its parameters.
pub(crate) struct Call<'a> {
    pub(crate) api: &'a Api,
    pub(crate) ex: &'a mut Exchange,
    /// The decoded request path, without the version prefix.
    pub(crate) path: &'a str,
    pub(crate) query: Query,
    pub(crate) version: ApiVersion,
}

impl Call<'_> {
    pub(crate) fn at_least(&self, minor: u32) -> bool {
        self.version >= ApiVersion::v1(minor)
    }

    pub(crate) fn number(&self, key: &str) -> Result<Option<i64>, ApiError> {
        match self.query.text(key) {
            "" => Ok(None),
            text => text
                .parse()
                .map(Some)
                .map_err(|_| ApiError::bad(format!("strconv.Atoi: parsing {text:?}: invalid syntax"))),
        }
    }

    /// Parses a query parameter that holds a platform as JSON. The endpoints for stored images take their platform in
    /// this format.
    pub(crate) fn platform(&self, key: &str) -> Result<Option<engine_image::Platform>, ApiError> {
        let parse = |text| {
            serde_json::from_str(text).map_err(|e| ApiError::bad(format!("failed to parse platform: {e}")))
        };
        self.query.get(key).filter(|text| !text.is_empty()).map(parse).transpose()
    }

    /// The credentials that the client sends for a registry.
    pub(crate) fn registry_auth(&self) -> Auth {
        Auth::from_header(self.ex.head.header("x-registry-auth").unwrap_or_default())
    }

    /// Decodes the JSON body. An absent body is read as `null`, which gives all defaults.
    pub(crate) async fn json<T: DeserializeOwned>(&mut self) -> Result<T, ApiError> {
        let bytes = self.json_bytes().await?;
        parse_json(if bytes.is_empty() { b"null" } else { &bytes })
    }

    /// Reads the body. A non-empty body must have a JSON content type.
    pub(crate) async fn json_bytes(&mut self) -> Result<Vec<u8>, ApiError> {
        let content_type = self.ex.head.header("content-type").unwrap_or_default().to_owned();
        let bytes = self.ex.body(JSON_LIMIT).await.map_err(too_large)?;
        let essence = content_type.split(';').next().unwrap_or_default().trim();
        if essence.is_empty() && !bytes.is_empty() {
            return Err(ApiError::bad("malformed Content-Type header (): mime: no media type"));
        }
        if !essence.is_empty() && !essence.eq_ignore_ascii_case("application/json") {
            return Err(ApiError::bad(format!(
                "unsupported Content-Type header ({content_type}): must be 'application/json'"
            )));
        }
        Ok(bytes)
    }

    pub(crate) async fn reply_json<T: Serialize + ?Sized>(
        &mut self,
        status: StatusCode,
        value: &T,
    ) -> ApiResult {
        let mut bytes = serde_json::to_vec(value).map_err(|e| ApiError::internal(e.to_string()))?;
        bytes.push(b'\n');
        Ok(self.ex.reply(status, "application/json", &bytes).await?)
    }

    pub(crate) async fn ok_json<T: Serialize + ?Sized>(&mut self, value: &T) -> ApiResult {
        self.reply_json(StatusCode::OK, value).await
    }

    pub(crate) async fn empty(&mut self, status: StatusCode) -> ApiResult {
        Ok(self.ex.reply(status, "", b"").await?)
    }
}

pub(super) fn parse_json<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, ApiError> {
    lenient::from_slice(bytes).map_err(|error| match error {
        Unreadable::Syntax(error) if golang::is_trailing(&error) => {
            ApiError::bad("unexpected content after JSON")
        }
        Unreadable::Syntax(error) => {
            ApiError::bad(format!("invalid JSON: {}", golang::problem(bytes, &error)))
        }
        Unreadable::Type(error) => error.into(),
    })
}

fn too_large(error: std::io::Error) -> ApiError {
    match error.kind() {
        std::io::ErrorKind::FileTooLarge => {
            ApiError::Status(StatusCode::PAYLOAD_TOO_LARGE, "http: request body too large".into())
        }
        std::io::ErrorKind::InvalidData => ApiError::bad(error.to_string()),
        _ => ApiError::Disconnected(error),
    }
}

impl From<Error> for ApiError {
    fn from(error: Error) -> ApiError {
        ApiError::Status(error.status, error.message)
    }
}

impl From<engine_image::ImageError> for ApiError {
    fn from(error: engine_image::ImageError) -> ApiError {
        Error::from(error).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_encoded() {
        assert_eq!(encode_path("/a b/c:1%"), "/a%20b/c:1%25");
    }
}
