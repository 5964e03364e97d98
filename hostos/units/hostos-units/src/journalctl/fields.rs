//! Formats a record with journald's field names, as JSON or in the export format.

use std::sync::LazyLock;

use serde_json::Value;

use crate::journal::{Stored, Transport};

static MACHINE_ID: LazyLock<String> =
    LazyLock::new(|| std::fs::read_to_string("/etc/machine-id").unwrap_or_default().trim().into());

pub(super) struct Fields<'a> {
    pairs: Vec<(&'a str, String)>,
}

impl<'a> Fields<'a> {
    /// Collects the `wanted` fields of a record, plus its cursor, timestamps and boot ID, which are always included. An
    /// empty `wanted` selects all fields.
    pub(super) fn of(stored: &'a Stored, host: &str, wanted: &[String]) -> Self {
        let entry = &stored.entry;
        // `UNIT` marks the supervisor's messages about a unit, and `_SYSTEMD_UNIT` marks the unit's own messages.
        let unit_key = if entry.transport == Transport::Supervisor { "UNIT" } else { "_SYSTEMD_UNIT" };
        let mut fields = vec![
            ("__CURSOR", stored.cursor().to_string()),
            ("__REALTIME_TIMESTAMP", entry.realtime.to_string()),
            ("__MONOTONIC_TIMESTAMP", entry.monotonic.to_string()),
            ("_BOOT_ID", stored.boot.clone()),
            ("_HOSTNAME", host.to_owned()),
            ("_TRANSPORT", entry.transport.name().to_owned()),
            ("PRIORITY", entry.priority.to_string()),
            ("SYSLOG_IDENTIFIER", entry.identifier.clone()),
            ("MESSAGE", entry.message.clone()),
        ];
        fields.extend(entry.fields.iter().map(|(name, value)| (name.as_str(), value.clone())));
        fields.extend((!MACHINE_ID.is_empty()).then(|| ("_MACHINE_ID", MACHINE_ID.clone())));
        fields.extend((entry.pid != 0).then(|| ("_PID", entry.pid.to_string())));
        fields.extend((!entry.unit.is_empty()).then(|| (unit_key, entry.unit.clone())));
        let is_address = |name: &str| name.starts_with("__") || name == "_BOOT_ID";
        fields
            .retain(|(name, _)| wanted.is_empty() || is_address(name) || wanted.iter().any(|it| it == name));
        Self { pairs: fields }
    }

    pub(super) fn json(self) -> Value {
        self.pairs.into_iter().collect()
    }

    /// Encodes the fields in the export format. A value with a control character is prefixed with its length.
    pub(super) fn export(self) -> Vec<u8> {
        let mut out = Vec::new();
        for (name, value) in self.pairs {
            out.extend(name.as_bytes());
            if value.contains(|c: char| c.is_control() && c != '\t') {
                out.push(b'\n');
                out.extend((value.len() as u64).to_le_bytes());
            } else {
                out.push(b'=');
            }
            out.extend(value.as_bytes());
            out.push(b'\n');
        }
        out.push(b'\n');
        out
    }
}
