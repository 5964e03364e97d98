//! The final status of a gRPC call (`google.rpc.Status`), and its encoding in HTTP trailers.

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use http::{HeaderMap, HeaderValue};
use percent_encoding::{AsciiSet, CONTROLS, percent_decode, utf8_percent_encode};
use prost::Message;

const ESCAPED: &AsciiSet = &CONTROLS.add(b'%').add(b' ');

/// The status codes that the engine sends or looks at.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Code {
    Unknown = 2,
    InvalidArgument = 3,
    DeadlineExceeded = 4,
    NotFound = 5,
    AlreadyExists = 6,
    ResourceExhausted = 8,
    FailedPrecondition = 9,
    Unimplemented = 12,
}

/// Why a call failed.
#[derive(Clone, PartialEq, Message)]
pub struct Status {
    #[prost(int32, tag = "1")]
    pub code: i32,
    #[prost(string, tag = "2")]
    pub message: String,
    #[prost(message, repeated, tag = "3")]
    pub details: Vec<Any>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Any {
    #[prost(string, tag = "1")]
    pub type_url: String,
    #[prost(bytes = "vec", tag = "2")]
    pub value: Vec<u8>,
}

impl Status {
    pub fn new(code: Code, message: impl Into<String>) -> Status {
        Status { code: code as i32, message: message.into(), details: Vec::new() }
    }

    /// Creates an error whose message clients print unchanged.
    pub fn failed(message: impl Into<String>) -> Status {
        Status::new(Code::Unknown, message)
    }

    pub fn disconnected() -> Status {
        Status::failed("the client closed the connection")
    }

    pub fn is(&self, code: Code) -> bool {
        self.code == code as i32
    }

    pub(crate) fn to_trailers(result: &Result<(), Status>) -> HeaderMap {
        let mut trailers = HeaderMap::new();
        trailers.insert("grpc-status", result.as_ref().err().map_or(0, |status| status.code).into());
        if let Err(status) = result {
            let message = utf8_percent_encode(&status.message, ESCAPED).to_string();
            let details = STANDARD_NO_PAD.encode(status.encode_to_vec());
            for (name, text) in [("grpc-message", message), ("grpc-status-details-bin", details)] {
                trailers.insert(name, HeaderValue::try_from(text).expect("it is printable ASCII"));
            }
        }
        trailers
    }

    /// Reads a call's outcome from its trailers. Returns `None` if they contain no status.
    pub(crate) fn from_trailers(trailers: &HeaderMap) -> Option<Result<(), Status>> {
        let code = trailers.get("grpc-status")?.to_str().ok().and_then(|code| code.parse().ok());
        let message = trailers.get("grpc-message").map(HeaderValue::as_bytes).unwrap_or_default();
        let message = percent_decode(message).decode_utf8_lossy().into_owned();
        Some(match code.unwrap_or(Code::Unknown as i32) {
            0 => Ok(()),
            code => Err(Status { code, message, details: Vec::new() }),
        })
    }
}

impl From<String> for Status {
    fn from(message: String) -> Status {
        Status::failed(message)
    }
}

impl From<prost::DecodeError> for Status {
    fn from(error: prost::DecodeError) -> Status {
        Status::failed(format!("invalid gRPC message: {error}"))
    }
}

impl From<h2::Error> for Status {
    fn from(error: h2::Error) -> Status {
        Status::failed(format!("lost the connection to the client: {error}"))
    }
}

impl From<tokio::task::JoinError> for Status {
    fn from(error: tokio::task::JoinError) -> Status {
        Status::failed(format!("internal error: {error}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_message_survives_the_trailers() {
        for result in [Ok(()), Err(Status::new(Code::NotFound, " 100% \"größer\"\r\nline "))] {
            assert_eq!(Status::from_trailers(&Status::to_trailers(&result)), Some(result));
        }
        assert_eq!(Status::from_trailers(&HeaderMap::new()), None);
    }
}
