//! Reads the config that an installed or reset disk starts from.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use crate::host::Host;

const HOST_KEY: &str = "/etc/ssh/ssh_host_ed25519_key";
/// The directories for settings that were kept from the server's previous operating system. `rmachine create --hostos`
/// stores the settings there.
const KEPT_DIRECTORIES: [&str; 2] = ["/etc/systemd/network", "/etc/ssh/sshd_config.d"];
const KEPT_PREFIX: &str = "70-kept";
/// The unit that fetches the ssh keys that a cloud provider has stored for the server.
const PROVIDERS_KEYS: &str = "coreos-metadata-sshkeys@core.service";
/// The maximum size of a config that fits on the boot partition.
const LIMIT: u64 = 32 << 20;

/// Reads a config and translates it to Ignition. The path `-` means standard input.
///
/// If `key_of` is given, adds that machine's ssh host key, and the network settings that were kept from its previous
/// operating system. Clients can then still reach and trust the computer after an installation or a reset.
pub(crate) fn read(path: &Path, key_of: Option<&Host>) -> Result<Vec<u8>> {
    let text = read_text(path).with_context(|| format!("cannot read {}", path.display()))?;
    let parsed = config_file::parse(text.as_bytes(), path, None)?;
    for warning in parsed.warnings.iter().chain(&parsed.ineffective()) {
        eprintln!("warning: {warning}");
    }
    let Some(host) = key_of else { return Ok(parsed.to_ignition(text).into_bytes()) };
    let mut config = serde_json::from_str(&parsed.config.to_json())?;
    add_host_key(&mut config, host);
    keep_providers_keys_out(&mut config, host);
    add_kept_files(&mut config, host).context("cannot read the machine's network settings")?;
    Ok(serde_json::to_vec(&config)?)
}

fn read_text(path: &Path) -> Result<String> {
    let source: Box<dyn Read> =
        if path == Path::new("-") { Box::new(io::stdin()) } else { Box::new(File::open(path)?) };
    let mut bytes = Vec::new();
    source.take(LIMIT).read_to_end(&mut bytes)?;
    ensure!((bytes.len() as u64) < LIMIT, "it is larger than {} MiB", LIMIT >> 20);
    Ok(text_input::decode(&bytes)?.into_owned())
}

fn add_host_key(config: &mut Value, host: &Host) {
    let keys = [(HOST_KEY.to_owned(), 0o600), (format!("{HOST_KEY}.pub"), 0o644)];
    let mut files = config["storage"]["files"].as_array().cloned().unwrap_or_default();
    if files.iter().any(|file| keys.iter().any(|(path, _)| file["path"] == *path)) {
        eprintln!("warning: the config has its own ssh host key, so the machine's key will change");
        return;
    }
    for (path, mode) in keys {
        let key = host.read(&path);
        if !key.is_empty() {
            files.push(file_entry(&path, mode, &format!("{key}\n")));
        }
    }
    config["storage"]["files"] = files.into();
}

/// Keeps [`PROVIDERS_KEYS`] masked, unless the config mentions that unit. A rotation of the cluster's keys masks it,
/// because the provider still has the old login key.
fn keep_providers_keys_out(config: &mut Value, host: &Host) {
    let link = fs::read_link(host.path(&format!("/etc/systemd/system/{PROVIDERS_KEYS}")));
    let mut units = config["systemd"]["units"].as_array().cloned().unwrap_or_default();
    if link.is_ok_and(|to| to == Path::new("/dev/null"))
        && units.iter().all(|unit| unit["name"] != PROVIDERS_KEYS)
    {
        units.push(json!({ "name": PROVIDERS_KEYS, "mask": true }));
        config["systemd"]["units"] = units.into();
    }
}

/// Adds to a config the settings files that were kept from the machine's previous operating system. The config's own
/// files take precedence.
fn add_kept_files(config: &mut Value, host: &Host) -> io::Result<()> {
    let mut files = config["storage"]["files"].as_array().cloned().unwrap_or_default();
    for directory in KEPT_DIRECTORIES {
        let entries = match fs::read_dir(host.path(directory)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            result => result?,
        };
        for entry in entries {
            let entry = entry?;
            let name = entry.file_name().display().to_string();
            let path = format!("{directory}/{name}");
            let is_kept = name.starts_with(KEPT_PREFIX) && entry.path().is_file();
            if is_kept && files.iter().all(|file| file["path"] != path) {
                files.push(file_entry(&path, 0o644, &fs::read_to_string(entry.path())?));
            }
        }
    }
    config["storage"]["files"] = files.into();
    Ok(())
}

fn file_entry(path: &str, mode: u32, text: &str) -> Value {
    let source = install_api::data_url(text);
    json!({ "path": path, "mode": mode, "overwrite": true, "contents": { "source": source } })
}

#[test]
fn a_reset_does_not_bring_back_the_login_key_that_a_provider_has() -> Result<()> {
    let root = tempfile::tempdir()?;
    let host = Host::at(root.path())?;
    let file = root.path().join("reset.ign");
    fs::write(&file, r#"{"ignition": {"version": "3.3.0"}}"#)?;
    let units = || {
        anyhow::Ok(serde_json::from_slice::<Value>(&read(&file, Some(&host))?)?["systemd"]["units"].take())
    };
    assert!(units()?[0].is_null());
    fs::create_dir_all(host.path("/etc/systemd/system"))?;
    std::os::unix::fs::symlink("/dev/null", host.path(&format!("/etc/systemd/system/{PROVIDERS_KEYS}")))?;
    assert_eq!(units()?, json!([{ "name": PROVIDERS_KEYS, "mask": true }]));
    Ok(())
}
