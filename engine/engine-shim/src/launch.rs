//! Creates a container's first process from its spec.
//!
//! The seccomp filter is loaded last. Of the system calls with which the shim starts the program, a user's profile
//! therefore needs to allow only `capset` and `execve`.

use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use crate::child::{self, FAILED, FailedPacket, GO, Inherited, Joined, PREPARED, Stdio};
use crate::failure::{During, Failure, SETUP};
use crate::pod::PodOptions;
use crate::spec::{Namespace, Spec, Stdin, UserNamespace};
use crate::{cgroup, empty_namespace, sys};

/// The maximum size of a packet from a child, which holds an error message or warnings.
const PACKET: usize = 64 * 1024;

/// The shim's ends of a process's streams.
#[derive(Default)]
pub(crate) struct Ends {
    pub master: Option<OwnedFd>,
    /// The terminal's slave, kept open while the process runs. Otherwise the master would report EOF whenever no
    /// process has the terminal open. That happens with systemd, which opens `/dev/console` only to write a line.
    pub slave: Option<OwnedFd>,
    pub stdin: Option<OwnedFd>,
    pub stdout: Option<OwnedFd>,
    pub stderr: Option<OwnedFd>,
}

/// A process that is set up, and waits to execute its program.
pub(crate) struct Prepared {
    pub pid: i32,
    pub ends: Ends,
    pub warnings: Vec<String>,
    socket: OwnedFd,
}

/// Makes the pipes of a process without a terminal.
pub(crate) fn make_pipes(stdin: bool) -> Result<(Ends, Stdio), Failure> {
    let during = || "making pipes".to_owned();
    let (in_read, in_write) =
        if stdin { sys::pipe().during(during).map(|(r, w)| (Some(r), Some(w)))? } else { (None, None) };
    let (out_read, out_write) = sys::pipe().during(during)?;
    let (err_read, err_write) = sys::pipe().during(during)?;
    for fd in [Some(&out_read), Some(&err_read), in_write.as_ref()].into_iter().flatten() {
        sys::set_nonblocking(fd.as_fd()).during(during)?;
    }
    let ends =
        Ends { master: None, slave: None, stdin: in_write, stdout: Some(out_read), stderr: Some(err_read) };
    Ok((ends, Stdio { stdin: in_read, stdout: Some(out_write), stderr: Some(err_write) }))
}

/// Clones the first process of the container; it then sets itself up.
pub(crate) fn clone_container(
    spec: &Spec,
    pod: Option<&PodOptions>,
    state: &Path,
    mut empty: Option<OwnedFd>,
) -> Result<Prepared, Failure> {
    let (ends, stdio) = if spec.process.tty || pod.is_some_and(|pod| pod.sandbox) {
        (Ends::default(), Stdio { stdin: None, stdout: None, stderr: None })
    } else {
        make_pipes(spec.stdin != Stdin::Closed)?
    };
    let (ours, theirs) = sys::packet_pair().during(|| "making a socket".into())?;
    let joined = Joined::open(spec)?;
    if empty.is_some() && !empty_namespace::suits(spec, pod) {
        empty = None;
    }
    let mounts = if empty.is_some() { 0 } else { libc::CLONE_NEWNS };
    let pid = {
        let _entered = EnteredPids::enter(&spec.namespaces.pid)?;
        cgroup::fork_into(spec.cgroup.v2.as_deref(), mounts | new_namespaces(spec))?
    };
    let Some(pid) = pid else {
        drop(ours);
        let mount_point = child::default_mount_point(state);
        child::run(spec, pod, Inherited { socket: theirs, stdio, joined, mount_point, empty });
    };
    if let Some(user) = &spec.namespaces.user {
        write_id_maps(pid, user)?;
        sys::send_packet(ours.as_fd(), &[GO], None).during(|| "starting the set-up".into())?;
    }
    Ok(Prepared::new(pid, ends, ours))
}

impl Prepared {
    pub(crate) fn new(pid: i32, ends: Ends, socket: OwnedFd) -> Self {
        Self { pid, ends, warnings: Vec::new(), socket }
    }

