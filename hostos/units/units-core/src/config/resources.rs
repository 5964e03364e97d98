//! Limits of a unit's cgroup.

use unit_file::{parse_percent, parse_size};

use super::table::directives;
use super::{Capacity, Section};

/// A file of the cgroup and what to write to it.
pub type Setting = (&'static str, String);

directives! {
    /// The resource limits for the cgroup of a service or slice.
    #[derive(Clone, Debug, Default)]
    pub struct Resources;
    pub(crate) fn parse(section, key);

    "Slice" => pub slice: Option<String> =
        section.parsed(key, |text| text.ends_with(".slice").then(|| text.to_owned()));
    "Delegate" => pub delegate: bool = section.parsed(key, delegate).unwrap_or(false);
    /// The cgroup settings, in the order in which to write them.
    "MemoryMin MemoryLow MemoryHigh MemoryMax MemorySwapMax MemoryLimit TasksMax CPUQuota CPUWeight \
     CPUShares IOWeight BlockIOWeight AllowedCPUs AllowedMemoryNodes" => pub settings: Vec<Setting> =
        settings(section);
}

const PERIOD: u64 = 100_000;

impl Resources {
    /// Returns the slice that the unit is in.
    pub fn slice(&self) -> &str {
        self.slice.as_deref().unwrap_or("system.slice")
    }
}

fn settings(section: &Section<'_>) -> Vec<Setting> {
    let mut settings: Vec<Setting> = Vec::new();
    for (key, file) in [
        ("MemoryMin", "memory.min"),
        ("MemoryLow", "memory.low"),
        ("MemoryHigh", "memory.high"),
        ("MemoryMax", "memory.max"),
        ("MemorySwapMax", "memory.swap.max"),
    ] {
        let lowest = u64::from(!matches!(key, "MemoryMin" | "MemoryLow" | "MemorySwapMax"));
        let value = section.parsed(key, |text| memory(section, text, lowest));
        settings.extend(value.map(|value| (file, value)));
    }
    if !section.file.values(section.name, "MemoryMax").any(|_| true) {
        settings.extend(
            section.parsed("MemoryLimit", |text| memory(section, text, 1)).map(|value| ("memory.max", value)),
        );
    }
    let names = |key: &str| section.file.values(section.name, key).any(|value| !value.is_empty());
    settings.extend(section.parsed("TasksMax", |text| tasks(section, text)).map(|value| ("pids.max", value)));
    settings.extend(section.parsed("CPUQuota", quota).map(|value| ("cpu.max", value)));
    settings.extend(section.parsed("CPUWeight", |text| match text {
        "idle" => Some(("cpu.idle", "1".to_owned())),
        _ => weight(text).map(|value| ("cpu.weight", value)),
    }));
    // `CPUShares=` and `BlockIOWeight=` are the keys of cgroup v1. Their defaults are 1024 and 500.
    if !names("CPUWeight") {
        let shares = section.parsed("CPUShares", |text| legacy_weight(text, 2..=262_144, 1024));
        settings.extend(shares.map(|value| ("cpu.weight", value)));
    }
    settings
        .extend(section.parsed("IOWeight", weight).map(|value| ("io.weight", format!("default {value}"))));
    if !names("IOWeight") {
        let share = section.parsed("BlockIOWeight", |text| legacy_weight(text, 10..=1000, 500));
        settings.extend(share.map(|value| ("io.weight", format!("default {value}"))));
    }
    for (key, file) in [("AllowedCPUs", "cpuset.cpus"), ("AllowedMemoryNodes", "cpuset.mems")] {
        settings.extend(section.text(key).map(|value| (file, value.replace(' ', ","))));
    }
    settings
}

/// Converts a cgroup v1 weight to the scale of v2, whose default is 100.
fn legacy_weight(text: &str, range: std::ops::RangeInclusive<u64>, usual: u64) -> Option<String> {
    let weight = text.parse::<u64>().ok().filter(|weight| range.contains(weight))?;
    Some((weight * 100 / usual).clamp(1, 10_000).to_string())
}

/// Parses `Delegate=`, which is a boolean or a list of controllers. Any list of known controllers counts as true.
fn delegate(text: &str) -> Option<bool> {
    const CONTROLLERS: [&str; 9] =
        ["cpu", "cpuacct", "cpuset", "io", "blkio", "memory", "devices", "pids", "bpf-firewall"];
    let named = text.split_ascii_whitespace().all(|word| CONTROLLERS.contains(&word));
    unit_file::parse_bool(text).or(named.then_some(true))
}

/// Parses a percentage of at most 100%.
fn share(text: &str) -> Option<u64> {
    parse_percent(text).filter(|hundredths| *hundredths <= 10_000).map(u64::from)
}

fn memory(section: &Section<'_>, text: &str, lowest: u64) -> Option<String> {
    if text == "infinity" {
        return Some("max".into());
    }
    let bytes = match share(text) {
        Some(hundredths) => (section.capacity)(Capacity::Memory)? / 10_000 * hundredths,
        None => parse_size(text)?,
    };
    (bytes >= lowest).then(|| bytes.to_string())
}

fn tasks(section: &Section<'_>, text: &str) -> Option<String> {
    if text == "infinity" {
        return Some("max".into());
    }
    if let Some(hundredths) = share(text) {
        let total = (section.capacity)(Capacity::Tasks)?;
        return Some((total * hundredths / 10_000).max(1).to_string());
    }
    text.parse::<u64>().ok().filter(|tasks| *tasks > 0).map(|tasks| tasks.to_string())
}

fn quota(text: &str) -> Option<String> {
    let hundredths = u64::from(parse_percent(text)?);
    (hundredths > 0).then(|| format!("{} {PERIOD}", (PERIOD * hundredths / 10_000).max(1000)))
}

fn weight(text: &str) -> Option<String> {
    text.parse::<u64>().ok().filter(|weight| (1..=10_000).contains(weight)).map(|weight| weight.to_string())
}

/// Returns a slice's ancestors, outermost first, followed by the slice itself. The root slice is left out. For example,
/// `a-b.slice` gives `a.slice` and `a-b.slice`.
pub fn slices_above(slice: &str) -> Vec<String> {
    let stem = slice.trim_end_matches(".slice");
    if stem == "-" {
        return Vec::new();
    }
    let parts: Vec<_> = stem.split('-').collect();
    (1..=parts.len()).map(|count| format!("{}.slice", parts[..count].join("-"))).collect()
}
