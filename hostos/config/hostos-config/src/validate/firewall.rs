//! Finds firewall rules that the machine would refuse to load. Ignition's own validator does not check the contents of
//! files.

use super::Findings;
use crate::ineffective::{firewall_unit, is_enabled, text};
use crate::types::Config;

pub(super) fn check(findings: &mut Findings, config: &Config) {
    for (index, file) in config.storage.files.iter().enumerate() {
        let Some(unit) = firewall_unit(&file.path).filter(|unit| is_enabled(config, unit)) else { continue };
        // The config may load the file in its own way, and parts of the file may come from elsewhere.
        let is_replaced = config.systemd.units.iter().any(|it| it.name == unit && it.contents.is_some());
        if is_replaced || file.contents.source.is_none() {
            continue;
        }
        let Some(text) = text(file) else { continue };
        if let Err(error) = iptables_rules::parse(&text, unit.starts_with("ip6"), &|name| name.to_owned()) {
            let hint = "docs/reference/server-network.md lists the supported matches and targets";
            findings.error_with(format!("$.storage.files.{index}"), format!("{}:{error}", file.path), hint);
        }
    }
}
