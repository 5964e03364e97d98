//! An image's configuration, in the JSON format that Docker 20.10 writes. The digest of this JSON is the image's ID.
//!
//! The types here are used to read configurations and to create new images. They drop unknown fields, which are
//! preserved only in an image's stored JSON.

use engine_types::run_config::null_default;
pub use engine_types::run_config::{Empty, Healthcheck, RunConfig};
use serde::{Deserialize, Serialize};

use crate::digest::DiffId;
use crate::platform::Platform;

/// The image configuration file.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ImageConfig {
    #[serde(default)]
    pub architecture: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub author: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub config: Option<RunConfig>,
    /// The ID (64 hex digits) of the container from which a commit or build step created the image. Empty for other
    /// images.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub container: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub container_config: Option<RunConfig>,
    /// The creation time in RFC 3339 with nanoseconds, or `0001-01-01T00:00:00Z` if unknown.
    #[serde(default = "zero_time", skip_serializing_if = "String::is_empty")]
    pub created: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub docker_version: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub history: Vec<History>,
    #[serde(default)]
    pub os: String,
    #[serde(default)]
    pub rootfs: RootFs,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub variant: String,
    #[serde(default, rename = "os.version", skip_serializing_if = "String::is_empty")]
    pub os_version: String,
}

impl ImageConfig {
    /// The platform that the image is for.
    pub fn platform(&self) -> Platform {
        Platform {
            os: self.os.clone(),
            architecture: self.architecture.clone(),
            variant: self.variant.clone(),
        }
    }

    /// Returns a copy with a history entry for each layer, for use as a base image. An image without a history is
    /// valid, but an image with a partial history is not. The base's missing entries must therefore be filled in before
    /// a build adds its own.
    #[must_use]
    pub fn with_full_history(&self) -> ImageConfig {
        let mut config = self.clone();
        let described = self.history.iter().filter(|line| !line.empty_layer).count();
        let created = if self.created.is_empty() { zero_time() } else { self.created.clone() };
        let missing = self.rootfs.diff_ids.len().saturating_sub(described);
        config.history.extend(std::iter::repeat_n(History { created, ..History::default() }, missing));
        config
    }
}

/// One line of `docker history`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct History {
    #[serde(default = "zero_time")]
    pub created: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub author: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub created_by: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub comment: String,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub empty_layer: bool,
}

/// The layers, bottom first.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RootFs {
    #[serde(default, rename = "type")]
    pub kind: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub diff_ids: Vec<DiffId>,
}

impl Default for RootFs {
    fn default() -> Self {
        Self { kind: "layers".into(), diff_ids: Vec::new() }
    }
}

/// Returns the current time as Docker stores it: RFC 3339 in UTC, with nanoseconds.
pub fn now_rfc3339() -> String {
    time::OffsetDateTime::now_utc()
        .format(&time::format_description::well_known::Rfc3339)
        .unwrap_or_else(|_| zero_time())
}

/// Converts an RFC 3339 timestamp to seconds since 1970. Returns 0 if the text cannot be parsed.
pub fn unix_seconds(text: &str) -> i64 {
    time::OffsetDateTime::parse(text, &time::format_description::well_known::Rfc3339)
        .map_or(0, |time| time.unix_timestamp())
}

pub(crate) fn zero_time() -> String {
    "0001-01-01T00:00:00Z".to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_config_prints_as_docker_prints_it() {
        let config = RunConfig { cmd: Some(vec!["sh".into()]), ..RunConfig::default() };
        assert_eq!(
            serde_json::to_string(&config).expect("plain values"),
            concat!(
                r#"{"Hostname":"","Domainname":"","User":"","AttachStdin":false,"AttachStdout":false,"#,
                r#""AttachStderr":false,"Tty":false,"OpenStdin":false,"StdinOnce":false,"Env":null,"Cmd":["sh"],"#,
                r#""Image":"","Volumes":null,"WorkingDir":"","Entrypoint":null,"OnBuild":null,"Labels":null}"#
            )
        );
    }

    #[test]
    fn nulls_and_strings_are_read() {
        let config: RunConfig =
            serde_json::from_str(r#"{"Env":null,"Cmd":"x y","ExposedPorts":null,"Hostname":null}"#)
                .expect("lenient");
        assert_eq!(config.cmd, Some(vec!["x y".to_owned()]));
        assert!(config.exposed_ports.is_empty());
    }

    #[test]
    fn times_convert() {
        assert_eq!(unix_seconds("1970-01-01T00:01:00.5Z"), 60);
        assert!(unix_seconds(&now_rfc3339()) > 1_700_000_000);
    }
}
