//! The `[Mount]` and `[Swap]` sections, which describe a filesystem to mount or a swap area to enable.

use std::time::Duration;

use super::Section;
use super::exec::octal;
use super::table::directives;
use crate::options::Options;

/// The types of network filesystems.
const REMOTE: [&str; 9] =
    ["nfs", "nfs4", "cifs", "smb3", "ceph", "glusterfs", "9p", "fuse.sshfs", "fuse.glusterfs"];

directives! {
    /// The settings of a mount unit.
    #[derive(Clone, Debug)]
    pub struct MountConfig;
    fn read(section, key, defaults: &Options, what: String, mount_point: String);

    "What" => pub what: String = what;
    "Where" => pub mount_point: String = mount_point;
    "Type" => pub kind: String = section.text(key).unwrap_or_default();
    "Options" => pub options: String = section.text(key).unwrap_or_default();
    "DirectoryMode" => pub directory_mode: u32 = section.parsed(key, octal).unwrap_or(0o755);
    "LazyUnmount" => pub(crate) lazy_unmount: bool = section.flag(key, false);
    /// The timeout for mounting and for unmounting.
    "TimeoutSec" => pub(crate) limit: Option<Duration> = section.limit(key, Some(defaults.timeout_start));
}

impl MountConfig {
    /// Parses the `[Mount]` section.
    ///
    /// # Errors
    /// Fails if the settings make the unit impossible to start.
    pub(crate) fn parse(section: &Section<'_>, options: &Options) -> Result<Self, String> {
        let from_name = unit_file::unescape_path(section.unit.stem());
        let mount_point = section.text("Where").unwrap_or_else(|| from_name.clone());
        if plain(&mount_point) != plain(&from_name) {
            return Err(format!(
                "Where= setting doesn't match unit name. Refusing. The unit for {mount_point} is {}.mount",
                unit_file::escape_path(&mount_point)
            ));
        }
        let what = section.text("What").ok_or("What= setting is missing. Refusing.")?;
        Ok(Self::read(section, options, what, mount_point))
    }

    pub(crate) fn has_option(&self, option: &str) -> bool {
        self.options.split(',').any(|known| known.trim() == option)
    }

    /// Returns whether the mount needs the network.
    pub(crate) fn is_remote(&self) -> bool {
        self.has_option("_netdev") || is_remote_kind(&self.kind)
    }
}

/// Returns whether `kind` is a type of network filesystem.
pub fn is_remote_kind(kind: &str) -> bool {
    REMOTE.contains(&kind)
}

directives! {
    /// The settings of a swap unit.
    #[derive(Clone, Debug)]
    pub struct SwapConfig;
    fn read(section, key, options: &Options, what: String, from_options: Option<u16>, discard: bool);

    "What" => pub what: String = what;
    /// The swap priority, from 0 to 32767. If unset, the kernel chooses.
    "Priority" => pub priority: Option<u16> = section.parsed(key, priority).or(from_options);
    "Options" => pub discard: bool = discard;
    /// The timeout for enabling and for disabling the swap area.
    "TimeoutSec" => pub(crate) limit: Option<Duration> = section.limit(key, Some(options.timeout_start));
}

impl SwapConfig {
    /// Parses the `[Swap]` section.
    ///
    /// # Errors
    /// Fails if the settings make the unit impossible to start.
    pub(crate) fn parse(section: &Section<'_>, options: &Options) -> Result<Self, String> {
        let from_name = unit_file::unescape_path(section.unit.stem());
        let what = section.text("What").ok_or("What= setting is missing. Refusing.")?;
        if what.starts_with('/') && plain(&what) != plain(&from_name) {
            return Err(format!(
                "Value of What= and unit name do not match, not loading. The unit for {what} is {}.swap",
                unit_file::escape_path(&what)
            ));
        }
        let mut from_options = None;
        let mut discard = false;
        for option in section.text("Options").unwrap_or_default().split(',').map(str::trim) {
            match option.split_once('=').unwrap_or((option, "")) {
                ("pri", value) if priority(value).is_some() => from_options = priority(value),
                ("discard", _) => discard = true,
                ("" | "defaults" | "sw" | "auto" | "noauto" | "nofail" | "_netdev", _) => {}
                (name, _) if name.starts_with("x-") => {}
                _ => section.warn("Options", option),
            }
        }
        Ok(Self::read(section, options, what, from_options, discard))
    }
}

fn priority(text: &str) -> Option<u16> {
    text.parse().ok().filter(|priority| *priority <= 32_767)
}

/// Removes repeated and trailing slashes from a path.
fn plain(path: &str) -> String {
    let parts: Vec<_> = path.split('/').filter(|part| !part.is_empty()).collect();
    format!("/{}", parts.join("/"))
}
