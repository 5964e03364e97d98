//! Sends logs to stderr, stdout or files, with optional rotation.

mod json;
mod rotation;

use std::{
    fs::File,
    io::{self, IsTerminal as _, Write},
    path::{Path, PathBuf},
    sync::Mutex,
};

use kv_config::{flags::Flags, items};
use tracing_subscriber::{
    Layer as _,
    filter::{LevelFilter, Targets},
    layer::SubscriberExt as _,
    util::SubscriberInitExt as _,
};

use rotation::Rotation;

/// Maps etcd's Go packages to the corresponding Rust modules.
const PACKAGES: [(&str, &[&str]); 10] = [
    ("auth", &["kvd::callers", "kvd::grpc::auth"]),
    ("discovery", &["kvd::bootstrap::discover"]),
    ("embed", &["kvd::serve", "kvd::tls", "net_tls::client_check"]),
    ("etcdmain", &["kvd::server", "kvd::bootstrap"]),
    ("etcdserver", &["kvd", "net_tls"]),
    ("lease", &["kvd::lessor"]),
    ("mvcc", &["kv_store", "kvd::compactor", "kvd::hub"]),
    ("raft", &["kv_raft", "openraft"]),
    ("rafthttp", &["kvd::peer"]),
    ("wal", &["kv_wal"]),
];

/// Maps `kvd`'s log targets to the tracing targets of its libraries. If a user's log filter names the first target of a
/// pair, the filter also applies to the second.
const LIBRARIES: [(&str, &str); 10] = [
    ("kvd", "kv_config"),
    ("kvd", "kv_member"),
    ("kvd", "kv_proxy"),
    ("kvd", "kv_server"),
    ("kvd::bootstrap", "kv_bootstrap"),
    ("kvd::gateway", "kv_gateway"),
    ("kvd::restore::etcd_dir", "kv_config::etcd_dir"),
    ("kvd::serve", "kv_listener"),
    ("kvd::server", "kv_member::member"),
    ("kvd::v2", "kv_v2"),
];

/// Why logs cannot be written as configured.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LoggingError {
    #[error("could not open the log file `{}`", .path.display())]
    Open {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("--log-rotation-config-json: {0}")]
    Rotation(String),
}

/// Starts logging for the whole process.
pub(crate) fn start(flags: &Flags) -> Result<(), LoggingError> {
    let level = match flags.log_level.to_lowercase().as_str() {
        _ if flags.debug => "debug".to_owned(),
        "panic" | "fatal" | "dpanic" => "error".to_owned(),
        "warning" => "warn".to_owned(),
        level => level.to_owned(),
    };
    let wanted = std::env::var("KVD_LOG").ok().and_then(|wanted| wanted.parse::<Targets>().ok());
    let usual = Targets::new().with_default(level.parse().unwrap_or(LevelFilter::INFO));
    let (usual, unknown) =
        by_package(usual.with_target("openraft", LevelFilter::ERROR), &flags.log_package_levels);
    let filter = with_libraries(wanted.unwrap_or(usual));
    let rotation = match flags.enable_log_rotation {
        true => Some(Rotation::parse(&flags.log_rotation_config_json).map_err(LoggingError::Rotation)?),
        false => None,
    };
    let outputs = flags.log_outputs.split(',').map(str::trim).filter(|name| !name.is_empty());
    let outputs = outputs.map(|name| Output::open(name, rotation)).collect::<Result<Vec<_>, _>>()?;
    let is_terminal = matches!(outputs[..], [Output::Stderr]) && io::stderr().is_terminal();
    let colours = is_terminal && std::env::var_os("NO_COLOR").is_none();
    let writer =
        tracing_subscriber::fmt::layer().with_writer(Mutex::new(Outputs { outputs })).with_ansi(colours);
    let is_json = match &flags.log_format {
        Some(format) => format == "json",
        None => flags.logger.as_deref() == Some("zap"),
    };
    let writer = if is_json { writer.event_format(json::Zap).boxed() } else { writer.boxed() };
    let _ = tracing_subscriber::registry().with(writer).with(filter).try_init();
    for item in unknown {
        let packages = PACKAGES.map(|(package, _)| package).join(", ");
        tracing::warn!("--log-package-levels: `{item}` is not PACKAGE=LEVEL with one of {packages}");
    }
    Ok(())
}

/// Adds levels such as `etcdserver=DEBUG,raft=ERROR` to a filter. Also returns the items that were not recognised.
fn by_package(mut filter: Targets, levels: &str) -> (Targets, Vec<String>) {
    let mut unknown = Vec::new();
    for item in items(levels) {
        let (package, level) = item.split_once('=').unwrap_or_default();
        let level = match level.to_uppercase().as_str() {
            "CRITICAL" | "C" | "ERROR" | "E" => Some(LevelFilter::ERROR),
            "WARNING" | "W" => Some(LevelFilter::WARN),
            "NOTICE" | "N" | "INFO" | "I" => Some(LevelFilter::INFO),
            "DEBUG" | "D" => Some(LevelFilter::DEBUG),
            "TRACE" | "T" => Some(LevelFilter::TRACE),
            _ => None,
        };
        match (level, PACKAGES.iter().find(|(known, _)| *known == package)) {
            (Some(level), _) if package == "*" => filter = filter.with_default(level),
            (Some(level), Some((_, modules))) => {
                filter = filter.with_targets(modules.iter().map(|it| (*it, level)))
            }
            _ => unknown.push(item),
        }
    }
    (filter, unknown)
}

