//! One machine as `config.json` stores it.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{HostOptions, MachineName, legacy};

/// The layout of `config.json` that this version writes. docker-machine's last was 3.
pub const CONFIG_VERSION: u32 = 4;

/// The layout version of a record whose driver data has the key `Arch`. The layout is otherwise the same as
/// [`CONFIG_VERSION`]. The higher number makes release 0.2.0 reject the machine instead of mistaking it for amd64.
pub const ARCH_CONFIG_VERSION: u32 = 5;

/// The progress of `create`. Each step is idempotent, so an interrupted create starts over and skips finished work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Progress {
    /// The record is written, nothing else is certain.
    Recorded,
    /// Keys and certificates exist.
    Keys,
    /// `create` has reached the driver, so a disk, a process or a billed server may exist.
    Driver,
    /// The machine answered over TLS once.
    Done,
}

/// One machine as `config.json` stores it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Record {
    /// [`CONFIG_VERSION`] of the writer.
    pub config_version: u32,
    /// The machine's name in the store.
    pub name: MachineName,
    /// The machine's id, which never changes and is never reused. It is also the SMBIOS UUID of a virtual machine.
    pub id: Uuid,
    /// The creation time, in RFC 3339 format.
    pub created: String,
    /// The progress of `create`.
    pub progress: Progress,
    /// The name of the machine's driver.
    pub driver_name: String,
    /// The driver's data, in a format that the driver defines.
    pub driver: serde_json::Value,
    /// The options that the user requested.
    #[serde(default)]
    pub host_options: HostOptions,
}

impl Record {
    /// Parses `config.json`, in our format or in docker-machine's.
    ///
    /// # Errors
    /// The text is not JSON, or does not describe a machine.
    pub fn from_json(text: &[u8]) -> Result<Self, serde_json::Error> {
        let value: serde_json::Value = serde_json::from_slice(text)?;
        let version = value["ConfigVersion"].as_u64().unwrap_or(u64::MAX);
        if version > legacy::LAST_VERSION {
            return serde_json::from_value(value);
        }
        serde_json::from_value(legacy::upgrade(value, text))
    }

    /// Returns the oldest layout version whose readers understand this record.
    #[must_use]
    pub fn needed_version(&self) -> u32 {
        if self.driver["Arch"].is_string() { ARCH_CONFIG_VERSION } else { self.config_version }
    }

    /// Returns whether `create` has finished.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.progress == Progress::Done
    }
}
