//! Implements `--log-rotation-config-json`, which rotates full log files and compresses and deletes old ones.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
};

use flate2::{Compression, write::GzEncoder};
use jiff::{SignedDuration, Timestamp, civil::DateTime, tz::TimeZone};
use serde_json::{Map, Value};

/// The timestamp format in a rotated file's name, such as `etcd-2026-01-31T12-00-00.000.log`.
const STAMP: &str = "%Y-%m-%dT%H-%M-%S%.3f";

/// The settings for rotating a log file and retaining old files.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Rotation {
    pub(super) bytes: u64,
    /// The maximum number of rotated files. 0 means no limit.
    backups: usize,
    /// The maximum age of rotated files in days. 0 means no limit.
    days: u64,
    local_time: bool,
    compress: bool,
}

impl Rotation {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let fields: Map<String, Value> = serde_json::from_str(text).map_err(|error| error.to_string())?;
        let mut rotation = Self::default();
        for (key, value) in fields {
            let number = || value.as_u64().ok_or_else(|| format!("`{key}` is not a number"));
            let switch = || value.as_bool().ok_or_else(|| format!("`{key}` is not true or false"));
            match key.to_lowercase().as_str() {
                "maxsize" => rotation.bytes = number()?.saturating_mul(1 << 20),
                "maxbackups" => rotation.backups = usize::try_from(number()?).unwrap_or(0),
                "maxage" => rotation.days = number()?,
                "localtime" => rotation.local_time = switch()?,
                "compress" => rotation.compress = switch()?,
                // Logging is not set up yet, so print to stderr.
                _ => eprintln!("warning: --log-rotation-config-json: unknown key `{key}`"),
            }
        }
        Ok(Self { bytes: if rotation.bytes == 0 { 100 << 20 } else { rotation.bytes }, ..rotation })
    }

    /// Renames a full log file. A separate thread processes the old files, because compression takes seconds.
    pub(super) fn set_aside(self, path: &Path) -> io::Result<()> {
        let (stem, ending) = name_parts(path);
        let stamp = self.now().strftime(STAMP);
        fs::rename(path, path.with_file_name(format!("{stem}{stamp}{ending}")))?;
        self.tidy_in_background(path);
        Ok(())
    }

    pub(super) fn tidy_in_background(self, path: &Path) {
        static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
        let path = path.to_owned();
        // If this fails, the next rotation processes the files that are left.
        let _ = std::thread::Builder::new().name("log-rotation".into()).spawn(move || {
            let _turn = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
            if let Err(error) = self.tidy(&path) {
                tracing::warn!(%error, "could not compress or delete old log files");
            }
        });
    }

    fn now(self) -> DateTime {
        if self.local_time { TimeZone::system() } else { TimeZone::UTC }.to_datetime(Timestamp::now())
    }

    fn tidy(self, path: &Path) -> io::Result<()> {
        let mut old = old_files(path)?;
        // Sort the newest first. A file comes before its own unfinished archive.
        old.sort_by(|a, b| b.0.cmp(&a.0).then_with(|| a.1.cmp(&b.1)));
        let mut stamps: Vec<DateTime> = old.iter().map(|(stamp, _)| *stamp).collect();
        stamps.dedup();
        let max_age = SignedDuration::from_hours(24 * self.days.min(u32::MAX.into()) as i64);
        for (stamp, file) in old {
            let is_surplus = self.backups > 0 && !stamps.iter().take(self.backups).any(|kept| *kept == stamp);
            if is_surplus || self.days > 0 && self.now().duration_since(stamp) > max_age {
                fs::remove_file(file)?;
            } else if self.compress && file.extension().is_none_or(|ending| ending != "gz") {
                compress(&file)?;
            }
        }
        Ok(())
    }
}

/// Returns the parts of a rotated file's name before and after the timestamp.
fn name_parts(path: &Path) -> (String, String) {
    let stem = path.file_stem().unwrap_or_default().display();
    (format!("{stem}-"), path.extension().map(|ending| format!(".{}", ending.display())).unwrap_or_default())
}

fn old_files(path: &Path) -> io::Result<Vec<(DateTime, PathBuf)>> {
    let (stem, ending) = name_parts(path);
    let stamp = |name: &str| {
        let name = name.strip_prefix(&stem)?;
        let stamp = name.strip_suffix(".gz").unwrap_or(name).strip_suffix(&ending)?;
        DateTime::strptime(STAMP, stamp).ok()
    };
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let entries = fs::read_dir(dir)?.filter_map(Result::ok);
    Ok(entries.filter_map(|entry| Some((stamp(entry.file_name().to_str()?)?, entry.path()))).collect())
}

fn compress(path: &Path) -> io::Result<()> {
    let mut source = File::open(path)?;
    let archive = File::create(path.with_added_extension("gz"))?;
    archive.set_permissions(source.metadata()?.permissions())?;
    let mut encoder = GzEncoder::new(archive, Compression::default());
    io::copy(&mut source, &mut encoder)?;
    encoder.finish()?.sync_all()?;
    fs::remove_file(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_files_go_by_count_and_age_and_the_rest_is_compressed() {
        let ago = |days: i64| {
            let stamp = Rotation::default().now() - SignedDuration::from_hours(24 * days);
            format!("kvd-{}.log", stamp.strftime(STAMP))
        };
        let names = [1, 2, 9].map(ago);
        for (json, kept) in
            [(r#"{"maxage": 3, "Compress": true}"#, 2), (r#"{"maxbackups": 1, "compress": true}"#, 1)]
        {
            let dir = tempfile::tempdir().expect("temporary directory");
            for name in names.iter().map(String::as_str).chain(["kvd.log", "kvd-notes.log"]) {
                fs::write(dir.path().join(name), name).expect("written");
            }
            Rotation::parse(json).expect("valid").tidy(&dir.path().join("kvd.log")).expect("tidied");
            assert_eq!(fs::read_dir(dir.path()).expect("there").count(), kept + 2, "{json}");
            for name in &names[..kept] {
                let archive = File::open(dir.path().join(format!("{name}.gz"))).expect("compressed");
                assert_eq!(&io::read_to_string(flate2::read::GzDecoder::new(archive)).expect("gzip"), name);
            }
        }
    }

    #[test]
    fn rotation_is_read_from_json() {
        let read = Rotation::parse(r#"{"maxsize": 1, "maxage": 0, "maxbackups": 3, "localtime": true}"#);
        assert_eq!(
            read,
            Ok(Rotation { bytes: 1 << 20, backups: 3, local_time: true, ..Rotation::default() })
        );
        assert!(Rotation::parse("x").is_err() && Rotation::parse(r#"{"maxsize": "a"}"#).is_err());
    }
}
