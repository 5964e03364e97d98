//! Warns about settings that work on other systems but have no effect on a machine. The machine still writes the files
//! that hold such settings.

mod missing;
mod table;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use unit_file::glob;

use crate::diagnostic::Diagnostic;
use crate::types::{Config, File, Resource, Unit};

/// The maximum depth to which nested configs are examined here. Deeper configs are examined on the machine.
const MAX_DEPTH: usize = 2;

/// Returns all warnings about settings that have no effect, both in the config and in the configs that it merges.
/// `name` identifies the config in the warnings. The warnings cover:
///
/// - everything that [`ineffective_entries`] reports;
/// - single lines of inline `sshd_config`, `sudoers` and `tmpfiles.d` files;
/// - references to programs, units and partitions that no machine has.
#[must_use]
pub fn ineffective(config: &Config, name: &str) -> Vec<Diagnostic> {
    let mut is_whole = true;
    let config = &with_children(config, &mut is_whole, 0);
    let files = &config.storage.files;
    let wanted = files
        .iter()
        .filter(|file| ["ssh", "sudo", "system.conf", "tmpfiles"].iter().any(|it| file.path.contains(it)));
    let texts: BTreeMap<_, _> = wanted.filter_map(|file| Some((file.path.clone(), text(file)?))).collect();
    let lines = etc_files::problems(&texts).into_iter().map(|problem| {
        let index = files.iter().position(|file| file.path == problem.path);
        let at = index.map(|index| format!("$.storage.files.{index}")).unwrap_or_default();
        Diagnostic::warning(at, problem.to_string()).in_file(name)
    });
    let netdevs = files.iter().enumerate().filter_map(|(index, file)| {
        let message = format!("{} has no effect: {}", file.path, unsupported_netdev(file)?);
        Some(Diagnostic::warning(format!("$.storage.files.{index}"), message).in_file(name))
    });
    let missing = missing::check(config, is_whole).into_iter().map(|warning| warning.in_file(name));
    let unfiltered = if is_whole { unfiltered_protocol(config) } else { None };
    let entries = entry_warnings(config, name, is_whole).into_iter();
    entries.chain(missing).chain(lines).chain(netdevs).chain(unfiltered.map(|it| it.in_file(name))).collect()
}

/// Warns if the config loads firewall rules for only one of IPv4 and IPv6.
fn unfiltered_protocol(config: &Config) -> Option<Diagnostic> {
    let files = config.storage.files.iter().enumerate();
    let mut with_rules = files.filter(|(_, file)| firewall_unit(&file.path).is_some());
    let (index, file) = with_rules.next()?;
    if with_rules.next().is_some() || !is_enabled(config, firewall_unit(&file.path)?) {
        return None;
    }
    let (protocol, program) =
        if file.path.contains("ip6tables") { ("IPv4", "iptables") } else { ("IPv6", "ip6tables") };
    let message = format!(
        "the firewall leaves all ports open to {protocol}: add /var/lib/{program}/rules-save, and enable \
         {program}-restore.service"
    );
    Some(Diagnostic::warning(format!("$.storage.files.{index}"), message))
}

fn unsupported_netdev(file: &File) -> Option<String> {
    let is_netdev = is_listed("/etc/systemd/network/*.netdev", &file.path);
    let parsed = unit_file::UnitFile::parse(&is_netdev.then(|| text(file))??).ok()?;
    let kind = parsed.last("NetDev", "Kind").filter(|kind| !is_listed("bond bridge dummy vlan", kind))?;
    Some(format!("Kind={kind} is not one of bond, bridge, dummy, vlan"))
}

/// The unit that loads a file of firewall rules.
pub(crate) fn firewall_unit(path: &str) -> Option<&'static str> {
    match path {
        "/var/lib/iptables/rules-save" => Some("iptables-restore.service"),
        "/var/lib/ip6tables/rules-save" => Some("ip6tables-restore.service"),
        _ => None,
    }
}

/// Returns whether the config enables a unit, by the unit's entry or by a link.
pub(crate) fn is_enabled(config: &Config, unit: &str) -> bool {
    config.systemd.units.iter().any(|it| it.name == unit && it.enabled == Some(true) && it.mask != Some(true))
        || config.storage.links.iter().any(|link| link.path.ends_with(&format!(".wants/{unit}")))
}

