//! Parses the facts that the survey script collects on a server.

use std::time::Duration;

use crate::Obstacle;

/// The POSIX shell script whose output [`Facts::parse`] reads. It must run as root.
pub const SURVEY: &str = include_str!("survey.sh");

/// The lines that [`SURVEY`] has printed, each as its key and its fields.
#[derive(Clone, Debug)]
pub struct Facts {
    rows: Vec<(String, Vec<String>)>,
}

impl Facts {
    /// Parses the output of [`SURVEY`], skipping what login scripts print.
    pub fn parse(output: &str) -> Result<Self, Obstacle> {
        let row = |line: &str| {
            let mut fields =
                line.strip_prefix('@')?.split('\t').map(|it| it.trim().replace(char::is_control, " "));
            Some((fields.next()?, fields.collect()))
        };
        let facts = Self { rows: output.lines().filter_map(row).collect() };
        if !facts.has("end") {
            return Err(Obstacle::new(
                "the survey of the server ended early",
                "check that its `sh` is a POSIX shell",
            ));
        }
        Ok(facts)
    }

    /// Returns the display name of the server's operating system.
    #[must_use]
    pub fn system_name(&self) -> &str {
        if self.text("name").is_empty() { self.text("system") } else { self.text("name") }
    }

    /// Returns the server's uptime, or the longest possible duration if it is unknown.
    #[must_use]
    pub fn uptime(&self) -> Duration {
        let seconds = self.text("uptime").split('.').next().and_then(|seconds| seconds.parse().ok());
        seconds.map_or(Duration::MAX, Duration::from_secs)
    }

    /// Whether `systemctl kexec` can be relied on. Old releases of systemd need kexec-tools for it.
    #[must_use]
    pub fn init_can_kexec(&self) -> bool {
        self.text("systemd").split(' ').nth(1).and_then(|version| version.parse::<u32>().ok()) >= Some(250)
    }

    pub(crate) fn has(&self, key: &str) -> bool {
        self.lists(key).next().is_some()
    }

    /// The first field of the first line with this key, or an empty text.
    pub(crate) fn text<'a>(&'a self, key: &'a str) -> &'a str {
        self.rows(key).next().map_or("", |[text]| text)
    }

    /// The first `N` fields of each line with this key. Missing ones are empty.
    pub(crate) fn rows<'a, const N: usize>(&'a self, key: &'a str) -> impl Iterator<Item = [&'a str; N]> {
        self.lists(key)
            .map(|fields| std::array::from_fn(|index| fields.get(index).map_or("", String::as_str)))
    }

    pub(crate) fn lists<'a>(&'a self, key: &'a str) -> impl Iterator<Item = &'a [String]> {
        self.rows.iter().filter(move |(own, _)| own == key).map(|(_, fields)| fields.as_slice())
    }
}

/// Converts the driver names in a field of the survey to kernel module names. This is needed because a built-in driver
/// may show only its driver name, which can differ from its module's name.
pub(crate) fn modules(field: &str) -> Vec<String> {
    let module = |driver: &str| match driver {
        "sd" => "sd_mod".to_owned(),
        "vbd" => "xen_blkfront".to_owned(),
        "vif" => "xen_netfront".to_owned(),
        "gvnic" => "gve".to_owned(),
        "mmcblk" => "mmc_block".to_owned(),
        "usb" => "usbcore".to_owned(),
        other => other.replace('-', "_"),
    };
    field.split_whitespace().map(module).collect()
}
