//! System calls that create, name, signal and reap processes, and change their namespaces.

use std::ffi::{CStr, CString, c_long, c_ulong};
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};

use rustix::fs::Mode;
use rustix::io::Errno;
use rustix::process::{Pid, PidfdFlags, WaitOptions};
use rustix::thread::ThreadNameSpaceType;

use super::check;

const CLONE_INTO_CGROUP: u64 = 0x2_0000_0000;

/// The namespaces and cgroup of a process that [`clone3`] creates.
#[derive(Default)]
pub struct CloneRequest<'a> {
    /// The `CLONE_NEW*` flags of the namespaces to create.
    pub namespaces: i32,
    /// The cgroup v2 directory in which the child starts.
    pub cgroup: Option<BorrowedFd<'a>>,
}

#[repr(C)]
#[derive(Default)]
struct CloneArgs {
    flags: u64,
    pidfd: u64,
    child_tid: u64,
    parent_tid: u64,
    exit_signal: u64,
    stack: u64,
    stack_size: u64,
    tls: u64,
    set_tid: u64,
    set_tid_size: u64,
    cgroup: u64,
}

/// Resets this thread's CPU affinity, so that it may run on every CPU in its cpuset, including CPUs that are added
/// later.
pub(crate) fn reset_cpu_affinity() -> io::Result<()> {
    const MAX_CPUS: usize = 8192;
    let mask = [u8::MAX; MAX_CPUS / 8];
    // SAFETY: pointer and length belong to `mask`, which the kernel only reads.
    check(unsafe { libc::syscall(libc::SYS_sched_setaffinity, 0, mask.len(), mask.as_ptr()) }).map(drop)
}

/// Forks a child in new namespaces. Returns `Ok(None)` in the child.
///
/// Call this only from a single-threaded program, because the child continues to run ordinary Rust code.
pub fn clone3(request: &CloneRequest<'_>) -> io::Result<Option<i32>> {
    let mut args = CloneArgs {
        flags: request.namespaces as u64,
        exit_signal: libc::SIGCHLD as u64,
        ..CloneArgs::default()
    };
    if let Some(cgroup) = request.cgroup {
        args.flags |= CLONE_INTO_CGROUP;
        args.cgroup = cgroup.as_raw_fd() as u64;
    }
    // SAFETY: no stack is given, so this is a fork; the process has one thread.
    let pid = check(unsafe { libc::syscall(libc::SYS_clone3, &raw mut args, size_of::<CloneArgs>()) })?;
    Ok((pid != 0).then_some(pid as i32))
}

pub fn unshare(flags: i32) -> io::Result<()> {
    // SAFETY: no pointers.
    check(c_long::from(unsafe { libc::unshare(flags) })).map(drop)
}

pub fn setns(fd: BorrowedFd<'_>, flags: i32) -> io::Result<()> {
    let types = ThreadNameSpaceType::from_bits_retain(flags.cast_unsigned());
    Ok(rustix::thread::move_into_thread_name_spaces(fd, types)?)
}

pub fn pidfd_open(pid: i32) -> io::Result<OwnedFd> {
    Ok(rustix::process::pidfd_open(positive_pid(pid)?, PidfdFlags::empty())?)
}

/// Converts a number to a `Pid` that names a single process. Zero and negative numbers fail with `EINVAL`.
pub(super) fn positive_pid(pid: i32) -> Result<Pid, Errno> {
    Pid::from_raw(pid.max(0)).ok_or(Errno::INVAL)
}

pub fn kill(pid: i32, signal: i32) -> io::Result<()> {
    // SAFETY: no pointers.
    check(c_long::from(unsafe { libc::kill(pid, signal) })).map(drop)
}

/// Returns a process's group ID, or `None` if there is no such process.
pub(crate) fn process_group(pid: i32) -> Option<i32> {
    // SAFETY: no pointers.
    Some(unsafe { libc::getpgid(pid) }).filter(|group| *group >= 0)
}

/// Reaps one exited child and returns its PID and wait status. Returns `None` if no child has exited.
pub fn reap() -> Option<(i32, i32)> {
    let (pid, status) = rustix::process::wait(WaitOptions::NOHANG).ok()??;
    Some((pid.as_raw_pid(), status.as_raw()))
}

/// Kills a child and reaps it.
pub(crate) fn kill_and_reap(pid: i32) -> io::Result<()> {
    kill(pid, libc::SIGKILL)?;
    rustix::process::waitpid(Some(positive_pid(pid)?), WaitOptions::empty())?;
    Ok(())
}

pub fn set_hostname(name: &str) -> io::Result<()> {
    Ok(rustix::system::sethostname(name.as_bytes())?)
}

pub fn set_domainname(name: &str) -> io::Result<()> {
    Ok(rustix::system::setdomainname(name.as_bytes())?)
}

/// Calls `prctl` with one integer argument.
pub fn prctl(option: i32, argument: c_ulong) -> io::Result<()> {
    // SAFETY: only used with options that take numbers.
    check(c_long::from(unsafe { libc::prctl(option, argument, 0, 0, 0) })).map(drop)
}

pub fn set_process_name(name: &CStr) {
    // This cannot fail: the kernel truncates a long name.
    let _ = rustix::thread::set_name(name);
}

pub fn setsid() {
    // This fails only if the process already leads a process group, which is good enough.
    let _ = rustix::process::setsid();
}

pub fn set_umask(mask: u32) -> u32 {
    rustix::process::umask(Mode::from_bits_retain(mask)).bits()
}

/// Executes a program. Returns only on failure.
pub fn exec(path: &CStr, args: &[CString], env: &[CString]) -> io::Error {
    let pointers = |strings: &[CString]| {
        strings.iter().map(|s| s.as_ptr()).chain([std::ptr::null()]).collect::<Vec<_>>()
    };
    let args = pointers(args);
    let env = pointers(env);
    // SAFETY: both vectors end with null and their strings are alive.
    unsafe { libc::execve(path.as_ptr(), args.as_ptr(), env.as_ptr()) };
    io::Error::last_os_error()
}

/// Exits immediately, without running destructors or exit handlers.
pub fn exit_now(code: i32) -> ! {
    // SAFETY: does not return.
    unsafe { libc::_exit(code) }
}
