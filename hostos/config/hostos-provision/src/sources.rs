//! Looks for a machine's config on the kernel command line, in QEMU's fw_cfg and on a config drive.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use hostos_config::{Config, Resource};
use nix::mount::{MntFlags, MsFlags, mount, umount2};

use crate::disks::{DiskError, find_device};
use crate::fetch::{FetchError, Fetcher};
use crate::filesystem::probe;
use crate::root::Root;

/// The directory in which the kernel exposes QEMU's fw_cfg entries.
const FW_CFG: &str = "/sys/firmware/qemu_fw_cfg/by_name";
/// The fw_cfg names under which Fedora CoreOS and Flatcar expect the config.
const FW_CFG_NAMES: [&str; 2] = ["opt/com.coreos/config", "opt/org.flatcar-linux/config"];
pub(crate) const URL: &str = "ignition.config.url";
const DEVICE: &str = "ignition.config.device";
const PATH: &str = "ignition.config.path";
pub(crate) const CONFIG_DRIVES: [&str; 2] = ["/dev/disk/by-label/config-2", "/dev/disk/by-label/CONFIG-2"];
pub(crate) const USER_DATA: &str = "openstack/latest/user_data";

/// An unparsed config and its origin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Source {
    /// The config's text.
    pub bytes: Vec<u8>,
    /// The config's name in messages.
    pub name: String,
}

