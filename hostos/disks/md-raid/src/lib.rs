//! Creates and starts the kernel's software RAID arrays through sysfs, using mdadm's superblock format 1.2.
//!
//! Only the arrays that `/etc/mdadm.conf` lists are started at boot. A disk taken from another computer therefore stays
//! unused, and can be an installation target. Arrays are not repaired or reshaped here: run mdadm in a container for
//! that.

mod linear;
mod superblock;

use std::fs::{self, File};
use std::io::{self, Seek as _, SeekFrom};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant, SystemTime};

use superblock::{CHUNK, DATA_OFFSET, MAX_MEMBERS, OFFSET, SECTOR, Superblock};
use uuid::Uuid;

/// The file that lists the arrays to start at boot.
pub const CONFIG: &str = "/etc/mdadm.conf";

/// How long to wait for missing members before an array starts without them.
const APPEAR_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The maximum length of an array's name, which follows the prefix `any:` in the superblock.
const LONGEST_NAME: usize = 28;

/// An array to create.
#[derive(Clone, Debug)]
pub struct Array {
    superblock: Superblock,
}

impl Array {
    /// Checks the description of an array. `level` is as mdadm names it, and `members` includes the spares.
    pub fn new(name: &str, level: &str, members: usize, spares: usize) -> io::Result<Self> {
        let invalid = |text: String| Err(io::Error::new(io::ErrorKind::InvalidInput, text));
        let (number, least) = match level.trim_start_matches("raid") {
            "linear" => (-1, 1),
            "0" | "stripe" => (0, 1),
            "1" | "mirror" => (1, 1),
            "4" => (4, 2),
            "5" => (5, 2),
            "6" => (6, 4),
            "10" => (10, 2),
            _ => return invalid(format!("`{level}` is not a RAID level")),
        };
        let active = members.saturating_sub(spares);
        if active < least || members > MAX_MEMBERS {
            return invalid(format!(
                "the level {level} needs {least} to {MAX_MEMBERS} devices beside its spares"
            ));
        }
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        if !(1..=LONGEST_NAME).contains(&name.len()) || !name.bytes().all(is_plain) || name.starts_with('.') {
            return invalid(format!("its name must be 1 to {LONGEST_NAME} letters, digits, `-`, `_` or `.`"));
        }
        Ok(Self {
            superblock: Superblock {
                uuid: Uuid::new_v4(),
                name: name.to_owned(),
                level: number,
                active: active as u32,
            },
        })
    }

    /// Creates and starts the array as `/dev/md/NAME`, and returns its line for [`CONFIG`]. If any member belongs to an
    /// array with the same name, level and number of active devices, that array is started and keeps its data.
    /// Otherwise all members are overwritten.
    pub fn create(&self, members: &[PathBuf]) -> io::Result<String> {
        let found: Vec<_> = members.iter().filter_map(|member| Superblock::read(member)).collect();
        let same = found
            .iter()
            .find(|found| Superblock { uuid: self.superblock.uuid, ..(*found).clone() } == self.superblock);
        let uuid = match same {
            Some(existing) => existing.uuid,
            None => self.write(members).map(|()| self.superblock.uuid)?,
        };
        let link = Path::new("/dev/md").join(&self.superblock.name);
        start(&link, &members_of(uuid))?;
        let hex = uuid.simple().to_string();
        let words = [&hex[..8], &hex[8..16], &hex[16..24], &hex[24..]];
        Ok(format!("ARRAY {} metadata=1.2 UUID={}\n", link.display(), words.join(":")))
    }

    fn write(&self, members: &[PathBuf]) -> io::Result<()> {
        let open = |path: &PathBuf| {
            // An exclusive open fails if the device is mounted or is part of another device, such as an array.
            let mut file = File::options().write(true).custom_flags(libc::O_EXCL).open(path)?;
            let sectors = (file.seek(SeekFrom::End(0))? / SECTOR).saturating_sub(DATA_OFFSET);
            match sectors - sectors % u64::from(CHUNK) {
                0 => Err(io::Error::other("it is too small")),
                size => Ok((file, size)),
            }
        };
        let opened = members.iter().map(|path| open(path).map_err(|error| at(path, &error)));
        let (files, sizes): (Vec<File>, Vec<u64>) = opened.collect::<io::Result<_>>()?;
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        for (index, file) in files.iter().enumerate() {
            // The first chunk of data is zeroed too, so that no old signature shows in a member or in the array.
            let mut head = vec![0; ((DATA_OFFSET + u64::from(CHUNK)) * SECTOR) as usize];
            let superblock = self.superblock.encode(&sizes, index, now);
            head[OFFSET..OFFSET + superblock.len()].copy_from_slice(&superblock);
            file.write_all_at(&head, 0)
                .and_then(|()| file.sync_all())
                .map_err(|error| at(&members[index], &error))?;
        }
        Ok(())
    }
}

