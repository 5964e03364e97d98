//! `lsblk` and `blkid`: list disks, their partitions, and their contents.

use std::ffi::OsString;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use block_devices::{Found, probe};
use clap::Parser;
use serde_json::Value;

/// Show disks and partitions
#[derive(Debug, Parser)]
#[command(name = "lsblk", disable_version_flag = true)]
struct List {
    /// Print sizes in bytes
    #[arg(short = 'b', long)]
    bytes: bool,
    /// Show only disks, without their partitions
    #[arg(short = 'd', long)]
    nodeps: bool,
    /// Show filesystems
    #[arg(short = 'f', long)]
    fs: bool,
    /// Do not print the header
    #[arg(short = 'n', long)]
    noheadings: bool,
    /// Print full device paths
    #[arg(short = 'p', long)]
    paths: bool,
    /// Print a flat list instead of a tree
    #[arg(short = 'l', long)]
    list: bool,
    /// Separate columns by a single space
    #[arg(short = 'r', long)]
    raw: bool,
    /// Print NAME="value" pairs
    #[arg(short = 'P', long)]
    pairs: bool,
    /// Print JSON
    #[arg(short = 'J', long)]
    json: bool,
    /// Include empty devices
    #[arg(short = 'a', long)]
    all: bool,
    /// Leave out the disks with these major numbers
    #[arg(short = 'e', long, value_name = "NUMBERS", value_delimiter = ',')]
    exclude: Vec<u32>,
    /// Show only the disks with these major numbers
    #[arg(short = 'I', long, value_name = "NUMBERS", value_delimiter = ',')]
    include: Vec<u32>,
    /// Print a flat list, sorted by this column
    #[arg(short = 'x', long, value_name = "COLUMN")]
    sort: Option<String>,
    /// Columns to print
    #[arg(short = 'o', long, value_name = "COLUMNS", value_delimiter = ',')]
    output: Vec<String>,
    /// Devices to show [default: all]
    devices: Vec<PathBuf>,
}

const USUAL: &[&str] = &["NAME", "MAJ:MIN", "RM", "SIZE", "RO", "TYPE", "MOUNTPOINTS"];
const FILESYSTEMS: &[&str] = &["NAME", "FSTYPE", "LABEL", "UUID", "MOUNTPOINTS"];

/// The kernel's information about one disk or partition.
#[derive(Default)]
struct Device {
    name: String,
    partitions: Vec<Device>,
    is_partition: bool,
}

impl Device {
    fn sys(&self, file: &str) -> String {
        let path = Path::new("/sys/class/block").join(&self.name).join(file);
        fs::read_to_string(path).unwrap_or_default().trim().to_owned()
    }

    fn of_disk(&self, file: &str) -> String {
        if self.is_partition { self.sys(&format!("../{file}")) } else { self.sys(file) }
    }

    fn path(&self) -> PathBuf {
        Path::new("/dev").join(&self.name)
    }

    /// Returns the size in bytes. The kernel reports it in 512-byte blocks, regardless of the disk's block size.
    fn bytes(&self) -> u64 {
        self.sys("size").parse::<u64>().unwrap_or(0) * 512
    }

