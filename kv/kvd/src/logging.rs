//! Where logs go: stderr, stdout, files that grow for ever or are rotated.

mod json;

use std::{
    fs::{self, File},
    io::{self, IsTerminal as _, Write},
    path::{Path, PathBuf},
    sync::Mutex,
};

use time::OffsetDateTime;
use tracing_subscriber::{
    Layer as _,
    filter::{LevelFilter, Targets},
    layer::SubscriberExt as _,
    util::SubscriberInitExt as _,
};

use crate::flags::Flags;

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
    let filter = wanted.unwrap_or_else(|| usual.with_target("openraft", LevelFilter::ERROR));
    let rotation = match flags.enable_log_rotation {
        true => Some(Rotation::parse(&flags.log_rotation_config_json).map_err(LoggingError::Rotation)?),
        false => None,
    };
    let outputs = flags.log_outputs.split(',').map(str::trim).filter(|name| !name.is_empty());
    let outputs = outputs.map(|name| Output::open(name, rotation)).collect::<Result<Vec<_>, _>>()?;
    let is_terminal = matches!(outputs[..], [Output::Stderr]) && io::stderr().is_terminal();
    let colours = is_terminal && std::env::var_os("NO_COLOR").is_none();
    let writer =
        tracing_subscriber::fmt::layer().with_writer(Mutex::new(Outputs(outputs))).with_ansi(colours);
    let is_json = match &flags.log_format {
        Some(format) => format == "json",
        None => flags.logger.as_deref() == Some("zap"),
    };
    let writer = if is_json { writer.event_format(json::Zap).boxed() } else { writer.boxed() };
    let _ = tracing_subscriber::registry().with(writer).with(filter).try_init();
    if rotation.is_some() {
        warn_of_ignored_keys(&flags.log_rotation_config_json);
    }
    Ok(())
}

/// Names the rotation settings that are turned on and not supported, such as `compress`.
fn warn_of_ignored_keys(json: &str) {
    for (key, value) in serde_json::from_str::<serde_json::Map<_, _>>(json).unwrap_or_default() {
        if !["maxsize", "maxbackups"].contains(&key.as_str()) && value != 0 && value != false {
            tracing::warn!("--log-rotation-config-json: `{key}` has no effect here");
        }
    }
}

/// When a new file is begun, and how many old ones stay.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Rotation {
    bytes: u64,
    /// All, if none.
    backups: Option<usize>,
}

impl Rotation {
    fn parse(text: &str) -> Result<Self, String> {
        let value: serde_json::Value = serde_json::from_str(text).map_err(|error| error.to_string())?;
        let fields = value.as_object().ok_or("not a JSON object")?;
        let number = |name: &str| match fields.get(name) {
            None => Ok(0),
            Some(value) => value.as_u64().ok_or_else(|| format!("`{name}` is not a number")),
        };
        let megabytes = if number("maxsize")? == 0 { 100 } else { number("maxsize")? };
        let backups = Some(number("maxbackups")?).filter(|count| *count > 0);
        Ok(Self { bytes: megabytes.saturating_mul(1 << 20), backups: backups.map(|count| count as usize) })
    }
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
                    set_aside(path, rotation.backups)?;
                    (*file, *size) = (append(path)?, 0);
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

/// Renames a full log, `etcd.log` to `etcd-2026-01-31T12-00-00.000.log`, and deletes the oldest of too many.
fn set_aside(path: &Path, backups: Option<usize>) -> io::Result<()> {
    let text = |part: Option<&std::ffi::OsStr>| part.unwrap_or_default().to_string_lossy().into_owned();
    let (stem, ending) =
        (text(path.file_stem()), path.extension().map(|_| format!(".{}", text(path.extension()))));
    let (stem, ending) = (format!("{stem}-"), ending.unwrap_or_default());
    let now = OffsetDateTime::now_utc();
    let (date, (hour, minute, second, milli)) = (now.date(), now.time().as_hms_milli());
    let stamp = format!("{date}T{hour:02}-{minute:02}-{second:02}.{milli:03}");
    fs::rename(path, path.with_file_name(format!("{stem}{stamp}{ending}")))?;
    let Some(backups) = backups else { return Ok(()) };
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let is_old = |name: &str| {
        let stamp = name.strip_prefix(&stem).and_then(|name| name.strip_suffix(&ending));
        stamp.is_some_and(|it| it.len() == "2026-01-31T12-00-00.000".len() && it.as_bytes()[10] == b'T')
    };
    let mut old: Vec<PathBuf> = fs::read_dir(dir)?
        .filter_map(|entry| entry.ok().map(|entry| entry.path()))
        .filter(|path| path.file_name().is_some_and(|name| is_old(&name.to_string_lossy())))
        .collect();
    old.sort();
    let surplus = old.len().saturating_sub(backups);
    old.iter().take(surplus).try_for_each(fs::remove_file)
}

struct Outputs(Vec<Output>);

impl Write for Outputs {
    /// One that fails does not keep the line from the others.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        for output in &mut self.0 {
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
    fn a_full_file_is_set_aside_and_the_oldest_deleted() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let path = dir.path().join("kvd.log");
        let rotation = Some(Rotation { bytes: 10, backups: Some(2) });
        let mut output = Output::open(path.to_str().expect("text"), rotation).expect("opened");
        for line in ["first 1\n", "second\n", "third 3\n", "fourth\n"] {
            output.write_all(line.as_bytes()).expect("written");
            // The names differ by the millisecond.
            std::thread::sleep(std::time::Duration::from_millis(2));
        }
        assert_eq!(fs::read_to_string(&path).expect("there"), "fourth\n");
        assert_eq!(fs::read_dir(dir.path()).expect("there").count(), 3);
    }

    #[test]
    fn rotation_is_read_from_json() {
        let read = Rotation::parse(r#"{"maxsize": 1, "maxage": 0, "maxbackups": 3, "compress": false}"#);
        assert_eq!(read, Ok(Rotation { bytes: 1 << 20, backups: Some(3) }));
        assert!(Rotation::parse("x").is_err() && Rotation::parse(r#"{"maxsize": "a"}"#).is_err());
    }
}