    /// Waits until the process has set itself up.
    pub(crate) fn await_setup(&mut self) -> Result<(), Failure> {
        let mut packet = vec![0; PACKET];
        let (length, fd) = sys::receive_packet(self.socket.as_fd(), &mut packet)
            .during(|| "waiting for the set-up".into())?;
        match packet.first() {
            Some(&PREPARED) if length > 0 => {
                self.warnings = serde_json::from_slice(&packet[1..length]).unwrap_or_default();
                if let Some(master) = fd {
                    sys::set_nonblocking(master.as_fd()).during(|| "terminal".into())?;
                    self.ends.slave =
                        Some(sys::open_terminal_peer(master.as_fd()).during(|| "terminal".into())?);
                    self.ends.master = Some(master);
                }
                Ok(())
            }
            _ => Err(failure_from(&packet[..length])),
        }
    }

    /// Lets the process continue, and waits until it has executed its program.
    pub(crate) fn start(&self) -> Result<(), Failure> {
        sys::send_packet(self.socket.as_fd(), &[GO], None).during(|| "starting the program".into())?;
        self.await_exec()
    }

    /// Waits until the program was exec'd.
    pub(crate) fn await_exec(&self) -> Result<(), Failure> {
        let mut packet = vec![0; PACKET];
        match sys::receive_packet(self.socket.as_fd(), &mut packet) {
            // EOF means that the exec closed the other end.
            Ok((0, _)) => Ok(()),
            Ok((length, _)) => Err(failure_from(&packet[..length])),
            Err(error) => Err(Failure::io("starting the program", &error)),
        }
    }
}

fn failure_from(packet: &[u8]) -> Failure {
    match packet {
        [FAILED, rest @ ..] => match serde_json::from_slice::<FailedPacket>(rest) {
            Ok(packet) => Failure::new(packet.code, packet.message),
            Err(_) => Failure::new(SETUP, "the container failed without saying why"),
        },
        _ => Failure::new(SETUP, "the container's first process died while it was set up"),
    }
}

fn new_namespaces(spec: &Spec) -> i32 {
    let wanted = [
        (&spec.namespaces.net, libc::CLONE_NEWNET),
        (&spec.namespaces.pid, libc::CLONE_NEWPID),
        (&spec.namespaces.ipc, libc::CLONE_NEWIPC),
        (&spec.namespaces.uts, libc::CLONE_NEWUTS),
    ];
    let user = if spec.namespaces.user.is_some() { libc::CLONE_NEWUSER } else { 0 };
    wanted
        .iter()
        .filter(|(namespace, _)| matches!(namespace, Namespace::New))
        .fold(user, |flags, (_, flag)| flags | flag)
}

/// A guard that makes new children start in another PID namespace until it is dropped.
pub(crate) struct EnteredPids {
    original: Option<OwnedFd>,
}

impl EnteredPids {
    pub(crate) fn enter(namespace: &Namespace) -> Result<Self, Failure> {
        let Namespace::Join(path) = namespace else { return Ok(Self { original: None }) };
        let target = sys::openat2(sys::CWD, path, libc::O_RDONLY, 0, 0)
            .during(|| format!("opening namespace {}", path.display()))?;
        Self::enter_fd(&target)
    }

    pub(crate) fn enter_fd(target: &OwnedFd) -> Result<Self, Failure> {
        let own = sys::openat2(sys::CWD, "/proc/self/ns/pid", libc::O_RDONLY, 0, 0)
            .during(|| "opening /proc/self/ns/pid".into())?;
        sys::setns(target.as_fd(), libc::CLONE_NEWPID).during(|| "joining the pid namespace".into())?;
        Ok(Self { original: Some(own) })
    }
}

impl Drop for EnteredPids {
    fn drop(&mut self) {
        if let Some(own) = &self.original {
            let _ = sys::setns(own.as_fd(), libc::CLONE_NEWPID);
        }
    }
}

fn write_id_maps(pid: i32, user: &UserNamespace) -> Result<(), Failure> {
    for (name, map) in [("uid_map", &user.uid_map), ("gid_map", &user.gid_map)] {
        let text: String =
            map.iter().map(|(inside, outside, count)| format!("{inside} {outside} {count}\n")).collect();
        std::fs::write(format!("/proc/{pid}/{name}"), text).during(|| format!("writing {name}"))?;
    }
    Ok(())
}