    fn property(&self, key: &str) -> String {
        let text = self.sys("uevent");
        let value = text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('='));
        value.unwrap_or_default().to_owned()
    }

    fn found(&self) -> Found {
        probe(&self.path()).unwrap_or_default()
    }

    fn kind(&self) -> &'static str {
        match self.name.as_str() {
            _ if self.is_partition => "part",
            name if name.starts_with("loop") => "loop",
            name if name.starts_with("sr") => "rom",
            name if name.starts_with("md") => "raid",
            name if name.starts_with("dm-") => "dm",
            _ => "disk",
        }
    }

    fn column(&self, column: &str, call: &List) -> Option<String> {
        Some(match column {
            "NAME" | "KNAME" if call.paths => self.path().display().to_string(),
            "NAME" | "KNAME" => self.name.clone(),
            "PATH" => self.path().display().to_string(),
            "MAJ:MIN" => self.sys("dev"),
            "RM" => self.of_disk("removable"),
            "ROTA" => self.of_disk("queue/rotational"),
            "PKNAME" if self.is_partition => {
                let text = self.of_disk("uevent");
                let name = text.lines().find_map(|line| line.strip_prefix("DEVNAME=")).unwrap_or_default();
                format!("{}{name}", if call.paths { "/dev/" } else { "" })
            }
            "PKNAME" => String::new(),
            "RO" => self.sys("ro"),
            "SIZE" if call.bytes => self.bytes().to_string(),
            "SIZE" => readable(self.bytes()),
            "TYPE" => self.kind().to_owned(),
            "MOUNTPOINT" => self.mount_points().into_iter().next().unwrap_or_default(),
            "MOUNTPOINTS" => self.mount_points().join(" "),
            "FSTYPE" => self.found().format,
            "LABEL" => self.found().label,
            "UUID" => self.found().uuid,
            "PARTLABEL" => self.property("PARTNAME"),
            "PARTUUID" => self.property("PARTUUID"),
            "SERIAL" => self.sys("serial"),
            "MODEL" => self.sys("device/model"),
            _ => return None,
        })
    }

    fn json(&self, columns: &[String], call: &List) -> Value {
        let value = |column: &str| match (column, self.column(column, call).unwrap_or_default()) {
            ("MOUNTPOINTS", text) if text.is_empty() => vec![Value::Null].into(),
            ("MOUNTPOINTS", _) => self.mount_points().into(),
            ("RM" | "RO" | "ROTA", text) => (text == "1").into(),
            ("SIZE", _) if call.bytes => self.bytes().into(),
            (_, text) if text.is_empty() => Value::Null,
            (_, text) => text.into(),
        };
        let mut object: Value = columns.iter().map(|column| (column.to_lowercase(), value(column))).collect();
        if !self.partitions.is_empty() {
            object["children"] = self.partitions.iter().map(|it| it.json(columns, call)).collect();
        }
        object
    }

    fn mount_points(&self) -> Vec<String> {
        let text = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
        let device = self.sys("dev");
        let points = text.lines().filter_map(|line| {
            let mut words = line.split(' ').skip(2);
            (words.next()? == device).then(|| words.nth(1).map(ToOwned::to_owned))?
        });
        points.collect()
    }
}

pub(crate) fn lsblk(args: Vec<OsString>) -> ExitCode {
    let call = match List::try_parse_from(args) {
        Ok(call) => call,
        Err(usage) => return crate::misused(&usage),
    };
    let usual = if call.fs { FILESYSTEMS } else { USUAL };
    let has_usual = call.output.first().is_none_or(|first| first.starts_with('+'));
    let given = call.output.iter().map(|name| name.trim_start_matches('+'));
    let defaults: &[&str] = if has_usual { usual } else { &[] };
    let columns: Vec<_> = defaults.iter().copied().chain(given).map(str::to_uppercase).collect();
    let sort = call.sort.as_deref().map(str::to_uppercase);
    if let Some(unknown) =
        columns.iter().chain(&sort).find(|it| Device::default().column(it, &call).is_none())
    {
        return crate::failed("lsblk", &format!("unknown column: {unknown}"));
    }
    if let Some(missing) = call.devices.iter().find(|path| device_name(path).is_none()) {
        return crate::failed("lsblk", &format!("{}: not a block device", missing.display()));
    }
    let is_flat =
        call.list || call.raw || call.pairs || sort.is_some() || !columns.iter().any(|it| it == "NAME");
    let mut devices = selected(&call, is_flat);
    match sort.as_deref() {
        Some("SIZE") => devices.sort_by_cached_key(Device::bytes),
        Some(column) => devices.sort_by_cached_key(|device| device.column(column, &call)),
        None => {}
    }
    if call.json {
        let all: Value = devices.iter().map(|device| device.json(&columns, &call)).collect();
        println!("{:#}", serde_json::json!({ "blockdevices": all }));
    } else {
        print_rows(&devices, &columns, &call);
    }
    ExitCode::SUCCESS
}

/// Returns the top-level devices to list. In a flat list, partitions are top-level too.
fn selected(call: &List, is_flat: bool) -> Vec<Device> {
    let wanted: Vec<String> = call.devices.iter().filter_map(|path| device_name(path)).collect();
    let mut roots = Vec::new();
    for mut disk in disks() {
        let major = disk.property("MAJOR").parse().unwrap_or(0);
        let is_included =
            !call.exclude.contains(&major) && (call.include.is_empty() || call.include.contains(&major));
        // An empty slot or loop device is not a disk.
        let is_listed = wanted.is_empty() && is_included && (call.all || disk.bytes() > 0);
        if !is_listed && !wanted.contains(&disk.name) {
            roots.extend(disk.partitions.into_iter().filter(|partition| wanted.contains(&partition.name)));
            continue;
        }
        if call.nodeps {
            disk.partitions.clear();
        }
        let partitions = if is_flat { std::mem::take(&mut disk.partitions) } else { Vec::new() };
        roots.push(disk);
        roots.extend(partitions);
    }
    roots
}

