//! Parses the parts of a request in the same way as Docker.

use bytes::Bytes;
use engine_api::query::Query;
use swarm_api::{ApiError, SECOND, Timestamp};

use super::filters::Filters;
use crate::Result;

pub(super) struct Call {
    pub(super) request: http::Request<Bytes>,
    pub(super) query: Query,
    pub(super) api_minor: u32,
}

impl Call {
    pub(super) fn segments(&self) -> Vec<String> {
        let decode = |segment| percent_encoding::percent_decode_str(segment).decode_utf8_lossy().into_owned();
        self.request.uri().path().trim_matches('/').split('/').map(decode).collect()
    }

    /// A flag that Docker reads with Go's `ParseBool`.
    pub(super) fn strict_flag(&self, name: &str) -> Result<bool> {
        match self.query.text(name) {
            "1" | "t" | "T" | "true" | "True" | "TRUE" => Ok(true),
            "" | "0" | "f" | "F" | "false" | "False" | "FALSE" => Ok(false),
            other => Err(ApiError::bad_request(format!("invalid value for {name}: {other}"))),
        }
    }

    /// Parses the `version` query parameter, which names the object version on which an update is based.
    pub(super) fn version(&self, kind: &str) -> Result<u64> {
        let text = self.query.text("version");
        text.parse().map_err(|_| {
            ApiError::bad_request(format!("invalid {kind} version '{text}': pass the {kind}'s Version.Index"))
        })
    }

    pub(super) fn filters(&self, known: &[&str]) -> Result<Filters> {
        Filters::parse(self.query.text("filters"), known)
    }

    pub(super) fn body<T: serde::de::DeserializeOwned>(&self) -> Result<T> {
        swarm_api::decode(self.request.body())
    }

    pub(super) fn registry_auth(&self) -> Option<String> {
        let value = self.request.headers().get("X-Registry-Auth")?.to_str().ok()?;
        (!value.is_empty()).then(|| value.to_owned())
    }
}

/// Parses Unix time with an optional fraction, RFC 3339, or a duration before now.
pub(super) fn parse_time(text: &str) -> Result<Timestamp> {
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
    let unix = || {
        Some(
            Timestamp(seconds.parse::<i64>().ok()?.checked_mul(SECOND)?)
                + format!("{fraction:0<9.9}").parse::<i64>().ok()?,
        )
    };
    let ago =
        || Some(std::time::SystemTime::now().checked_sub(humantime::parse_duration(text).ok()?)?.into());
    let date = || {
        ["", "Z", "T00:00:00Z"]
            .iter()
            .find_map(|rest| serde_json::from_value(format!("{text}{rest}").into()).ok())
    };
    unix()
        .or_else(ago)
        .or_else(date)
        .ok_or_else(|| ApiError::bad_request(format!("failed to parse value as time or duration: {text:?}")))
}
