//! The files through which PID 1 and the updater inform each other.

/// A link to the disk that the machine booted from.
pub const BOOT_DISK: &str = "/run/hostos/boot-disk";

/// The `Ready` or `Failed` report of this boot, once there is one.
pub const BOOT_REPORT: &str = "/run/hostos/boot-report";

/// The updater's directory on the state disk.
pub const STATE_DIRECTORY: &str = "/var/lib/hostos/update";

/// The name of a file in [`STATE_DIRECTORY`]. If a release fails its trial, it writes the reason to this file, and the
/// old release reads it.
pub const TRIAL_FAILURE: &str = "trial-failure";

/// The file in which `hostos template` lists the paths that PID 1 must remove at this shutdown, one per line.
pub const TEMPLATE_REQUEST: &str = "/run/hostos/template";