fn with_children(config: &Config, is_whole: &mut bool, depth: usize) -> Config {
    let mut child = |resource: &Resource| {
        let bytes = if depth < MAX_DEPTH { resource.inline_bytes() } else { None };
        let parsed = bytes.and_then(|bytes| crate::parse(&bytes, "").ok());
        *is_whole &= parsed.is_some();
        parsed.map_or_else(Config::default, |(child, _)| with_children(&child, is_whole, depth + 1))
    };
    let children = &config.ignition.config;
    if children.replace.source.as_ref().is_some_and(|source| !source.is_empty()) {
        return child(&children.replace);
    }
    children.merge.iter().fold(config.clone(), |whole, resource| crate::merge(&whole, &child(resource)))
}

/// Returns a warning for each file, unit and password that has no effect at all. Single ineffective lines within a file
/// are not reported here.
#[must_use]
pub fn ineffective_entries(config: &Config, name: &str) -> Vec<Diagnostic> {
    entry_warnings(config, name, true)
}

/// Implements [`ineffective_entries`]. `is_whole` is false if a part of the config has yet to be fetched. That part may
/// add or enable any unit, so two warnings are then omitted: that a unit is unknown, and that the unit for the firewall
/// rules is not enabled.
fn entry_warnings(config: &Config, name: &str, is_whole: bool) -> Vec<Diagnostic> {
    let mut found = Vec::new();
    let mut warn = |at: String, what: &str, reason: &str| {
        found.push(Diagnostic::warning(at, format!("{what} has no effect: {reason}")).in_file(name));
    };
    let storage = &config.storage;
    let files = storage.files.iter().enumerate().map(|(index, file)| ("files", index, &file.path));
    // A link to /dev/null gets no warning: it disables a file, and a file that has no effect is disabled already.
    let links =
        storage.links.iter().enumerate().filter(|(_, link)| link.target.as_deref() != Some("/dev/null"));
    for (list, index, path) in files.chain(links.map(|(index, link)| ("links", index, &link.path))) {
        if let Some(reason) = reason_for_path(config, path, is_whole) {
            warn(format!("$.storage.{list}.{index}"), path, &reason);
        }
    }
    for (index, unit) in config.systemd.units.iter().enumerate() {
        if let Some(what) = use_of(unit)
            && !exists(config, &unit.name)
            && let Some(reason) = why_missing(&unit.name, is_whole)
        {
            let what = format!("{what} `{}`", unit.name);
            warn(format!("$.systemd.units.{index}"), &what, &reason);
        }
    }
    let users = config.passwd.users.iter().map(|user| (&user.name, &user.password_hash));
    let groups = config.passwd.groups.iter().map(|group| (&group.name, &group.password_hash));
    let accounts =
        users.enumerate().map(|it| ("users", it)).chain(groups.enumerate().map(|it| ("groups", it)));
    for (list, (index, (name, hash))) in accounts {
        let is_usable = |hash: &str| list == "users" && is_supported(hash);
        if hash.as_ref().is_some_and(|it| !it.is_empty() && !it.starts_with(['*', '!']) && !is_usable(it)) {
            let reason = match list {
                "users" => {
                    "the login takes yescrypt, SHA-512, SHA-256 and bcrypt hashes; use `mkpasswd -m yescrypt`"
                }
                _ => "no program asks for a group's password",
            };
            warn(
                format!("$.passwd.{list}.{index}.passwordHash"),
                &format!("the passwordHash of `{name}`"),
                reason,
            );
        }
    }
    found
}

/// Whether the login on the console can check passwords against this hash.
fn is_supported(hash: &str) -> bool {
    ["$y$", "$6$", "$5$", "$2a$", "$2b$", "$2y$"].iter().any(|scheme| hash.starts_with(scheme))
        && hash.chars().all(|c| c.is_ascii_alphanumeric() || "$./+=,-".contains(c))
}

