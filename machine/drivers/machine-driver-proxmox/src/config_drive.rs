//! The config drive: an ISO 9660 filesystem labelled `config-2` with the Ignition config at OpenStack's path.

use machine_core::ignition::data_url;
use serde_json::{Value, json};

use crate::Proxmox;

const MIB: usize = 1 << 20;

/// The drive of a machine whose interface has the address `mac`.
pub(crate) fn build(settings: &Proxmox, ignition: &str, mac: &str) -> serde_json::Result<Vec<u8>> {
    let mut config: Value = serde_json::from_str(ignition)?;
    let mut files = config["storage"]["files"].as_array().cloned().unwrap_or_default();
    files.push(json!({
        "path": "/etc/systemd/network/50-proxmox.network",
        "mode": 0o644,
        "contents": { "source": data_url(&network(settings, mac)) },
    }));
    config["storage"]["files"] = files.into();
    let mut drive =
        iso9660::iso("config-2", &["openstack", "latest"], "user_data", config.to_string().as_bytes());
    // Storages allocate whole mebibytes.
    drive.resize(drive.len().next_multiple_of(MIB), 0);
    Ok(drive)
}

fn network(settings: &Proxmox, mac: &str) -> String {
    let Some(address) = &settings.address else {
        let dns = settings.dns.map(|it| format!("DNS={it}\n")).unwrap_or_default();
        let lease = format!("[DHCPv4]\nUseMTU=true\nUseDomains=true\nUseDNS={}\n", dns.is_empty());
        return format!("[Match]\nMACAddress={mac}\n\n[Network]\nDHCP=ipv4\n{dns}\n{lease}");
    };
    let gateway = settings.gateway.map(|it| format!("Gateway={it}\n")).unwrap_or_default();
    let dns = settings.dns.or(settings.gateway).map(|it| format!("DNS={it}\n")).unwrap_or_default();
    format!("[Match]\nMACAddress={mac}\n\n[Network]\nAddress={address}\n{gateway}{dns}")
}
