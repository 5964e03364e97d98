//! Applies a config to a root directory. A failed run is never recorded as done.
//!
//! First everything is fetched and verified; only then is the root written. The record at
//! [`RESULT_FILE`] is written last, after everything else is on the disk, so its presence means success.
//! A run that was interrupted can be repeated.
//!
//! Presets have a separate marker, so that they are still applied if the power fails right after the record is written.

use std::io;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use hostos_config::{Config, KernelArguments, Rejected, unsupported};

use crate::accounts::{AccountError, Accounts};
use crate::disks::{self, DiskError};
use crate::fetch::{Adjust, FetchError, Fetcher};
use crate::nodes::{NodeError, Writer};
use crate::prepare::{self, PrepareError};
use crate::root::{Access, Root};
use crate::{homes, units};

/// Where a finished run leaves its record.
pub const RESULT_FILE: &str = "/etc/.ignition-result.json";

const SECONDS_A_DAY: u64 = 86_400;

/// A summary of an applied config.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// The number of files, directories and links that were applied.
    pub nodes: usize,
    /// The number of units that were applied.
    pub units: usize,
    /// Names of the users of the config.
    pub users: Vec<String>,
}

/// Why a config could not be applied.
#[derive(Debug, thiserror::Error)]
pub enum ApplyError {
    /// The config uses a feature that this release does not support. Nothing was written.
    #[error(transparent)]
    Unsupported(Rejected),
    /// The running kernel's arguments do not satisfy the config. Nothing was written.
    #[error(
        "the config wants other kernelArguments than this kernel runs with; start the machine with `{wanted}`"
    )]
    KernelArguments {
        /// The whole kernel command line that the config requires.
        wanted: String,
        /// The config's `kernelArguments` section.
        arguments: Box<KernelArguments>,
    },
    /// The disks could not be set up.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// A CA could not be fetched. Nothing was written.
    #[error(transparent)]
    Fetch(#[from] FetchError),
    /// A file's content could not be fetched. Nothing was written.
    #[error(transparent)]
    Prepare(#[from] PrepareError),
    /// A user or group could not be applied. Nothing was written.
    #[error(transparent)]
    Account(#[from] AccountError),
    /// A file, directory, link or unit could not be written.
    #[error(transparent)]
    Node(#[from] NodeError),
    /// An operation failed on a part of the target that the config does not list.
    #[error("cannot {what}")]
    Target {
        /// The operation that failed.
        what: String,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
}

/// Applies a config to a root. The configs that it references must already be merged into it.
///
/// Blocks while fetching. This function needs no async runtime, and may run in a runtime's blocking pool.
///
/// # Errors
/// Returns the error of the first step that fails.
pub fn apply(config: &Config, root: &Root) -> Result<Report, ApplyError> {
    apply_with(config, root, &|fetcher| fetcher)
}

pub(crate) fn apply_with(config: &Config, root: &Root, adjust: Adjust<'_>) -> Result<Report, ApplyError> {
    let refused = unsupported(config);
    if !refused.is_empty() {
        return Err(ApplyError::Unsupported(Rejected { diagnostics: refused }));
    }
    if root.path() == Path::new("/") {
        let running = std::fs::read_to_string("/proc/cmdline").map_err(target("read /proc/cmdline"))?;
        check_kernel_arguments(config, &running)?;
    }
    let fetcher = adjust(Fetcher::new(config)?);
    let contents = prepare::contents(config, &fetcher)?;
    let mut accounts = Accounts::read(root, days_since_1970()).map_err(target("read the account files"))?;
    for group in &config.passwd.groups {
        accounts.ensure_group(group)?;
    }
    let mut new_homes = Vec::new();
    for user in &config.passwd.users {
        new_homes.extend(accounts.ensure_user(user)?);
    }
    let storage = &config.storage;
    Writer { root, accounts: &accounts }.check_owners(storage)?;
    let disk_plan = disks::plan(storage)?;
    // From here on the disks and the root are written.
    let arrays = disks::write(disk_plan, storage)?;
    let mounts = disks::mount(storage, root.path())?;
    homes::remove_builder_keys(root, &config.passwd.users)
        .map_err(target("remove the template's ssh keys"))?;
    for home in &new_homes {
        homes::settle(root, &accounts, home).map_err(target("make the home directories"))?;
    }
    accounts.write(root).map_err(target("write the account files"))?;
    for user in &config.passwd.users {
        let what = format!("write the ssh keys of `{}`", user.name);
        homes::authorize(root, &accounts, user).map_err(target(what))?;
    }
    let writer = Writer { root, accounts: &accounts };
    writer.write_all(&storage.directories, &storage.files, &contents, &storage.links)?;
    crate::engine_settings::join_delivered(root)
        .map_err(target("merge the config's /etc/docker/daemon.json with the machine's own"))?;
    disks::list_arrays(&arrays, root.path())?;
    units::write_all(root, &config.systemd)?;
    root.sync().map_err(target("write to the disk"))?;
    root.let_go();
    mounts.close().map_err(target("unmount the filesystems"))?;
    record(root).map_err(target(format!("write {RESULT_FILE}")))?;
    Ok(Report {
        nodes: storage.directories.len() + storage.files.len() + storage.links.len(),
        units: config.systemd.units.len(),
        users: config.passwd.users.iter().map(|user| user.name.clone()).collect(),
    })
}

/// Checks that the running kernel's arguments satisfy the config. Only a restart can change them.
///
/// # Errors
/// If the arguments differ, the error has the command line that the kernel needs.
pub fn check_kernel_arguments(config: &Config, running: &str) -> Result<(), ApplyError> {
    match config.kernel_arguments.change(running) {
        None => Ok(()),
        Some(wanted) => {
            let arguments = Box::new(config.kernel_arguments.clone());
            Err(ApplyError::KernelArguments { wanted, arguments })
        }
    }
}

/// Records that the run has finished. Everything else is already synced, so a record always means a complete run.
/// Without a record, the run is repeated.
fn record(root: &Root) -> io::Result<()> {
    let boot_id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    let record = serde_json::json!({
        "provisioningBootID": boot_id.trim(),
        "provisioningUnixSeconds": unix_seconds(),
    });
    let text = format!("{record:#}\n");
    let access = Access { uid: 0, gid: 0, mode: 0o600 };
    root.open_parent(RESULT_FILE)?.write(access, |file| io::Write::write_all(file, text.as_bytes()))?;
    root.sync()
}

fn target(what: impl Into<String>) -> impl FnOnce(io::Error) -> ApplyError {
    let what = what.into();
    move |source| ApplyError::Target { what, source }
}

fn unix_seconds() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

pub(crate) fn days_since_1970() -> u64 {
    unix_seconds() / SECONDS_A_DAY
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use hostos_config::{File, Link, PasswdUser, Unit};

    use super::*;

    #[test]
    fn a_kernel_with_other_arguments_is_named() {
        let mut config = Config::default();
        config.kernel_arguments.should_exist.push("nosmt".into());
        assert!(check_kernel_arguments(&config, "quiet nosmt").is_ok());
        let error = check_kernel_arguments(&config, "quiet").expect_err("it lacks one");
        assert!(error.to_string().ends_with("start the machine with `quiet nosmt`"), "{error}");
    }

    #[test]
    fn a_templates_keys_stay_only_in_a_copy_without_keys() {
        for keys in [vec![], vec!["ssh-ed25519 AAAA ann"]] {
            let directory = tempfile::tempdir().expect("a temporary directory");
            let state = directory.path().join("var/lib/hostos");
            std::fs::create_dir_all(&state).expect("a directory");
            std::fs::write(directory.path().join("builder"), "ssh-ed25519 BBBB").expect("written");
            std::fs::write(state.join("template-keys"), "/missing\n/builder").expect("written");
            let mut config = Config::default();
            config.passwd.users.push(PasswdUser::with_keys("ann", keys.clone()));
            apply(&config, &Root::open(directory.path()).expect("it exists")).expect("it applies");
            assert_eq!(directory.path().join("builder").exists(), keys.is_empty());
            assert!(!state.join("template-keys").exists());
        }
    }

    #[test]
    fn a_small_config_is_written_and_a_rerun_changes_nothing() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let root = Root::open(directory.path()).expect("it exists");
        let mut config = Config::default();
        config.storage.files.push(File::inline("/etc/hostname", 0o644, "web-1\n"));
        config.storage.links.push(Link::symbolic("/etc/localtime", "../usr/share/zoneinfo/UTC"));
        config.systemd.units.push(
            Unit::enabled("a.service", "[Service]\nExecStart=/bin/true\n").dropin("1.conf", "[Unit]\n"),
        );
        config.passwd.users.push(PasswdUser::with_keys("core", ["ssh-ed25519 AAAA core"]));
        let json = config.to_json();
        let (config, _) = hostos_config::parse(json.as_bytes(), "test").expect("what we write, we read");
        for _ in 0..2 {
            apply(&config, &root).expect("it applies");
            let read = |path: &str| std::fs::read_to_string(directory.path().join(path)).expect(path);
            assert_eq!(read("etc/hostname"), "web-1\n");
            assert_eq!(read("etc/systemd/system/a.service"), "[Service]\nExecStart=/bin/true\n");
            assert_eq!(read("etc/systemd/system/a.service.d/1.conf"), "[Unit]\n");
            assert_eq!(read("etc/systemd/system-preset/20-ignition.preset"), "enable a.service\n");
            assert_eq!(read("home/core/.ssh/authorized_keys.d/ignition"), "ssh-ed25519 AAAA core\n");
            assert_eq!(read("etc/passwd"), "core:x:1000:1000::/home/core:/bin/bash\n");
            let shadow = directory.path().join("etc/shadow");
            let mode = shadow.metadata().expect("it is there").permissions().mode();
            assert_eq!(mode & 0o777, 0o600);
            assert!(read(".//etc/.ignition-result.json").contains("provisioningUnixSeconds"));
        }
    }
}
