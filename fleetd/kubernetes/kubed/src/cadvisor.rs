//! Leads cAdvisor, the collector of metrics in kubelet, to the engine.
//!
//! From 1.37 on, cAdvisor asks only the socket at containerd's path for the names of containers. The host may have a
//! real containerd there, so kubelet runs in a mount namespace in which that path is a link to the engine's socket.
//! All other mounts still propagate in both directions, as pods' volumes require.

use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;

use anyhow::{Context as _, Result};
use kube_core::Version;
use kube_core::layout::Program;
use kube_core::service::CRI_SOCKET;
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};

const DIRECTORY: &str = "/run/containerd";

/// Returns the command prefix that runs a program through [`exec`]. It is empty unless the program needs that.
pub(crate) fn wrapper(program: Program, version: Version) -> Result<Vec<String>> {
    if program != Program::Kubelet || !version.has_removed_kubelet_flag("--containerd") {
        return Ok(Vec::new());
    }
    Ok(vec![crate::install::own_program()?, "with-containerd-link".into(), "--".into()])
}

/// Creates the namespace and the link, and executes the program. The process must have only one thread.
pub(crate) fn exec(program: &OsString, arguments: &[OsString]) -> Result<()> {
    link().with_context(|| format!("could not give kubelet its own {DIRECTORY}"))?;
    let error = std::process::Command::new(program).args(arguments).exec();
    Err(error).with_context(|| format!("could not run {}", program.display()))
}

fn link() -> std::io::Result<()> {
    const NONE: Option<&str> = None;
    std::fs::create_dir_all(DIRECTORY)?;
    unshare(CloneFlags::CLONE_NEWNS)?;
    // Without this, the next mount would appear on the host too.
    mount(NONE, "/run", NONE, MsFlags::MS_SLAVE, NONE)?;
    mount(Some("tmpfs"), DIRECTORY, Some("tmpfs"), MsFlags::empty(), Some("mode=711"))?;
    std::os::unix::fs::symlink(CRI_SOCKET, format!("{DIRECTORY}/containerd.sock"))
}
