//! Sets a machine's host name and machine id.

use std::fs;
use std::io::{self, Read as _};
use std::path::Path;

use crate::keep;

const MACHINE_ID: &str = "/etc/machine-id";

/// The file with the manufacturer's UUID for this machine, which QEMU sets with `-uuid`.
pub(crate) const PRODUCT: &str = "/sys/class/dmi/id/product_uuid";

/// The placeholder UUID that many cheap boards share, in both byte orders.
const PLACEHOLDERS: [&str; 2] = ["03000200040005000006000700080009", "00020003000400050006000700080009"];

/// Creates the machine id if it is missing. If the id will be stored on disk, it is random, since manufacturers' UUIDs
/// are not always unique. Without a disk, the id is derived from the hardware, so that it is the same at each boot.
pub(crate) fn ensure_machine_id(is_kept: bool) -> io::Result<()> {
    let now = fs::read_to_string(MACHINE_ID).unwrap_or_default();
    if plain(&now).is_some() {
        return Ok(());
    }
    let id = match plain(&fs::read_to_string(PRODUCT).unwrap_or_default()) {
        Some(id) if !is_kept => {
            distinct(id, || hostos_hardware::cards::all().into_iter().map(|card| card.mac).min())
        }
        _ => random()?,
    };
    keep::replace(Path::new(MACHINE_ID), &format!("{id}\n"))
}

/// Returns a manufacturer's UUID, made unique if necessary. If the UUID is a known placeholder, its first digits are
/// replaced with a MAC address.
fn distinct(id: String, mac: impl FnOnce() -> Option<String>) -> String {
    if !PLACEHOLDERS.contains(&id.as_str()) {
        return id;
    }
    mac().and_then(|mac| plain(&format!("{}{}", mac.replace(':', ""), &id[12..]))).unwrap_or(id)
}

/// Converts a UUID to 32 hex digits. Returns `None` for all zeros or all ones, which manufacturers write when they set
/// no UUID.
fn plain(text: &str) -> Option<String> {
    let id = text.trim().replace('-', "").to_ascii_lowercase();
    let digits = id.len() == 32 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    let unset = id.bytes().all(|byte| byte == b'0') || id.bytes().all(|byte| byte == b'f');
    (digits && !unset).then_some(id)
}

fn random() -> io::Result<String> {
    let mut bytes = [0; 16];
    fs::File::open("/dev/urandom")?.read_exact(&mut bytes)?;
    // Set the version and variant bits of a random UUID, because the ID may be read as a UUID.
    bytes[6] = bytes[6] & 0x0F | 0x40;
    bytes[8] = bytes[8] & 0x3F | 0x80;
    Ok(bytes.iter().map(|byte| format!("{byte:02x}")).collect())
}

/// Sets the host name from /etc/hostname, or else to `offered`, or else to `localhost`.
pub(crate) fn name_machine(offered: Option<&str>) {
    let chosen = fs::read_to_string("/etc/hostname").unwrap_or_default();
    let name = [chosen.trim(), offered.unwrap_or_default(), "localhost"]
        .into_iter()
        .find(|name| !name.is_empty())
        .unwrap_or("localhost")
        .to_owned();
    if let Err(error) = nix::unistd::sethostname(&name) {
        tracing::warn!(name, %error, "hostname not set");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_shared_number_is_changed() {
        let mac = || Some("52:54:00:ab:cd:ef".to_owned());
        assert_eq!(distinct(PLACEHOLDERS[0].into(), mac), "525400abcdef05000006000700080009");
        assert_eq!(distinct("1b".repeat(16), mac), "1b".repeat(16));
    }

    #[test]
    fn only_a_real_number_counts() {
        let id = "1b4e28ba2fa111d2883f0016d3cca427";
        assert_eq!(plain("1B4E28BA-2FA1-11D2-883F-0016D3CCA427\n").as_deref(), Some(id));
        assert_eq!(plain(&format!("{id}\n")).as_deref(), Some(id));
        for text in
            ["", "00000000-0000-0000-0000-000000000000", "uninitialized", "ffffffffffffffffffffffffffffffff"]
        {
            assert_eq!(plain(text), None, "{text}");
        }
        assert_eq!(plain(&random().expect("there is randomness")).map(|id| id.len()), Some(32));
    }
}
