//! `sudo.service` runs as root and executes commands for other users. The kernel supplies the caller's identity;
//! everything else in a request is untrusted.
#![allow(
    unsafe_code,
    reason = "the listener arrives by number, and the user is changed between fork and exec"
)]

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io::{self, BufRead as _, BufReader, IoSliceMut, Read as _, Write as _};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd as _, FromRawFd as _, OwnedFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command};
use std::sync::Arc;
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{Signal, killpg};
use nix::sys::socket::{UnixCredentials, getsockopt, sockopt};
use nix::unistd::{Gid, Pid, Uid, setgid, setgroups, setsid, setuid};
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};
use rustix::process::{PidfdFlags, pidfd_open};

use super::permit::{self, Permit};
use super::{Call, Reply, caller};

/// The signals that a caller may forward to its command.
pub(super) const SIGNALS: [Signal; 4] = [Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP, Signal::SIGQUIT];

const CALLS_PER_USER: usize = 256;
const LONGEST_CALL: u64 = 4 << 20;
const READ_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) fn serve() -> io::Result<Infallible> {
    let fd =
        sd_notify::listen_fds()?.next().ok_or_else(|| io::Error::other("only sudo.socket starts this"))?;
    // SAFETY: the supervisor opened it for this process, and nothing else here knows its number.
    let listener = unsafe { UnixListener::from_raw_fd(fd) };
    rustix::io::fcntl_setfd(&listener, rustix::io::FdFlags::CLOEXEC)?;
    listener.set_nonblocking(false)?;
    // Each call holds a reference to its user's entry.
    let mut users: BTreeMap<u32, Arc<()>> = BTreeMap::new();
    loop {
        let Ok((stream, _)) = listener.accept() else {
            std::thread::sleep(Duration::from_millis(100));
            continue;
        };
        let Ok(peer) = getsockopt(&stream, sockopt::PeerCredentials) else { continue };
        users.retain(|_, calls| Arc::strong_count(calls) > 1);
        let call = Arc::clone(users.entry(peer.uid()).or_default());
        if Arc::strong_count(&call) > CALLS_PER_USER + 1 {
            reply(
                &stream,
                &Reply::Refused(format!("a user may run at most {CALLS_PER_USER} commands at a time")),
            );
            continue;
        }
        // If the thread cannot be spawned, the connection closes, and the client reports an error.
        let _ = std::thread::Builder::new().spawn(move || {
            reply(&stream, &answer(&stream, peer).unwrap_or_else(|error| Reply::Refused(error.to_string())));
            drop(call);
        });
    }
}

fn reply(mut stream: &UnixStream, reply: &Reply) {
    // The caller may be gone.
    let _ = stream.write_all(&serde_json::to_vec(reply).unwrap_or_default());
}

fn answer(stream: &UnixStream, peer: UnixCredentials) -> io::Result<Reply> {
    stream.set_read_timeout(Some(READ_TIMEOUT))?;
    let descriptors = receive_descriptors(stream)?;
    let mut reader = BufReader::new(stream);
    let mut line = String::new();
    reader.by_ref().take(LONGEST_CALL).read_line(&mut line)?;
    let call: Call = serde_json::from_str(&line)
        .map_err(|_| io::Error::other("the call is larger than 4 MiB, or damaged"))?;
    if call.list && call.command.is_empty() {
        return Ok(permit::list(peer.uid()).map_or_else(Reply::Refused, Reply::Rules));
    }
    let (permit, directory) = match caller::enter_sandbox(peer) {
        Ok(directory) => (permit::check(peer.uid(), &call, &directory), directory),
        Err(error) => (Err(error.to_string()), "/".into()),
    };
    let outcome = permit.as_ref().map_or_else(Clone::clone, |permit| format!("USER={}", permit.user.name));
    let record = format!(
        "uid {} : {outcome} ; PWD={} ; COMMAND={}",
        peer.uid(),
        directory.display(),
        call.command.join(" ")
    );
    // A journal that cannot be written must not keep an administrator from repairing it.
    let _ = writeln!(io::stderr(), "{}", record.replace(char::is_control, " "));
    let permit = permit.map_err(io::Error::other)?;
    if call.list {
        return Ok(Reply::Rules(vec![
            [std::slice::from_ref(&permit.program), &call.command[1..]].concat().join(" "),
        ]));
    }
    let child = command(&permit, &call, descriptors).spawn();
    let child = child.map_err(|error| io::Error::other(format!("{}: {error}", permit.program)))?;
    wait(child, &mut reader).map(Reply::Exited)
}

fn receive_descriptors(stream: &UnixStream) -> io::Result<[OwnedFd; 3]> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(3))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    recvmsg(stream, &mut [IoSliceMut::new(&mut [0])], &mut control, RecvFlags::CMSG_CLOEXEC)?;
    let descriptors: Vec<_> = match control.drain().next() {
        Some(RecvAncillaryMessage::ScmRights(descriptors)) => descriptors.collect(),
        _ => Vec::new(),
    };
    descriptors.try_into().map_err(|_| io::Error::other("the call lacks its standard descriptors"))
}

fn command(permit: &Permit, call: &Call, [stdin, stdout, stderr]: [OwnedFd; 3]) -> Command {
    let mut command = Command::new(&permit.program);
    // A multi-call binary selects its program by `argv[0]`, so the caller must not control that argument.
    command.arg0(permit.program.rsplit('/').next().unwrap_or_default()).args(&call.command[1..]);
    command.env_clear().envs(&permit.environment).stdin(stdin).stdout(stdout).stderr(stderr);
    if call.login {
        super::start_in_home(&mut command, permit.user.home.as_ref());
    }
    let groups: Vec<Gid> = permit.groups.iter().copied().map(Gid::from_raw).collect();
    let uid = Uid::from_raw(permit.user.uid);
    let gid = Gid::from_raw(permit.user.gid);
    let prepare = move || {
        setsid()?;
        setgroups(&groups)?;
        setgid(gid)?;
        Ok(setuid(uid)?)
    };
    // SAFETY: the closure makes system calls only; it takes no lock and allocates nothing.
    unsafe { command.pre_exec(prepare) };
    command
}

/// Passes the caller's signals on until the command ends, and returns its exit code.
fn wait(mut child: Child, caller: &mut BufReader<&UnixStream>) -> io::Result<u8> {
    if let Ok(process) = pidfd_open(rustix::process::Pid::from_child(&child), PidfdFlags::empty()) {
        loop {
            if caller.buffer().is_empty() {
                let mut ready =
                    [process.as_fd(), caller.get_ref().as_fd()].map(|fd| PollFd::new(fd, PollFlags::POLLIN));
                if poll(&mut ready, PollTimeout::NONE).is_err() || ready[0].any() == Some(true) {
                    break;
                }
            }
            let mut number = [0];
            if caller.read_exact(&mut number).is_err() {
                break;
            }
            if let Some(signal) = SIGNALS.into_iter().find(|signal| *signal as u8 == number[0]) {
                let _ = killpg(Pid::from_raw(child.id().cast_signed()), signal);
            }
        }
    }
    child.wait().map(crate::exit_code)
}
