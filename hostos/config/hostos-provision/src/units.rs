//! Writes the units of a config: unit files, drop-ins, masks, and one preset file that lists the enabled units.
//!
//! The supervisor interprets and applies the presets on the first boot.

use std::collections::BTreeMap;
use std::io;

use hostos_config::{Systemd, Unit};

use crate::nodes::NodeError;
use crate::root::{Access, Kind, Root};

const UNITS: &str = "/etc/systemd/system";
const PRESETS: &str = "/etc/systemd/system-preset/20-ignition.preset";
const ACCESS: Access = Access { uid: 0, gid: 0, mode: 0o644 };

/// Writes the config's unit files, drop-ins, masks and presets.
pub(crate) fn write_all(root: &Root, systemd: &Systemd) -> Result<(), NodeError> {
    for unit in &systemd.units {
        write(root, unit)?;
    }
    let presets = presets(&systemd.units);
    if presets.is_empty() { Ok(()) } else { put(root, PRESETS, &presets) }
}

fn write(root: &Root, unit: &Unit) -> Result<(), NodeError> {
    for dropin in &unit.dropins {
        if let Some(contents) = dropin.contents.as_deref() {
            put(root, &format!("{UNITS}/{}.d/{}", unit.name, dropin.name), contents)?;
        }
    }
    let path = format!("{UNITS}/{}", unit.name);
    if let Some(contents) = unit.contents.as_deref().filter(|contents| !contents.is_empty()) {
        put(root, &path, contents)?;
    }
    match unit.mask {
        Some(true) => mask(root, &path).map_err(failed(&path)),
        Some(false) => unmask(root, &path).map_err(failed(&path)),
        None => Ok(()),
    }
}

pub(crate) fn put(root: &Root, path: &str, contents: &str) -> Result<(), NodeError> {
    let write =
        || root.open_parent(path)?.write(ACCESS, |file| io::Write::write_all(file, contents.as_bytes()));
    write().map_err(failed(path))
}

fn mask(root: &Root, path: &str) -> io::Result<()> {
    let opened_path = root.open_parent(path)?;
    opened_path.remove()?;
    opened_path.symlink("/dev/null", 0, 0)
}

/// Removes a unit's mask link. Any other file at the path is the unit itself, and is kept.
fn unmask(root: &Root, path: &str) -> io::Result<()> {
    let Some(opened_path) = root.find(path)? else { return Ok(()) };
    match opened_path.kind()? {
        Some(Kind::Symlink) if opened_path.link_target()? == "/dev/null" => opened_path.remove(),
        _ => Ok(()),
    }
}

/// Builds the preset file, with one line per unit. A template's instances share a line.
fn presets(units: &[Unit]) -> String {
    let mut lines: Vec<String> = Vec::new();
    let mut templates: BTreeMap<(String, bool), usize> = BTreeMap::new();
    for unit in units {
        let Some(enabled) = unit.enabled else { continue };
        let verb = if enabled { "enable" } else { "disable" };
        let Some((template, instance)) = instance(&unit.name) else {
            lines.push(format!("{verb} {}", unit.name));
            continue;
        };
        if let Some(line) = templates.get(&(template.clone(), enabled)) {
            lines[*line].push_str(&format!(" {instance}"));
        } else {
            templates.insert((template.clone(), enabled), lines.len());
            lines.push(format!("{verb} {template} {instance}"));
        }
    }
    lines.iter().map(|line| format!("{line}\n")).collect()
}

/// Splits a unit name into its template and instance.
fn instance(name: &str) -> Option<(String, &str)> {
    let (prefix, rest) = name.split_once('@')?;
    let (instance, suffix) = rest.rsplit_once('.')?;
    Some((format!("{prefix}@.{suffix}"), instance))
}

fn failed(path: &str) -> impl FnOnce(io::Error) -> NodeError + use<> {
    let path = path.to_owned();
    move |source| NodeError::Write { path, source }
}