/// Starts each array listed in [`CONFIG`], unless the array is already running. Returns warnings. This function runs
/// `modprobe`.
#[must_use]
pub fn start_listed() -> Vec<String> {
    let (arrays, mut warnings) = match text_input::read(CONFIG) {
        Ok(text) => parse_config(&text),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Vec::new(),
        Err(error) => return vec![format!("cannot read {CONFIG}: {error}")],
    };
    let deadline = Instant::now() + APPEAR_TIMEOUT;
    for (path, uuid) in arrays {
        let is_whole = |members: &[PathBuf]| {
            let array = members.first().and_then(|member| Superblock::read(member));
            array.is_some_and(|array| members.len() >= array.active as usize)
        };
        while !is_whole(&members_of(uuid)) && Instant::now() < deadline {
            std::thread::sleep(POLL_INTERVAL);
        }
        match start(&path, &members_of(uuid)) {
            Ok(false) => {}
            Ok(true) => warnings.push(format!("the array {} is degraded; see /proc/mdstat", path.display())),
            Err(error) => warnings.push(format!("cannot start the array {}: {error}", path.display())),
        }
    }
    warnings
}

/// Returns the path and UUID of each `ARRAY` line, and a warning for each incomplete line.
fn parse_config(text: &str) -> (Vec<(PathBuf, Uuid)>, Vec<String>) {
    let mut arrays = Vec::new();
    let mut warnings = Vec::new();
    for (line, number) in text.lines().zip(1..).filter(|(line, _)| line.starts_with("ARRAY")) {
        let path = line.split_whitespace().nth(1).filter(|path| path.starts_with("/dev/md"));
        let uuid =
            line.split_whitespace().filter_map(|word| word.split_once('=')).find_map(|(key, value)| {
                if !key.eq_ignore_ascii_case("uuid") {
                    return None;
                }
                Uuid::try_parse(&value.replace([':', '-'], "")).ok()
            });
        match path.zip(uuid) {
            Some((path, uuid)) => arrays.push((path.into(), uuid)),
            None => warnings.push(format!(
                "{CONFIG}:{number}: an array needs /dev/md/NAME and UUID= in one line, ignoring"
            )),
        }
    }
    (arrays, warnings)
}

fn members_of(uuid: Uuid) -> Vec<PathBuf> {
    let entries = fs::read_dir("/sys/class/block").into_iter().flatten().flatten();
    let devices = entries.map(|entry| Path::new("/dev").join(entry.file_name()));
    devices.filter(|device| Superblock::read(device).is_some_and(|found| found.uuid == uuid)).collect()
}

/// Starts an array as `path`, unless it is already running. Returns whether the array lacks a member.
fn start(path: &Path, members: &[PathBuf]) -> io::Result<bool> {
    let sys = |device: &Path| Path::new("/sys/class/block").join(device.file_name().unwrap_or_default());
    let write = |file: &Path, value: &str| fs::write(file, value).map_err(|error| at(file, &error));
    if members.is_empty() {
        return Err(io::Error::other("none of its members with metadata 1.2 is there"));
    }
    if !path.exists() && linear::needs_device_mapper(&members[0])? {
        linear::start(path, members)?;
    }
    if !path.exists() {
        Command::new("/usr/bin/modprobe").arg("md_mod").status()?;
        // Named arrays count down from 127, as mdadm's do.
        let numbered = path.to_str().and_then(|path| path.strip_prefix("/dev/md")?.parse::<u32>().ok());
        let is_free = |number: &u32| !Path::new(&format!("/sys/block/md{number}")).exists();
        let number = numbered.or_else(|| (0..128).rev().find(is_free));
        let name = format!("md{}", number.ok_or_else(|| io::Error::other("there are too many arrays"))?);
        write(Path::new("/sys/module/md_mod/parameters/new_array"), &name)?;
        let control = sys(Path::new(&name)).join("md");
        write(&control.join("metadata_version"), "1.2")?;
        for member in members {
            // Errors are ignored, because the array may work without a damaged member. If it cannot, the activation
            // below fails.
            let _ = write(&control.join("new_dev"), fs::read_to_string(sys(member).join("dev"))?.trim());
        }
        if let Err(error) = write(&control.join("array_state"), "active") {
            // Clearing the array releases its members for a repair.
            let _ = write(&control.join("array_state"), "clear");
            return Err(io::Error::other(format!("{error}; `dmesg` has the reason")));
        }
        if numbered.is_none() {
            fs::create_dir_all("/dev/md")?;
            std::os::unix::fs::symlink(Path::new("/dev").join(name), path)?;
        }
    }
    let degraded = fs::read_to_string(sys(&path.canonicalize()?).join("md/degraded"));
    Ok(degraded.is_ok_and(|count| count.trim() != "0"))
}

fn at(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lines_of_mdadm_are_read() {
        let (arrays, warnings) = parse_config(
            "MAILADDR root\nARRAY /dev/md/a metadata=1.2 name=x:a UUID=00000000:00000000:00000000:000000ff\nARRAY /dev/md0\n",
        );
        assert_eq!(arrays, [("/dev/md/a".into(), Uuid::from_u128(255))]);
        assert!(warnings.len() == 1 && warnings[0].starts_with("/etc/mdadm.conf:3:"), "{warnings:?}");
    }

    #[test]
    fn an_impossible_array_is_refused() {
        assert!(Array::new("data", "raid6", 5, 1).is_ok());
        assert!(Array::new("data", "raid6", 4, 1).is_err() && Array::new("../a", "1", 2, 0).is_err());
    }
}
