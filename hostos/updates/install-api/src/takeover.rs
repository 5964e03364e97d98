//! The installer when another Linux starts it by kexec, so that it replaces that system.
//!
//! The release's [`KEXEC_FILE`] appends a directory to the initramfs, with the release and the installer's config. The
//! installer therefore needs neither a medium nor a server.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// The feature in the manifest of an image that can be started in this way.
pub const IMAGE_FEATURE: &str = "takeover";

/// The file of a release with the static program that loads and starts it.
pub const KEXEC_FILE: &str = "kexec.zst";

/// The file of a release that holds its [`Drivers`].
pub const DRIVERS_FILE: &str = "drivers.json";

/// Where the installer has the appended directory. Of the initramfs's mounts, only `/dev` can hold files and lasts.
pub const DIRECTORY: &str = "/dev/.takeover";

/// The installer's config in [`DIRECTORY`].
pub const CONFIG_FILE: &str = "config.ign";

/// The kernel argument with which only the config of the installer or of the boot disk counts. The provider's user data
/// was written for the former system.
pub const OWN_CONFIG: &str = "rmachine.config=own";

/// The names of a release's kernel modules, including those that are built in.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Drivers {
    /// The modules with which it can find its boot disk.
    pub boot: BTreeSet<String>,
    /// The modules that it loads for devices once it runs.
    pub devices: BTreeSet<String>,
}
