//! Decodes JSON as leniently as Go does. Field names are case-insensitive, and `null` is treated as an absent value.

use engine_api::lenient::{self, Unreadable};
use serde::de::DeserializeOwned;

use crate::ApiError;

/// Reads a request body.
///
/// # Errors
/// Fails with status 400 if the body is not JSON or a field has the wrong type.
pub fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    if body.trim_ascii().is_empty() {
        return Err(ApiError::bad_request("got EOF while reading request body"));
    }
    lenient::from_slice(body).map_err(|error| match error {
        Unreadable::Syntax(error) => ApiError::bad_request(format!("invalid JSON: {error}")),
        Unreadable::Type(error) => {
            let message = error.to_string();
            ApiError::bad_request(invalid_keyword(&message).unwrap_or(&message))
        }
    })
}

/// Extracts the error about an invalid keyword from the decoder's message, by removing the Go-style prefix and suffix.
/// Docker's keyword errors have no such prefix or suffix, because Docker checks keywords after decoding.
fn invalid_keyword(message: &str) -> Option<&str> {
    let (reason, _field) = message.strip_prefix("json: ")?.rsplit_once(" in Go ")?;
    Some(reason)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{NodeSpec, ServiceSpec};

    #[test]
    fn field_names_match_in_any_case_and_labels_keep_theirs() {
        let body =
            br#"{"name":"a","Labels":{"kEy":null},"Networks":null,"Mode":{"replicated":{"replicas":2}}}"#;
        let spec: ServiceSpec = decode(body).unwrap();
        assert_eq!((spec.name.as_str(), spec.labels["kEy"].as_str()), ("a", ""));
        assert_eq!(spec.mode.replicated.unwrap().replicas, Some(2));
    }

    #[test]
    fn an_unknown_keyword_is_named() {
        let error = decode::<NodeSpec>(br#"{"Role":"x"}"#).unwrap_err();
        assert_eq!(error, ApiError::bad_request("invalid Role: \"x\""));
    }
}