/// Why a config could not be read from its source.
#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    /// Reading QEMU's fw_cfg failed.
    #[error("cannot read the config that QEMU passes on")]
    Firmware(#[source] io::Error),
    /// The kernel command line has only one of two arguments that belong together.
    #[error("the kernel command line has {has} but not {lacks}; give both or neither")]
    Half {
        /// The argument that is present.
        has: &'static str,
        /// The argument that is missing.
        lacks: &'static str,
    },
    /// Both a URL and a device are given. This crate never returns this error: the URL wins, as in Ignition.
    #[error("the kernel command line has both {URL} and {DEVICE}; give one")]
    Both,
    /// The config could not be fetched.
    #[error("cannot get the config of the kernel command line")]
    Fetch(#[source] FetchError),
    /// The config's device could not be found.
    #[error("cannot find the device of the config")]
    Device(#[source] DiskError),
    /// The config could not be read from its device.
    #[error("cannot read {path} from {device}")]
    Read {
        /// The config's path on the device.
        path: String,
        /// The device's name.
        device: String,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
}

/// Finds this machine's config, trying the kernel command line, fw_cfg and a config drive in that order.
///
/// # Errors
/// Fails at the first source that should have a config but cannot be read.
pub fn find_source(command_line: &str) -> Result<Option<Source>, SourceError> {
    match passed_in(command_line)? {
        Some(found) => Ok(Some(found)),
        None => from_config_drive(),
    }
}

/// Returns the config from the kernel command line, or else from fw_cfg.
pub(crate) fn passed_in(command_line: &str) -> Result<Option<Source>, SourceError> {
    match from_command_line(command_line)? {
        Some(found) => Ok(Some(found)),
        None => from_fw_cfg_directory(Path::new(FW_CFG)),
    }
}

fn from_fw_cfg_directory(directory: &Path) -> Result<Option<Source>, SourceError> {
    for name in FW_CFG_NAMES {
        if let Some(found) = from_fw_cfg(&directory.join(name).join("raw"))? {
            return Ok(Some(Source { name: format!("fw_cfg {name}"), ..found }));
        }
    }
    Ok(None)
}

/// Reads the config that QEMU passes with `-fw_cfg name=opt/com.coreos/config,file=…`. `file` is that entry in sysfs.
///
/// # Errors
/// Fails if the file exists but cannot be read.
pub fn from_fw_cfg(file: &Path) -> Result<Option<Source>, SourceError> {
    match fs::read(file) {
        Ok(bytes) => Ok(some(bytes, "fw_cfg opt/com.coreos/config")),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(SourceError::Firmware(error)),
    }
}

/// Fetches the config that the kernel command line names with `ignition.config.url`, or with `ignition.config.device`
/// and `ignition.config.path`. If both are given, the URL wins, as in Ignition. Blocks while fetching.
///
/// # Errors
/// Fails if the named config cannot be fetched or read.
pub fn from_command_line(command_line: &str) -> Result<Option<Source>, SourceError> {
    let value = |key: &str| {
        let words = command_line.split_whitespace().map(|word| word.trim_matches('"'));
        words.filter_map(|word| word.strip_prefix(key)?.strip_prefix('=')).rfind(|value| !value.is_empty())
    };
    match (value(URL), value(DEVICE), value(PATH)) {
        (None, None, None) => Ok(None),
        (Some(url), device, path) => {
            if device.or(path).is_some() {
                tracing::warn!(url, "{DEVICE} and {PATH} are ignored: the kernel command line has {URL} too");
            }
            let fetch = || Fetcher::new(&Config::default())?.fetch(&Resource::url(url));
            let content = fetch().map_err(SourceError::Fetch)?;
            let bytes = content.bytes().map_err(SourceError::Firmware)?;
            Ok(Some(Source { bytes, name: url.into() }))
        }
        (None, Some(_), None) => Err(SourceError::Half { has: DEVICE, lacks: PATH }),
        (None, None, Some(_)) => Err(SourceError::Half { has: PATH, lacks: DEVICE }),
        (None, Some(device), Some(path)) => {
            let device = find_device(device).map_err(SourceError::Device)?;
            from_device(&device, path)
        }
    }
}

/// Reads the user data of an OpenStack config drive, which is a disk labelled `config-2`.
///
/// # Errors
/// Fails if a config drive exists but cannot be read.
pub fn from_config_drive() -> Result<Option<Source>, SourceError> {
    match CONFIG_DRIVES.into_iter().find_map(|name| find_device(name).ok()) {
        Some(device) => from_device(&device, USER_DATA),
        None => Ok(None),
    }
}

fn from_device(device: &Path, path: &str) -> Result<Option<Source>, SourceError> {
    Ok(read_files(device, &[path])?.pop().flatten())
}

/// Mounts a device temporarily and reads files from it.
pub(crate) fn read_files(device: &Path, paths: &[&str]) -> Result<Vec<Option<Source>>, SourceError> {
    let shown = device.display().to_string();
    let failed = |path: &str, source| SourceError::Read { path: path.into(), device: shown.clone(), source };
    let mount = || {
        let mounted = Mounted::new(device, &probe(device)?.format)?;
        Ok((Root::open(mounted.at.path())?, mounted))
    };
    let (root, _mounted) = mount().map_err(|error| failed(&paths.join(", "), error))?;
    let read = |path: &&str| {
        let bytes = root.read(path).map_err(|error| failed(path, error))?;
        Ok(bytes.and_then(|bytes| some(bytes, &format!("{path} on {shown}"))))
    };
    paths.iter().map(read).collect()
}

fn some(bytes: Vec<u8>, name: &str) -> Option<Source> {
    (!bytes.is_empty()).then(|| Source { bytes, name: name.into() })
}

/// A device mounted read-only until it is dropped.
struct Mounted {
    at: tempfile::TempDir,
}

impl Mounted {
    fn new(device: &Path, format: &str) -> io::Result<Self> {
        let at = tempfile::tempdir_in(scratch())?;
        let flags = MsFlags::MS_RDONLY | MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
        mount(Some(device), at.path(), Some(format), flags, None::<&str>)?;
        Ok(Self { at })
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        if let Err(error) = umount2(self.at.path(), MntFlags::MNT_DETACH) {
            tracing::warn!(%error, "a config drive stays mounted");
        }
    }
}

fn scratch() -> PathBuf {
    let run = Path::new("/run");
    if run.is_dir() { run.into() } else { std::env::temp_dir() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fw_cfg_without_a_config_is_none() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let file = directory.path().join("raw");
        assert_eq!(from_fw_cfg(&file).expect("nothing is fine"), None);
        fs::write(&file, "{}").expect("it is written");
        assert_eq!(from_fw_cfg(&file).expect("it reads").map(|source| source.bytes), Some(b"{}".to_vec()));
    }

    #[test]
    fn fw_cfg_is_read_under_either_name() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        for name in ["opt/org.flatcar-linux/config", "opt/com.coreos/config"] {
            fs::create_dir_all(directory.path().join(name)).expect("it is created");
            fs::write(directory.path().join(name).join("raw"), "{}").expect("it is written");
            let found = from_fw_cfg_directory(directory.path()).expect("it reads").expect("there is one");
            assert_eq!(found.name, format!("fw_cfg {name}"));
        }
    }

    #[test]
    fn a_contradictory_command_line_is_refused() {
        for (line, message) in [
            (
                "quiet ignition.config.device=/dev/vda",
                "has ignition.config.device but not ignition.config.path",
            ),
            ("ignition.config.path=/a", "has ignition.config.path but not ignition.config.device"),
        ] {
            let error = from_command_line(line).expect_err("it is contradictory");
            assert!(error.to_string().contains(message), "{error}");
        }
        assert_eq!(from_command_line("quiet ignition.config.url=").expect("an empty value is none"), None);
    }

    #[test]
    fn a_data_url_on_the_command_line_is_a_config() {
        let found = from_command_line("a ignition.config.url=data:,%7B%7D b").expect("it is read");
        assert_eq!(found.map(|source| source.bytes), Some(b"{}".to_vec()));
    }

    #[test]
    fn a_url_counts_more_than_a_device() {
        for other in ["ignition.config.device=/dev/vda ignition.config.path=/a", "ignition.config.path=/a"] {
            let line = format!("{other} ignition.config.url=data:,%7B%7D");
            let found = from_command_line(&line).expect("it is read");
            assert_eq!(found.map(|source| source.bytes), Some(b"{}".to_vec()), "{line}");
        }
    }
}
