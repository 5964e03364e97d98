//! `systemd-tmpfiles`: creates and removes files, and cleans up old files, as configured in `tmpfiles.d`.

mod create;
mod node;
mod remove;

use std::ffi::OsString;
use std::fs;
use std::io::{self, Error};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Parser;
use etc_files::tmpfiles::{self, Line};
use etc_files::{Disk, Files};

use node::Root;

/// The exit code for invalid configuration lines: `EX_DATAERR`, as in systemd.
const INVALID_LINES: u8 = 65;
const NOT_APPLIED: u8 = 73;

/// Create, remove and clean up the files of tmpfiles.d
#[derive(Debug, Parser)]
#[command(name = "systemd-tmpfiles", disable_version_flag = true)]
#[command(group = clap::ArgGroup::new("action").multiple(true).required(true))]
struct Call {
    /// Create files, directories and links, and set their permissions
    #[arg(long, group = "action")]
    create: bool,
    /// Remove files that are older than the age in their tmpfiles.d line
    #[arg(long, group = "action")]
    clean: bool,
    /// Remove the paths of r and R lines, and empty those of D lines
    #[arg(long, group = "action")]
    remove: bool,
    /// Also apply the lines marked with `!`
    #[arg(long)]
    boot: bool,
    /// Apply only the lines for paths under PATH
    #[arg(long, value_name = "PATH")]
    prefix: Vec<PathBuf>,
    /// Skip the lines for paths under PATH
    #[arg(long, value_name = "PATH")]
    exclude_prefix: Vec<PathBuf>,
    /// Use this directory as the filesystem root
    #[arg(long, value_name = "DIR", default_value = "/")]
    root: PathBuf,
    /// Files to apply, by path or by name; `-` is standard input [default: all]
    files: Vec<String>,
}

pub(crate) fn run(args: Vec<OsString>) -> ExitCode {
    let call = match Call::try_parse_from(args) {
        Ok(call) => call,
        Err(usage) => return crate::misused(&usage),
    };
    let root = match Root::open(&call.root) {
        Ok(root) => root,
        Err(error) => {
            return crate::failed("systemd-tmpfiles", &crate::named(&call.root, &error).to_string());
        }
    };
    let (lines, valid) = lines(&call);
    let mut applied = true;
    let mut apply = |line: &Line, action: &dyn Fn(&Path) -> io::Result<()>, excused: bool| {
        let is_pattern = "wexXrRzZ".contains(line.kind);
        for path in if is_pattern { root.matching(&line.path) } else { vec![PathBuf::from(&line.path)] } {
            if let Err(error) = action(&path) {
                eprintln!("{}: {}: {error}", line.place, path.display());
                applied &= excused;
            }
        }
    };
    // A directory's contents are removed before the directory, and created after it.
    for line in lines.iter().rev() {
        if call.remove {
            apply(line, &|path| remove::remove(&root, line, path), false);
        }
        if call.clean {
            apply(line, &|path| remove::clean(&root, line, path, &lines), false);
        }
    }
    if call.create {
        for line in &lines {
            apply(line, &|path| create::create(&root, line, path), line.modifiers.contains('-'));
        }
    }
    ExitCode::from(if !applied {
        NOT_APPLIED
    } else if valid {
        0
    } else {
        INVALID_LINES
    })
}

