//! The types for secrets and configs, which have the same structure, and for a container's references to them.

use serde::{Deserialize, Serialize};

use crate::{Driver, Empty, Labels, Timestamp, Version, is_zero};

/// A secret or a config.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Secret {
    #[serde(rename = "ID")]
    pub id: String,
    pub version: Version,
    pub created_at: Timestamp,
    pub updated_at: Timestamp,
    pub spec: SecretSpec,
}

/// The user's settings for a secret or a config.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SecretSpec {
    #[serde(skip_serializing_if = "is_zero")]
    pub name: String,
    pub labels: Labels,
    /// The content, in base64. Responses about secrets never include it.
    #[serde(skip_serializing_if = "is_zero")]
    pub data: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub driver: Option<Driver>,
    #[serde(skip_serializing_if = "is_zero")]
    pub templating: Option<Driver>,
}

/// A secret that a container gets.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SecretReference {
    pub file: Option<FileTarget>,
    #[serde(rename = "SecretID")]
    pub secret_id: String,
    pub secret_name: String,
}

/// A config that a container gets.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ConfigReference {
    #[serde(skip_serializing_if = "is_zero")]
    pub file: Option<FileTarget>,
    #[serde(skip_serializing_if = "is_zero")]
    pub runtime: Option<Empty>,
    #[serde(rename = "ConfigID")]
    pub config_id: String,
    pub config_name: String,
}

/// Where a secret or config appears in the container.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct FileTarget {
    pub name: String,
    #[serde(rename = "UID")]
    pub uid: String,
    #[serde(rename = "GID")]
    pub gid: String,
    pub mode: u32,
}
