//! The files through which PID 1 and the updater inform each other.

/// A link to the disk that the machine booted from.
pub const BOOT_DISK: &str = "/run/hostos/boot-disk";

/// The `Ready` or `Failed` report of this boot, once there is one.
pub const BOOT_REPORT: &str = "/run/hostos/boot-report";

/// The updater's directory on the state disk.
pub const STATE_DIRECTORY: &str = "/var/lib/hostos/update";

/// The file in [`STATE_DIRECTORY`] in which a release on trial records why it failed, for the old release to read.
pub const TRIAL_FAILURE: &str = "trial-failure";

/// The file in which `hostos template` lists the paths that PID 1 must remove at this shutdown, one per line.
pub const TEMPLATE_REQUEST: &str = "/run/hostos/template";
