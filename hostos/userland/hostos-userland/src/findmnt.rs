//! `findmnt`: shows the mounted filesystems, always as a flat list.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Parser;

const COLUMNS: [&str; 12] = [
    "TARGET",
    "SOURCE",
    "FSTYPE",
    "OPTIONS",
    "VFS-OPTIONS",
    "FS-OPTIONS",
    "FSROOT",
    "PROPAGATION",
    "MAJ:MIN",
    "ID",
    "UUID",
    "LABEL",
];

/// Show mounted filesystems
#[derive(Debug, Parser)]
#[command(name = "findmnt")]
struct Call {
    /// Show the filesystem that contains this path
    #[arg(short = 'T', long, value_name = "PATH")]
    target: Option<PathBuf>,
    /// Show the filesystem that is mounted at exactly this path
    #[arg(short = 'M', long, value_name = "PATH", conflicts_with = "target")]
    mountpoint: Option<PathBuf>,
    /// Show the mounts of this source: a device, LABEL= or UUID=
    #[arg(short = 'S', long)]
    source: Option<String>,
    /// Show only these filesystem types; prefix with `no` to exclude them
    #[arg(short, long)]
    types: Option<String>,
    /// Also show the submounts of matching filesystems
    #[arg(short = 'R', long)]
    submounts: bool,
    /// Show only the first match
    #[arg(short, long)]
    first_only: bool,
    /// Columns to print
    #[arg(short, long, value_delimiter = ',', value_parser = COLUMNS, ignore_case = true, default_value = "TARGET,SOURCE,FSTYPE,OPTIONS")]
    output: Vec<String>,
    /// Do not print the header
    #[arg(short, long)]
    noheadings: bool,
    /// Do not print [/directory] after the source of a bind mount
    #[arg(short = 'v', long)]
    nofsroot: bool,
    /// Separate columns by a single space
    #[arg(short, long)]
    raw: bool,
    /// Print JSON
    #[arg(short = 'J', long)]
    json: bool,
    /// Print a flat list without truncating lines (always on)
    #[arg(short, long, short_alias = 'u', alias = "notruncate")]
    list: bool,
    /// A mount point or a source
    name: Option<String>,
}

/// A line of mountinfo: the fields before the dash, and the three fields after it.
struct Mount {
    fields: Vec<String>,
    kind: String,
    source: String,
    options: String,
}

impl Mount {
    fn parse(line: &str) -> Option<Self> {
        let unescape = |word: &str| {
            word.replace("\\040", " ").replace("\\011", "\t").replace("\\012", "\n").replace("\\134", "\\")
        };
        let (front, back) = line.split_once(" - ")?;
        let fields: Vec<_> = front.split(' ').map(unescape).collect();
        let [kind, source, options]: [String; 3] =
            back.splitn(3, ' ').map(unescape).collect::<Vec<_>>().try_into().ok()?;
        (fields.len() >= 6).then_some(Self { fields, kind, source, options })
    }

    fn target(&self) -> &Path {
        Path::new(&self.fields[4])
    }

    fn column(&self, name: &str, shows_root: bool) -> String {
        let has = |tag: &str| self.fields[6..].iter().any(|field| field.starts_with(tag));
        let found = || {
            self.source.starts_with('/').then(|| block_devices::probe(self.source.as_ref()).ok()).flatten()
        };
        match name {
            "SOURCE" if shows_root && self.fields[3] != "/" => format!("{}[{}]", self.source, self.fields[3]),
            "SOURCE" => self.source.clone(),
            "FSTYPE" => self.kind.clone(),
            "OPTIONS" => {
                let both = || self.fields[5].split(',').chain(self.options.split(','));
                let access = if both().any(|option| option == "ro") { "ro" } else { "rw" };
                [access]
                    .into_iter()
                    .chain(both().filter(|it| !matches!(*it, "ro" | "rw")))
                    .collect::<Vec<_>>()
                    .join(",")
            }
            "FS-OPTIONS" => self.options.clone(),
            "PROPAGATION" => {
                let more = [("master:", ",slave"), ("unbindable", ",unbindable")]
                    .map(|(tag, word)| if has(tag) { word } else { "" });
                format!("{}{}", if has("shared:") { "shared" } else { "private" }, more.concat())
            }
            "UUID" => found().unwrap_or_default().uuid,
            "LABEL" => found().unwrap_or_default().label,
            "ID" => self.fields[0].clone(),
            "MAJ:MIN" => self.fields[2].clone(),
            "FSROOT" => self.fields[3].clone(),
            "VFS-OPTIONS" => self.fields[5].clone(),
            _ => self.fields[4].clone(),
        }
    }
}