fn print_rows(devices: &[Device], columns: &[String], call: &List) {
    let row = |device: &Device, branch: &str| -> Vec<String> {
        let cells = columns.iter().map(|column| match device.column(column, call).unwrap_or_default() {
            text if call.pairs => format!("{column}=\"{}\"", escaped(&text, "\"\\$`")),
            text if call.raw => escaped(&text, " \\"),
            text if column == "NAME" => format!("{branch}{text}"),
            text => text,
        });
        cells.collect()
    };
    let mut rows = if call.noheadings || call.pairs { Vec::new() } else { vec![columns.to_vec()] };
    for device in devices {
        rows.push(row(device, ""));
        if let Some((last, others)) = device.partitions.split_last() {
            rows.extend(others.iter().map(|partition| row(partition, "├─")));
            rows.push(row(last, "└─"));
        }
    }
    if call.raw || call.pairs {
        rows.iter().for_each(|row| println!("{}", row.join(" ")));
    } else {
        crate::lines::print_table(&rows, " ");
    }
}

fn escaped(text: &str, special: &str) -> String {
    let is_special = |c: char| c.is_ascii_control() || special.contains(c);
    text.chars().map(|c| if is_special(c) { format!("\\x{:02x}", u32::from(c)) } else { c.into() }).collect()
}

fn device_name(path: &Path) -> Option<String> {
    let name = block_devices::find(path.to_str()?)?.canonicalize().ok()?.file_name()?.to_str()?.to_owned();
    Path::new("/sys/class/block").join(&name).exists().then_some(name)
}

/// Every disk with its partitions, in the order of their names.
fn disks() -> Vec<Device> {
    let names = |dir: &Path| {
        let mut names: Vec<String> = fs::read_dir(dir)
            .into_iter()
            .flatten()
            .flatten()
            .filter_map(|entry| entry.file_name().into_string().ok())
            .collect();
        names.sort_by_key(|name| {
            (name.trim_end_matches(|c: char| c.is_ascii_digit()).to_owned(), name.len(), name.clone())
        });
        names
    };
    let all = names(Path::new("/sys/block")).into_iter().map(|name| {
        let dir = Path::new("/sys/block").join(&name);
        let parts = names(&dir).into_iter().filter(|part| dir.join(part).join("partition").exists());
        let partitions =
            parts.map(|name| Device { name, partitions: Vec::new(), is_partition: true }).collect();
        Device { name, partitions, is_partition: false }
    });
    all.collect()
}

/// Formats a size such as `1.5G`, rounding as lsblk does.
fn readable(bytes: u64) -> String {
    let mut value = bytes as f64;
    let mut unit = 0;
    while value >= 1024.0 && unit < 5 {
        value /= 1024.0;
        unit += 1;
    }
    let text = format!("{value:.1}");
    format!("{}{}", text.strip_suffix(".0").unwrap_or(&text), ["B", "K", "M", "G", "T", "P"][unit])
}

/// Identify the contents of block devices
#[derive(Debug, Parser)]
#[command(name = "blkid", disable_version_flag = true)]
struct Identify {
    /// Show only these tags, such as UUID
    #[arg(short = 's', value_name = "TAG")]
    tags: Vec<String>,
    /// Output format: full, value, export or device
    #[arg(short = 'o', value_name = "FORMAT", default_value = "full")]
    output: String,
    /// Find the device with this label
    #[arg(short = 'L', value_name = "LABEL")]
    label: Option<String>,
    /// Find the device with this UUID
    #[arg(short = 'U', value_name = "UUID")]
    uuid: Option<String>,
    /// Find the devices with this tag, such as TYPE=ext4
    #[arg(short = 't', value_name = "TAG=VALUE")]
    token: Option<String>,
    /// Ignored: there is no cache, so every device is always probed
    #[arg(short = 'p', hide = true)]
    _probe: bool,
    /// Ignored: there is no cache
    #[arg(short = 'c', hide = true)]
    _cache: Option<String>,
    /// Devices to show [default: all]
    devices: Vec<PathBuf>,
}

