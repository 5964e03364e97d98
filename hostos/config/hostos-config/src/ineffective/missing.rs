//! Finds things that a config depends on but that our machines lack: programs, required units, and the partitions of
//! other distributions.

use unit_file::UnitFile;

use super::{exists, is_listed, table, text, why_missing};
use crate::diagnostic::Diagnostic;
use crate::types::Config;

/// The programs in the image's /usr/bin. A test in hostbox compares this list with hostbox's table.
const PROGRAMS: &str = include_str!("programs.txt");

/// The read-only program directories, to which a config cannot add.
const DIRECTORIES: &str = "/usr/bin /usr/sbin /bin /sbin";
const EMPTY_DIRECTORIES: &str =
    "/usr/libexec/* /usr/lib/systemd/* /lib/systemd/* /usr/lib/coreos/* /usr/lib/flatcar/*";

const COMMANDS: [&str; 7] =
    ["ExecCondition", "ExecStartPre", "ExecStart", "ExecStartPost", "ExecReload", "ExecStop", "ExecStopPost"];

pub(super) fn check(config: &Config, is_whole: bool) -> Vec<Diagnostic> {
    let mut found = Vec::new();
    for (at, name, text) in unit_texts(config) {
        let Ok(unit) = UnitFile::parse(&text) else { continue };
        let mut reasons = [programs(config, &unit), requirements(config, &unit, is_whole)].concat();
        reasons.extend(unit.last("Mount", "What").and_then(|device| foreign_partition(config, device)));
        reasons.sort();
        reasons.dedup();
        found.extend(
            reasons.iter().map(|reason| Diagnostic::warning(at.clone(), format!("`{name}` {reason}"))),
        );
    }
    for (index, filesystem) in config.storage.filesystems.iter().enumerate() {
        if let Some(reason) = foreign_partition(config, &filesystem.device) {
            let at = format!("$.storage.filesystems.{index}.device");
            found.push(Diagnostic::warning(at, format!("the filesystem {reason}")));
        }
    }
    found
}

/// Returns each unit's JSON path, name, and text including drop-ins.
fn unit_texts(config: &Config) -> Vec<(String, &str, String)> {
    let units = config.systemd.units.iter().enumerate();
    let units = units.filter(|(_, unit)| unit.mask != Some(true) && exists(config, &unit.name)).map(
        |(index, unit)| {
            let parts = unit.contents.iter().chain(unit.dropins.iter().flat_map(|dropin| &dropin.contents));
            (
                format!("$.systemd.units.{index}"),
                unit.name.as_str(),
                parts.cloned().collect::<Vec<_>>().join("\n"),
            )
        },
    );
    let files = config.storage.files.iter().enumerate().filter_map(|(index, file)| {
        Some((
            format!("$.storage.files.{index}"),
            file.path.strip_prefix("/etc/systemd/system/")?,
            text(file)?,
        ))
    });
    units.chain(files).collect()
}

fn programs(config: &Config, unit: &UnitFile) -> Vec<String> {
    if unit.last("Service", "RootDirectory").is_some() {
        return Vec::new();
    }
    let lines = COMMANDS.into_iter().flat_map(|key| unit.list("Service", key));
    let commands = lines.flat_map(|line| unit_file::parse_exec(line, &str::to_owned).unwrap_or_default());
    let reasons = commands.filter(|command| !command.ignore_failure).filter_map(|command| {
        let program = match &command.argv[..] {
            [_, option, script, ..]
                if is_listed("sh bash */sh */bash", &command.path) && is_listed("-*c", option) =>
            {
                script.split([' ', '\t', '\n', ';']).find(|word| !["", "exec"].contains(word))?
            }
            _ => &command.path,
        };
        Some(format!("cannot run {program}: {}", absence(config, program)?))
    });
    reasons.collect()
}

/// Returns advice about a program that the machine is certain to lack, or `None` if the program may exist.
fn absence(config: &Config, program: &str) -> Option<&'static str> {
    let (directory, name) = program.rsplit_once('/').unwrap_or(("", program));
    let known =
        table::MISSING_PROGRAMS.iter().find(|(names, _)| is_listed(names, name)).map(|(_, reason)| *reason);
    if !program.contains('/') {
        // Report only the programs in the table. Any other program may be installed into the PATH before the unit runs.
        let reason = known?;
        let is_installed = config.to_json().contains(&format!("bin/{name}"));
        return if is_installed { None } else { Some(reason) };
    }
    let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c));
    let is_absent = is_listed(DIRECTORIES, directory) && !PROGRAMS.split_whitespace().any(|it| it == name)
        || is_listed(EMPTY_DIRECTORIES, program);
    (is_plain && is_absent)
        .then_some(known.unwrap_or("the image has no such program; put a static build into /opt/bin"))
}

fn requirements(config: &Config, unit: &UnitFile, is_whole: bool) -> Vec<String> {
    let required = ["Requires", "Requisite", "BindsTo"].into_iter().flat_map(|key| unit.names("Unit", key));
    // Mount and swap units need no unit file: they appear when a filesystem is mounted or swap is enabled.
    let absent = required.filter(|name| !is_listed("*%* *.mount *.swap", name) && !exists(config, name));
    let reasons = absent.filter_map(|name| {
        let reason = why_missing(&name, is_whole)?;
        Some(format!("requires {name}, so `systemctl start` fails: {reason}"))
    });
    reasons.collect()
}

fn foreign_partition(config: &Config, device: &str) -> Option<String> {
    let prefixes = ["/dev/disk/by-label/", "/dev/disk/by-partlabel/", "LABEL=", "PARTLABEL="];
    let label = prefixes.into_iter().find_map(|prefix| device.strip_prefix(prefix))?;
    let storage = &config.storage;
    let partitions = storage.disks.iter().flat_map(|disk| &disk.partitions).map(|partition| &partition.label);
    let filesystems = storage.filesystems.iter().filter(|it| it.device != device).map(|it| &it.label);
    let is_created = partitions.chain(filesystems).any(|own| own.as_deref() == Some(label));
    (is_listed(table::MISSING_PARTITIONS, label) && !is_created).then(|| {
        format!("needs {device}, a partition of Flatcar or Fedora CoreOS that no machine has; remove it")
    })
}
