//! Translates `#cloud-config`. It supports the keys that cloud-init and CoreOS's cloudinit have in common, and CoreOS's
//! units.
//!
//! Like any config, a cloud-config is applied once. An unsupported key causes a warning, or an error if ignoring it
//! would make the machine store data in the wrong place.

pub(crate) mod archive;
mod units;
pub(crate) mod users;
mod write_files;

use serde_json::json;
use unit_file::Zone;

use crate::output::{FILES, LINKS, Output};
use crate::yaml::{Node, Place, Result, hint};

/// The minor version of the Ignition spec that a cloud-config is translated to. It is chosen because it preserves the
/// setuid, setgid and sticky bits of `permissions`.
pub(crate) const MINOR: u32 = 6;

const SUPPORTED: [&str; 13] = [
    "bootcmd",
    "coreos",
    "fqdn",
    "groups",
    "hostname",
    "manage_etc_hosts",
    "prefer_fqdn_over_hostname",
    "runcmd",
    "ssh_authorized_keys",
    "timezone",
    "user",
    "users",
    "write_files",
];

pub(crate) fn translate(mut root: Node) -> Result<Output> {
    root.normalize_keys()?;
    let mut out = Output::new(MINOR);
    for (key, node) in root.entries()?.filter(|(key, _)| !SUPPORTED.contains(key)) {
        other_key(&mut out, key, node)?;
    }
    if let Some(files) = root.get("write_files") {
        files.items()?.try_for_each(|file| write_files::add(&mut out, file))?;
    }
    users::add(&mut out, &root)?;
    host_name(&mut out, &root)?;
    if let Some(zone) = root.get("timezone") {
        let name = zone.text()?;
        // Only a warning, because this computer's time zone database may be missing or older than the machine's.
        if Zone::named(name).is_none() && Zone::named("Europe/London").is_some() {
            out.warnings.push(zone.at.warning(format!(
                "`{name}` is not a known time zone, and a machine that lacks it uses UTC; see `timedatectl list-timezones`"
            )));
        }
        let target = format!("../usr/share/zoneinfo/{name}");
        out.push(LINKS, json!({ "path": "/etc/localtime", "target": target, "overwrite": true }), &zone.at);
    }
    units::add(&mut out, &root)?;
    Ok(out)
}

fn other_key(out: &mut Output, key: &str, node: &Node) -> Result<()> {
    let reason = match (key, node.boolean().ok()) {
        ("disk_setup" | "fs_setup" | "mounts", _) => {
            let error = node.at.error(format!("`{key}` is not supported"));
            return Err(hint(
                error,
                "write the config in Butane, with `storage.disks` and `storage.filesystems`",
            ));
        }
        // These describe what a machine does anyway.
        ("disable_root", Some(true))
        | ("ssh_pwauth" | "package_update" | "package_upgrade" | "preserve_hostname", Some(false)) => {
            return Ok(());
        }
        ("password" | "chpasswd" | "ssh_pwauth", _) => "no login takes a password; use `ssh_authorized_keys`",
        _ if key.starts_with("package") || ["apt", "yum_repos", "snap"].contains(&key) => {
            "there is no package manager; run programs in containers"
        }
        _ if text_input::nearest(key, SUPPORTED.into_iter()).is_some() => {
            out.unknown_key(key, node, SUPPORTED.into_iter());
            return Ok(());
        }
        _ => "it is not supported",
    };
    out.warnings.push(node.at.warning(format!("`{key}` has no effect: {reason}")));
    Ok(())
}

fn host_name(out: &mut Output, root: &Node) -> Result<()> {
    let fqdn = root.get("fqdn");
    let prefer_fqdn = flag(root, "prefer_fqdn_over_hostname")?;
    let hosts = root.get("manage_etc_hosts").filter(|node| node.boolean().ok() != Some(false));
    let preferred = if prefer_fqdn { fqdn } else { None };
    let Some(node) = preferred.or(root.get("hostname")).or(fqdn) else {
        out.warnings
            .extend(hosts.map(|it| it.at.warning("`manage_etc_hosts` has no effect without `hostname`")));
        return Ok(());
    };
    let mut name = valid_host_name(node)?;
    if root.get("hostname").is_none() && !prefer_fqdn {
        name = name.split('.').next().unwrap_or(name);
    }
    set_host_name(out, name, &node.at);
    if let Some(hosts) = hosts {
        let full = fqdn.map(valid_host_name).transpose()?.filter(|full| *full != name);
        let line = format!("127.0.1.1 {}{name}\n", full.map(|full| format!("{full} ")).unwrap_or_default());
        append(out, "/etc/hosts", line.as_bytes(), &hosts.at);
    }
    Ok(())
}

pub(crate) fn valid_host_name(node: &Node) -> Result<&str> {
    let name = node.text()?;
    let is_valid = (1..=253).contains(&name.len())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
    if is_valid { Ok(name) } else { Err(node.at.error(format!("{name:?} is not a valid host name"))) }
}

/// Adds the host name's file, unless `write_files` already has it.
pub(crate) fn set_host_name(out: &mut Output, name: &str, at: &Place) {
    if out.find(FILES, "path", "/etc/hostname").is_none() {
        out.add_file("/etc/hostname", 0o644, format!("{name}\n").as_bytes(), at);
    }
}

/// Makes the config append `bytes` to the file at `path`, and returns the JSON path of the file's entry.
fn append(out: &mut Output, path: &str, bytes: &[u8], at: &Place) -> String {
    let file = out.entry(FILES, "path", path, at);
    let part = out.push(&format!("{file}.append"), json!({}), at);
    out.embed(&part, bytes, at);
    file
}

/// Reads a boolean that defaults to false.
fn flag(node: &Node, key: &str) -> Result<bool> {
    node.get(key).map_or(Ok(false), Node::boolean)
}

/// Warns of the keys of a mapping that are not `known`.
pub(crate) fn check_keys(out: &mut Output, node: &Node, known: &[&str]) -> Result<()> {
    for (key, value) in node.entries()?.filter(|(key, _)| !known.contains(key)) {
        out.unknown_key(key, value, known.iter().copied());
    }
    Ok(())
}
