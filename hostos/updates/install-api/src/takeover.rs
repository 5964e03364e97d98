//! Definitions for a takeover, in which a running Linux system starts the installer by kexec and is then replaced.
//!
//! The release's [`KEXEC_FILE`] appends a directory to the initramfs. That directory holds the release and the
//! installer's config. The installer therefore needs neither a medium nor a server.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// The feature that an image lists in its manifest if another Linux system can start it with kexec.
pub const IMAGE_FEATURE: &str = "takeover";

/// The file name of a release's kexec program. This statically linked program boots the release with kexec.
pub const KEXEC_FILE: &str = "kexec.zst";

/// The file of a release that holds its [`Drivers`].
pub const DRIVERS_FILE: &str = "drivers.json";

/// The path of the same file in the release's root filesystem.
pub const DRIVERS_IN_ROOT: &str = "/usr/lib/modules/drivers.json";

/// The path at which the installer finds the directory that was appended to its initramfs. It is below `/dev`, because
/// that is the only mount of the initramfs that can hold files and stays mounted.
pub const DIRECTORY: &str = "/dev/.takeover";

/// The installer's config in [`DIRECTORY`].
pub const CONFIG_FILE: &str = "config.ign";

/// The kernel argument that makes the machine use only its own config, which comes from the installer or the boot disk.
/// The provider's user data is ignored, because it was written for the machine's previous operating system.
pub const OWN_CONFIG: &str = "rmachine.config=own";

/// The names of a release's kernel modules, including those that are built in.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Drivers {
    /// The modules that are available for finding the boot disk.
    pub boot: BTreeSet<String>,
    /// The modules that the running system loads for devices.
    pub devices: BTreeSet<String>,
}