/// Returns the lines to apply, in order, and whether all were valid.
fn lines(call: &Call) -> (Vec<Line>, bool) {
    let all = tmpfiles::paths(call);
    let find =
        |name: &String| all.iter().find(|path| path.ends_with(&format!("/{name}"))).unwrap_or(name).clone();
    let named = call.files.iter().map(|name| if name.contains('/') { name.clone() } else { find(name) });
    let (read, problems) =
        tmpfiles::read(call, &if call.files.is_empty() { all.clone() } else { named.collect() });
    problems.iter().for_each(|problem| eprintln!("{problem}"));
    let mut lines = Vec::<Line>::new();
    let mut valid = problems.is_empty();
    for mut line in read.into_iter().filter(|line| call.boot || !line.modifiers.contains('!')) {
        if let Err(error) = resolve(&mut line, &call.root) {
            eprintln!("{}: the line has no effect: {error}", line.place);
            valid = false;
            continue;
        }
        let is_below =
            |prefixes: &[PathBuf]| prefixes.iter().any(|prefix| Path::new(&line.path).starts_with(prefix));
        let creates = |line: &Line| "fdDpLcbC".contains(line.kind);
        if lines.iter().any(|first| first.path == line.path && creates(first) && creates(&line)) {
            eprintln!("{}: Duplicate line for path \"{}\", ignoring.", line.place, line.path);
        } else if !is_below(&call.exclude_prefix) && (call.prefix.is_empty() || is_below(&call.prefix)) {
            lines.push(line);
        }
    }
    lines.sort_by_key(|line| ("wexXrRzZ".contains(line.kind), line.path.matches('/').count()));
    (lines, valid)
}

/// Expands specifiers, and replaces the names of user and group by numbers.
fn resolve(line: &mut Line, root: &Path) -> io::Result<()> {
    let read = |path: &str| fs::read_to_string(root.join(path)).unwrap_or_default();
    let path: PathBuf = Path::new(&expand(&line.path)?).components().collect();
    line.path = match path.to_str() {
        Some(text) if path.is_absolute() => text.into(),
        _ => return Err(Error::other("the path is not absolute")),
    };
    line.argument = line.argument.as_deref().map(expand).transpose()?;
    let lookups: [(_, _, fn(&str, &str) -> Option<u32>); 2] =
        [(&mut line.user, "etc/passwd", passwd_file::uid), (&mut line.group, "etc/group", passwd_file::gid)];
    for (name, file, find) in lookups {
        if let Some(name) = name {
            let id = if name == "root" { Some(0) } else { find(&read(file), name) };
            *name = id.ok_or_else(|| Error::other(format!("`{name}` is not in /{file}")))?.to_string();
        }
    }
    Ok(())
}

fn expand(text: &str) -> io::Result<String> {
    let read = |path| fs::read_to_string(path).map(|text| text.trim().to_owned());
    let mut expanded = String::new();
    let mut characters = text.chars().peekable();
    while let Some(c) = characters.next() {
        let Some(specifier) = characters.next_if(|next| c == '%' && (next.is_alphanumeric() || *next == '%'))
        else {
            expanded.push(c);
            continue;
        };
        expanded += &match specifier {
            'm' => read("/etc/machine-id")?,
            'b' => read("/proc/sys/kernel/random/boot_id")?.replace('-', ""),
            'H' => read("/proc/sys/kernel/hostname")?,
            'v' => read("/proc/sys/kernel/osrelease")?,
            'u' | 'g' => "root".into(),
            'U' | 'G' => "0".into(),
            'h' => "/root".into(),
            't' => "/run".into(),
            'S' => "/var/lib".into(),
            'C' => "/var/cache".into(),
            'L' => "/var/log".into(),
            'T' => "/tmp".into(),
            'V' => "/var/tmp".into(),
            '%' => "%".into(),
            other => return Err(Error::other(format!("the specifier %{other} is not supported"))),
        };
    }
    Ok(expanded)
}

/// Reads the configuration directories below the selected root. Files named on the command line are read from their
/// paths as given.
impl Files for Call {
    fn read(&self, path: &str) -> io::Result<String> {
        match path {
            "-" => io::read_to_string(io::stdin()),
            _ if self.files.iter().any(|named| named == path) => Disk.read(path),
            _ => Disk.read(&format!("{}{path}", self.root.display())),
        }
    }

    fn names(&self, directory: &str) -> io::Result<Vec<String>> {
        Disk.names(&format!("{}{directory}", self.root.display()))
    }
}
