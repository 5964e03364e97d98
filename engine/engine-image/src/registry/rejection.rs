//! Extracts the reason from an error response of a registry or of a proxy in front of it.

use reqwest::StatusCode;
use serde::Deserialize;

use crate::go_json;

const DENIED: &str = "denied: requested access to the resource is denied";
const UNAUTHORIZED: &str = "unauthorized: authentication required";
/// The maximum number of characters shown from a response that is not in the registry format.
const LONGEST_PAGE: usize = 1000;

#[derive(Default, Deserialize)]
#[serde(default)]
struct Body {
    errors: Vec<Item>,
    /// The reason as Docker Hub's authorization server sends it.
    details: String,
    /// The reason as API gateways send it.
    message: String,
    /// The reason as OAuth servers send it.
    error_description: String,
    error: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Item {
    code: String,
    message: String,
}

pub(super) fn describe(status: StatusCode, body: &[u8]) -> String {
    let unexpected = format!("received unexpected HTTP status: {status}");
    match go_json::read::<Body>(body) {
        Ok(body) => {
            if let Some(reason) = body.reason(status) {
                return reason;
            }
        }
        Err(_) if body.trim_ascii().is_empty() => {}
        Err(error) => {
            let page: String = String::from_utf8_lossy(body).chars().take(LONGEST_PAGE).collect();
            if status.is_client_error() {
                return format!("error parsing HTTP {} response body: {error}: {page:?}", status.as_u16());
            }
            return format!("{unexpected}: {page:?}");
        }
    }
    match status {
        StatusCode::UNAUTHORIZED => UNAUTHORIZED.to_owned(),
        StatusCode::FORBIDDEN => DENIED.to_owned(),
        StatusCode::NOT_FOUND => "not found".to_owned(),
        _ => unexpected,
    }
}

/// Returns the message for a valid token whose scope does not cover the request.
pub(super) fn denial(body: &[u8]) -> String {
    with_reason(DENIED, StatusCode::FORBIDDEN, body)
}

/// Returns `summary`, followed by the registry's reason unless that reason is only a generic phrase.
pub(super) fn with_reason(summary: &str, status: StatusCode, body: &[u8]) -> String {
    match go_json::read::<Body>(body).ok().and_then(|body| body.reason(status)).as_deref() {
        None | Some(DENIED | UNAUTHORIZED) => summary.to_owned(),
        Some(reason) => format!("{summary}: {reason}"),
    }
}

impl Body {
    fn reason(self, status: StatusCode) -> Option<String> {
        if self.errors.is_empty() {
            let texts = [self.details, self.message, self.error_description, self.error];
            let message = texts.into_iter().find(|text| !text.is_empty())?;
            return Some(Item { code: String::new(), message }.describe(status));
        }
        let mut reasons: Vec<String> = self.errors.iter().map(|item| item.describe(status)).collect();
        reasons.dedup();
        Some(reasons.join("; "))
    }
}

impl Item {
    fn describe(&self, status: StatusCode) -> String {
        let code = match (self.code.as_str(), status) {
            ("", StatusCode::UNAUTHORIZED) => "unauthorized",
            ("", StatusCode::FORBIDDEN) => "denied",
            ("", StatusCode::TOO_MANY_REQUESTS) => "toomanyrequests",
            ("", _) => "unknown",
            (code, _) => code,
        };
        let code = code.to_lowercase().replace('_', " ");
        if self.message.is_empty() { code } else { format!("{code}: {}", self.message) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reasons_are_found_in_every_shape() {
        for (status, body, expected) in [
            (401, r#"{"details":"use a token"}"#, "unauthorized: use a token"),
            (401, r#"{"errors":null}"#, UNAUTHORIZED),
            (403, "", DENIED),
            (403, r#"{"errors":[{"status":403,"message":"blocked"}]}"#, "denied: blocked"),
            (400, r#"{"error":"invalid_grant","error_description":"expired"}"#, "unknown: expired"),
            (400, r#"{"Errors":[{"Code":"TAG_INVALID"},{"code":"B","message":"c"}]}"#, "tag invalid; b: c"),
            (502, "no backend", r#"received unexpected HTTP status: 502 Bad Gateway: "no backend""#),
        ] {
            assert_eq!(describe(StatusCode::from_u16(status).expect("a status"), body.as_bytes()), expected);
        }
        assert_eq!(denial(br#"{"errors":[{"code":"QUOTA"}]}"#), format!("{DENIED}: quota"));
    }
}
