//! Runs an additional process in a running container.

use std::os::fd::{AsFd, OwnedFd};

use crate::child::{self, Stdio};
use crate::failure::{During, Failure};
use crate::launch::{Ends, EnteredPids, Prepared, make_pipes};
use crate::rootfs::{self, Built};
use crate::rootpath::SafeRoot;
use crate::spec::{ExecSpec, Namespace, Spec};
use crate::{cgroup, sys};

/// Starts an exec session in the container whose first process has the PID `container`. Once the session's program is
/// running, returns its PID and the shim's ends of its streams.
pub(crate) fn start(spec: &Spec, container: i32, exec: &ExecSpec) -> Result<(i32, Ends), Failure> {
    let target = sys::pidfd_open(container).during(|| "finding the container's process".into())?;
    let (ends, stdio) = if exec.process.tty {
        (Ends::default(), Stdio { stdin: None, stdout: None, stderr: None })
    } else {
        make_pipes(exec.stdin)?
    };
    let (ours, theirs) = sys::packet_pair().during(|| "making a socket".into())?;
    let pid = {
        let _entered = match spec.namespaces.pid {
            Namespace::Host => None,
            _ => Some(EnteredPids::enter_fd(&target)?),
        };
        cgroup::fork_beside(&spec.cgroup, container)?
    };
    let Some(pid) = pid else {
        drop(ours);
        run(spec, exec, &target, theirs, stdio);
    };
    drop((theirs, stdio));
    let mut prepared = Prepared::new(pid, ends, ours);
    prepared.await_setup()?;
    prepared.await_exec()?;
    Ok((pid, prepared.ends))
}

fn run(spec: &Spec, exec: &ExecSpec, target: &OwnedFd, socket: OwnedFd, stdio: Stdio) -> ! {
    let failure = match enter_and_exec(spec, exec, target, &socket, stdio) {
        Ok(never) => match never {},
        Err(failure) => failure,
    };
    child::report_failure(&socket, &failure);
    sys::exit_now(failure.code)
}

fn enter_and_exec(
    spec: &Spec,
    exec: &ExecSpec,
    target: &OwnedFd,
    socket: &OwnedFd,
    stdio: Stdio,
) -> Result<std::convert::Infallible, Failure> {
    let warnings = child::leave_shim(spec, &exec.process)?;
    sys::setns(target.as_fd(), namespaces(spec)).during(|| "joining the container's namespaces".into())?;
    std::env::set_current_dir("/").during(|| "entering the root".into())?;
    let root = SafeRoot::open(std::path::Path::new("/")).during(|| "opening the root".into())?;
    let terminal = exec.process.tty.then(|| rootfs::open_terminal(&root)).transpose()?;
    child::prepare(&exec.process, Built { root, terminal }, stdio, socket, warnings)?.exec()
}

/// Returns the flags of the namespaces to join. The PID namespace is omitted, because the shim has cloned this process
/// into it. Joining a namespace that is shared with the host is harmless.
fn namespaces(spec: &Spec) -> i32 {
    let base = libc::CLONE_NEWNS
        | libc::CLONE_NEWNET
        | libc::CLONE_NEWIPC
        | libc::CLONE_NEWUTS
        | libc::CLONE_NEWCGROUP;
    if spec.namespaces.user.is_some() { base | libc::CLONE_NEWUSER } else { base }
}