/// Applies the log levels that the filter sets for `kvd` and `kvd::MODULE` to the corresponding [`LIBRARIES`] as well.
fn with_libraries(filter: Targets) -> Targets {
    let mut levels: Vec<_> = filter.iter().collect();
    // If two levels apply to one target, the later level wins, so sort the more specific targets last.
    levels.sort_by_key(|(target, _)| target.len());
    let mut extended = filter.clone();
    for (target, level) in levels {
        for (name, library) in LIBRARIES {
            if name.starts_with(target) {
                extended = extended.with_target(library, level);
            } else if let Some(module) = target.strip_prefix(name) {
                extended = extended.with_target(format!("{library}{module}"), level);
            }
        }
    }
    extended.with_targets(filter)
}

enum Output {
    Stderr,
    Stdout,
    File { path: PathBuf, file: File, size: u64, rotation: Option<Rotation> },
}

impl Output {
    fn open(name: &str, rotation: Option<Rotation>) -> Result<Self, LoggingError> {
        match name {
            "default" | "stderr" | "systemd/journal" => Ok(Self::Stderr),
            "stdout" => Ok(Self::Stdout),
            path => {
                let failed = |source| LoggingError::Open { path: path.into(), source };
                let file = append(Path::new(path)).map_err(failed)?;
                let size = file.metadata().map_err(failed)?.len();
                if let Some(rotation) = rotation {
                    rotation.tidy_in_background(Path::new(path));
                }
                Ok(Self::File { path: path.into(), file, size, rotation })
            }
        }
    }
}

fn append(path: &Path) -> io::Result<File> {
    File::options().append(true).create(true).open(path)
}

impl Write for Output {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        match self {
            Self::Stderr => io::stderr().write_all(line)?,
            Self::Stdout => io::stdout().write_all(line)?,
            Self::File { path, file, size, rotation } => {
                if let Some(rotation) = rotation
                    && *size > 0
                    && *size + line.len() as u64 > rotation.bytes
                {
                    rotation.set_aside(path)?;
                    *file = append(path)?;
                    *size = 0;
                }
                file.write_all(line)?;
                *size += line.len() as u64;
            }
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct Outputs {
    outputs: Vec<Output>,
}

impl Write for Outputs {
    /// Writes a line to every output, even if one output fails.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        for output in &mut self.outputs {
            let _ = output.write(line);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_file_is_set_aside() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let path = dir.path().join("kvd.log");
        let mut rotation = Rotation::default();
        rotation.bytes = 10;
        let mut output = Output::open(path.to_str().expect("text"), Some(rotation)).expect("opened");
        for line in ["first 1\n", "second\n", "third 3\n"] {
            output.write_all(line.as_bytes()).expect("written");
            // Rotated files are named by the millisecond, so wait to get a different name.
            std::thread::sleep(std::time::Duration::from_millis(2));
        }
        assert_eq!(std::fs::read_to_string(&path).expect("there"), "third 3\n");
        assert_eq!(std::fs::read_dir(dir.path()).expect("there").count(), 3);
    }

    #[test]
    fn a_filter_for_the_program_covers_its_libraries() {
        let filter = "kvd=debug,kvd::v2=warn,kvd::bootstrap::srv=warn,kv_proxy=warn".parse().expect("valid");
        let filter = with_libraries(filter);
        let logs = |target| filter.would_enable(target, &tracing::Level::DEBUG);
        assert_eq!(["kvd", "kv_listener", "kv_member::hub", "kv_bootstrap::join"].map(logs), [true; 4]);
        assert_eq!(["kv_v2::auth", "kv_bootstrap::srv", "kv_proxy", "kv_raft"].map(logs), [false; 4]);
    }

    #[test]
    fn a_package_has_a_level_of_its_own() {
        let (filter, unknown) =
            by_package(Targets::new(), "*=WARNING,rafthttp=DEBUG,pkg/flags=INFO,wal=LOUD");
        let filter = with_libraries(filter);
        assert!(filter.would_enable("kv_member::peer::line", &tracing::Level::DEBUG));
        assert!(filter.would_enable("kv_member::hub", &tracing::Level::WARN));
        assert!(!filter.would_enable("kv_member::hub", &tracing::Level::INFO));
        assert_eq!(unknown, ["pkg/flags=INFO", "wal=LOUD"]);
    }
}