pub(crate) fn run(args: Vec<OsString>) -> ExitCode {
    let call = match Call::try_parse_from(args) {
        Ok(call) => call,
        Err(usage) => return crate::misused(&usage),
    };
    let all: Vec<_> = match fs::read("/proc/self/mountinfo") {
        Ok(bytes) => String::from_utf8_lossy(&bytes).lines().filter_map(Mount::parse).collect(),
        Err(error) => return crate::failed("findmnt", &format!("/proc/self/mountinfo: {error}")),
    };
    let found = call.select(&all);
    if found.is_empty() {
        return ExitCode::FAILURE;
    }
    let names: Vec<_> = call.output.iter().map(|name| name.to_ascii_uppercase()).collect();
    let row =
        |mount: &&Mount| names.iter().map(|name| mount.column(name, !call.nofsroot)).collect::<Vec<_>>();
    if call.json {
        let object = |row: Vec<String>| {
            names.iter().map(|name| name.to_ascii_lowercase()).zip(row).collect::<serde_json::Value>()
        };
        println!(
            "{:#}",
            serde_json::json!({ "filesystems": found.iter().map(row).map(object).collect::<Vec<_>>() })
        );
        return ExitCode::SUCCESS;
    }
    let rows: Vec<_> =
        (!call.noheadings).then(|| names.clone()).into_iter().chain(found.iter().map(row)).collect();
    let width = |column: usize| {
        rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0).max(names[column].len())
    };
    let widths: Vec<_> = (0..names.len()).map(width).collect();
    for row in &rows {
        let cell = |(text, width): (&String, &usize)| {
            if call.raw { text.replace(' ', "\\x20") } else { format!("{text:width$}") }
        };
        println!("{}", row.iter().zip(&widths).map(cell).collect::<Vec<_>>().join(" ").trim_end());
    }
    ExitCode::SUCCESS
}

impl Call {
    fn select<'a>(&self, all: &'a [Mount]) -> Vec<&'a Mount> {
        let real = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
        let device = |name: &str| real(&block_devices::find(name).unwrap_or_else(|| name.into()));
        let is_from =
            |mount: &Mount, name: &str| mount.source == name || Path::new(&mount.source) == device(name);
        let point = match (&self.target, &self.mountpoint) {
            (Some(path), _) => {
                let Ok(path) = path.canonicalize() else { return Vec::new() };
                path.ancestors()
                    .find(|parent| all.iter().any(|mount| mount.target() == *parent))
                    .map(Path::to_owned)
            }
            (None, path) => path.as_deref().map(real),
        };
        let is_of_type = |mount: &Mount| {
            self.types.as_deref().is_none_or(|types| {
                types.split(',').any(|kind| kind.strip_prefix("no").unwrap_or(kind) == mount.kind)
                    != types.starts_with("no")
            })
        };
        let is_named = |mount: &&Mount| {
            point.as_ref().is_none_or(|point| mount.target() == point)
                && self.source.as_ref().is_none_or(|name| is_from(mount, name))
                && self
                    .name
                    .as_ref()
                    .is_none_or(|name| mount.target() == real(name.as_ref()) || is_from(mount, name))
                && is_of_type(mount)
        };
        let mut found: Vec<_> = all.iter().filter(is_named).collect();
        if self.submounts {
            found = all
                .iter()
                .filter(|mount| found.iter().any(|top| mount.target().starts_with(top.target())))
                .collect();
        }
        found.truncate(if self.first_only { 1 } else { usize::MAX });
        found
    }
}
