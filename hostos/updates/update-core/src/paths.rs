//! The files through which PID 1 and the updater inform each other.

/// A link to the disk that the machine booted from.
pub const BOOT_DISK: &str = "/run/hostos/boot-disk";

/// The `Ready` or `Failed` report of this boot, once there is one.
pub const BOOT_REPORT: &str = "/run/hostos/boot-report";

/// The updater's directory on the state disk.
pub const STATE_DIRECTORY: &str = "/var/lib/hostos/update";

/// In [`STATE_DIRECTORY`]: why the release on trial gave up, for the old release to read.
pub const TRIAL_FAILURE: &str = "trial-failure";

/// From `hostos template` to PID 1: the paths to remove at this shutdown, one on each line.
pub const TEMPLATE_REQUEST: &str = "/run/hostos/template";
