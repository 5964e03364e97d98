//! The options for containers in a Kubernetes pod, and the pod's sandbox.
//!
//! A sandbox holds the namespaces and the `/dev/shm` that a pod's containers join. It needs no image: its only process
//! is a fork of the shim on an empty root, without privileges or descriptors, which reaps orphans until it is stopped.

use std::convert::Infallible;
use std::io::ErrorKind;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::failure::{During, Failure, SETUP};
use crate::rootpath::SafeRoot;
use crate::spec::{Process, Spec};
use crate::user::User;
use crate::{child, program, rootfs, sys};

/// The file with the [`PodOptions`], beside the spec. A container outside a pod has none.
pub const POD_FILE: &str = "pod.json";

/// The user and group of a sandbox, as in Kubernetes' pause image.
const SANDBOX_USER: u32 = 65535;

/// The options that a sandbox or container in a pod has in addition to its spec.
///
/// In a pod, an exec session and its process group are killed when the client disconnects or sends `SIGKILL`. The
/// session is forgotten once it has ended.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PodOptions {
    /// Whether this is the sandbox, which runs no program. A sandbox uses only the spec's namespaces, host names,
    /// sysctls, cgroup, `shm_size` and `oom_score_adj`.
    pub sandbox: bool,
    /// A log file in the format of the CRI, instead of the spec's log.
    pub log: Option<PathBuf>,
}

impl PodOptions {
    #[must_use]
    pub fn sandbox() -> Self {
        Self { sandbox: true, ..Self::default() }
    }

    #[must_use]
    pub fn container(log: Option<PathBuf>) -> Self {
        Self { log, ..Self::default() }
    }

    /// Reads the options from the state directory, which is the working directory.
    pub(crate) fn read() -> Result<Option<Self>, Failure> {
        let text = match std::fs::read(POD_FILE) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            text => text.during(|| format!("reading {POD_FILE}"))?,
        };
        let options = serde_json::from_slice(&text);
        options.map(Some).map_err(|error| Failure::new(SETUP, format!("reading {POD_FILE}: {error}")))
    }
}

/// Runs a sandbox's process, which is already in its namespaces and cgroups.
pub(crate) fn run_sandbox(
    spec: &Spec,
    socket: &OwnedFd,
    mount_point: &Path,
    warnings: &[String],
) -> Result<Infallible, Failure> {
    sys::set_process_name(c"pause");
    // A failure is harmless: it affects only what other processes see in `/proc`.
    let _ = sys::set_command_line(["/pause"].into_iter(), &[]);
    if !spec.sysctl.is_empty() {
        let proc = sys::new_mount("proc", "", 0).during(|| "mounting proc".into())?;
        rootfs::set_sysctls(spec, &proc)?;
    }
    enter_empty_root(spec, mount_point).during(|| "creating the sandbox's root".into())?;
    let signals = sys::block_all_signals().during(|| "blocking signals".into())?;
    child::report_prepared(socket, warnings, None)?;
    child::await_go(socket)?;

    let user = User { uid: SANDBOX_USER, gid: SANDBOX_USER, groups: Vec::new(), home: String::new() };
    let unprivileged = Process { no_new_privileges: true, ..Process::default() };
    program::drop_privileges(&unprivileged, &user, program::Then::Stay, || {
        sys::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL as u64)
            .and_then(|()| sys::prctl(libc::PR_SET_DUMPABLE, 0))
            .during(|| "protecting the sandbox".into())
    })?;
    // Closing the socket tells the shim that the sandbox has started.
    sys::close_from(0);
    loop {
        if let Some(libc::SIGTERM | libc::SIGINT) = sys::wait_signal(&signals) {
            sys::exit_now(0);
        }
        while sys::reap().is_some() {}
    }
}

fn enter_empty_root(spec: &Spec, mount_point: &Path) -> std::io::Result<()> {
    sys::set_root_propagation(libc::MS_REC | libc::MS_SLAVE)?;
    let root = SafeRoot::from_fd(sys::new_mount("tmpfs", "mode=755,size=4k", rootfs::HARDENED)?);
    sys::attach_mount(root.as_fd(), SafeRoot::open(mount_point)?.as_fd())?;
    sys::attach_mount(rootfs::new_shm(spec)?.as_fd(), root.make_directory("dev/shm")?.as_fd())?;
    sys::set_mount_attributes(root.as_fd(), sys::MOUNT_ATTR_RDONLY, 0, false)?;
    sys::fchdir(root.as_fd())?;
    sys::pivot_to_current_directory()
}