/// blkid's exit code for a device that is missing or blank. Scripts and kubelet format a device when they see it.
const NOTHING: u8 = 2;
/// blkid's exit code for other errors.
const FAILED: u8 = 4;

pub(crate) fn blkid(args: Vec<OsString>) -> ExitCode {
    let call = match Identify::try_parse_from(args) {
        Ok(call) => call,
        Err(usage) => return crate::misused(&usage),
    };
    let by_tag = call.label.as_ref().map(|label| format!("LABEL={label}"));
    if let Some(name) = by_tag.or_else(|| call.uuid.as_ref().map(|uuid| format!("UUID={uuid}"))) {
        return match block_devices::find(&name) {
            Some(device) => {
                println!("{}", device.display());
                ExitCode::SUCCESS
            }
            None => ExitCode::from(NOTHING),
        };
    }
    let all = || {
        disks().into_iter().flat_map(|disk| {
            let Device { name, partitions, is_partition } = disk;
            [Device { name, partitions: Vec::new(), is_partition }].into_iter().chain(partitions)
        })
    };
    let paths = if call.devices.is_empty() {
        all().map(|device| device.path()).collect()
    } else {
        call.devices.clone()
    };
    let mut found = false;
    let mut has_failed = false;
    for path in paths {
        let content = content_tags(&path).unwrap_or_else(|error| {
            if !call.devices.is_empty() && error.kind() != io::ErrorKind::NotFound {
                eprintln!("blkid: {}: {error}", path.display());
                has_failed = true;
            }
            Vec::new()
        });
        let mut tags = [content, partition_tags(&path)].concat();
        tags.retain(|(_, value)| !value.is_empty());
        let token = call.token.as_deref().and_then(|token| token.split_once('='));
        let fits =
            token.is_none_or(|(key, value)| tags.iter().any(|(tag, text)| *tag == key && text == value));
        if tags.is_empty() || !fits {
            continue;
        }
        found = true;
        let chosen =
            tags.iter().filter(|(tag, _)| call.tags.is_empty() || call.tags.iter().any(|it| it == tag));
        match call.output.as_str() {
            "value" => chosen.for_each(|(_, value)| println!("{value}")),
            "device" => println!("{}", path.display()),
            "export" => {
                println!("DEVNAME={}", path.display());
                chosen.for_each(|(tag, value)| println!("{tag}={value}"));
                println!();
            }
            _ => {
                let words: Vec<String> = chosen.map(|(tag, value)| format!("{tag}=\"{value}\"")).collect();
                println!("{}: {}", path.display(), words.join(" "));
            }
        }
    }
    ExitCode::from(match (has_failed, found) {
        (true, _) => FAILED,
        (false, true) => 0,
        (false, false) => NOTHING,
    })
}

/// Describes what a device holds. Unlike in util-linux, data without a known signature has the type `unknown`, because
/// the list of known signatures is much shorter here.
fn content_tags(path: &Path) -> io::Result<Vec<(&'static str, String)>> {
    let mut found = probe(path)?;
    let table = block_devices::partition_table(path)?;
    if found.format.is_empty() && table.is_none() && !block_devices::is_blank(path)? {
        found.format = "unknown".into();
    }
    let mut tags = vec![("LABEL", found.label), ("UUID", found.uuid), ("TYPE", found.format)];
    if let Some(table) = table {
        tags.extend([("PTUUID", table.uuid), ("PTTYPE", table.kind.into())]);
    }
    Ok(tags)
}

/// Describes a partition's entry in the table of its disk.
fn partition_tags(path: &Path) -> Vec<(&'static str, String)> {
    let Some(name) = device_name(path) else { return Vec::new() };
    let device = Device { name, partitions: Vec::new(), is_partition: false };
    vec![("PARTLABEL", device.property("PARTNAME")), ("PARTUUID", device.property("PARTUUID"))]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_rounded_as_lsblk_rounds_them() {
        assert_eq!(readable(0), "0B");
        assert_eq!(readable(512), "512B");
        assert_eq!(readable(1024 * 1024 * 1024), "1G");
        assert_eq!(readable(1_610_612_736), "1.5G");
    }
}