fn reason_for_path(config: &Config, path: &str, is_whole: bool) -> Option<String> {
    let listed = table::PATHS.iter().find(|(patterns, _)| is_listed(patterns, path));
    let reason = match firewall_unit(path) {
        Some(unit) if !is_whole || is_enabled(config, unit) => return None,
        Some(unit) => Some(format!("these rules protect nothing until the config enables {unit}")),
        None => listed.map(|(_, reason)| (*reason).to_owned()),
    };
    if let Some(reason) = reason {
        // Do not warn if a unit mentions the path, because the config may supply the program that reads the file.
        let is_read = |text: &Option<String>| text.as_ref().is_some_and(|text| text.contains(path));
        let mentions =
            |unit: &Unit| is_read(&unit.contents) || unit.dropins.iter().any(|it| is_read(&it.contents));
        let mut own = config.systemd.units.iter().filter(|unit| exists(config, &unit.name));
        return (!reason.is_empty() && !own.any(mentions)).then_some(reason);
    }
    let (directory, file) = path.strip_prefix("/etc/systemd/system/")?.split_once('/')?;
    let unit = match directory.rsplit_once('.')? {
        (unit, "d") if unit.contains('.') && !unit.contains("-.") => unit,
        (_, "wants" | "requires") => {
            // The link's target may be a unit file that the config writes outside the unit directories.
            let target = config.storage.links.iter().find(|link| link.path == path)?.target.as_ref()?;
            (!config.storage.files.iter().any(|own| own.path == *target)).then_some(file)?
        }
        _ => return None,
    };
    if exists(config, unit) { None } else { why_missing(unit, is_whole) }
}

fn is_listed(patterns: &str, text: &str) -> bool {
    patterns.split_whitespace().any(|pattern| glob::matches(pattern, text))
}

/// Returns the words that precede a unit's name in the warning that the unit is missing: `enabling` or `a drop-in for`.
/// Returns `None` if the config's entry does not need the unit to exist.
fn use_of(unit: &Unit) -> Option<&'static str> {
    match unit.enabled {
        _ if unit.mask == Some(true) => None,
        Some(true) => Some("enabling"),
        _ => (!unit.dropins.is_empty()).then_some("a drop-in for"),
    }
}

/// Explains why a unit is missing. Returns `None` if an unfetched part of the config may still add the unit.
fn why_missing(unit: &str, is_whole: bool) -> Option<String> {
    let known = table::MISSING_UNITS.iter().find(|(patterns, _)| is_listed(patterns, unit));
    match known {
        Some((_, reason)) => Some((*reason).to_owned()),
        None if is_whole => Some(format!("neither the machine nor the config has a unit {unit}")),
        None => None,
    }
}

fn exists(config: &Config, unit: &str) -> bool {
    let template = unit
        .split_once('@')
        .zip(unit.rsplit_once('.'))
        .map(|((prefix, _), (_, suffix))| format!("{prefix}@.{suffix}"));
    let paths = config.storage.files.iter().map(|file| &file.path);
    let paths = paths.chain(config.storage.links.iter().map(|link| &link.path));
    let written = paths.filter_map(|path| Some(path.split_once("/systemd/system/")?.1));
    let declared =
        config.systemd.units.iter().filter(|it| it.contents.as_ref().is_some_and(|it| !it.is_empty()));
    // Mount and swap units also come from /etc/fstab.
    let has_fstab = config.storage.files.iter().any(|file| file.path == "/etc/fstab");
    is_listed(table::UNITS, unit)
        || has_fstab && is_listed("*.mount *.swap", unit)
        || written
            .chain(declared.map(|it| it.name.as_str()))
            .any(|it| it == unit || Some(it) == template.as_deref())
}

/// Returns a file's text, or `None` if a part has to be fetched.
pub(crate) fn text(file: &File) -> Option<String> {
    let parts = [&file.contents].into_iter().chain(&file.append).filter(|part| part.source.is_some());
    let bytes = parts.map(Resource::inline_bytes).collect::<Option<Vec<_>>>()?.concat();
    Some(text_input::decode(&bytes).unwrap_or_else(|_| String::from_utf8_lossy(&bytes)).into_owned())
}
