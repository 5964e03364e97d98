//! The files through which PID 1 informs the updater.

/// A link to the disk that the machine booted from.
pub const BOOT_DISK: &str = "/run/hostos/boot-disk";

/// The `Ready` or `Failed` report of this boot, once there is one.
pub const BOOT_REPORT: &str = "/run/hostos/boot-report";

/// The updater's directory on the state disk.
pub const STATE_DIRECTORY: &str = "/var/lib/hostos/update";

/// In [`STATE_DIRECTORY`]: why the release on trial gave up, for the old release to read.
pub const TRIAL_FAILURE: &str = "trial-failure";
