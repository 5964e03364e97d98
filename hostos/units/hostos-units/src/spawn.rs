//! Starts the processes of services. The supervisor prepares a [`Plan`], and the child applies it before `execve`.
//!
//! The supervisor has one thread, so the child may run ordinary code between fork and exec. Even so, the child only
//! makes system calls with prepared data.
#![allow(unsafe_code, reason = "fork, exec and the calls between them have no safe form")]

use std::ffi::CString;
use std::fs;
use std::io;
use std::os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd, RawFd};
use std::path::{Path, PathBuf};

use units_core::config::confinement::Confinement;
use units_core::config::exec::ExecConfig;
use units_core::exit;
use units_core::host::ProcessStatus;
use units_core::mount_plan::Request;

use crate::directories::Owner;
use crate::sandbox::Namespace;

/// The settings that a child applies before it executes the program.
#[derive(Debug, Default)]
pub(crate) struct Plan {
    pub(crate) program: Option<CString>,
    pub(crate) argv: Vec<CString>,
    pub(crate) environment: Vec<CString>,
    /// The code with which the child must exit, if preparation failed.
    pub(crate) fails: Option<i32>,
    /// The `cgroup.procs` file of the cgroup that the child joins.
    pub(crate) cgroup: Option<PathBuf>,
    pub(crate) stdin: Option<OwnedFd>,
    pub(crate) stdout: Option<OwnedFd>,
    pub(crate) stderr: Option<OwnedFd>,
    /// Make standard input the controlling terminal.
    pub(crate) controlling_tty: bool,
    /// The descriptors to pass to the program, numbered from 3.
    pub(crate) passed: Vec<OwnedFd>,
    /// Whether the passed sockets are non-blocking.
    pub(crate) non_blocking: bool,
    pub(crate) cpus: Vec<usize>,
    /// The CPU scheduling policy, including the reset-on-fork flag, and the priority.
    pub(crate) scheduler: Option<(i32, i32)>,
    /// A pipe that a successful exec closes. The child writes a byte to the pipe if exec fails.
    pub(crate) report: Option<OwnedFd>,
    pub(crate) identity: Option<(u32, u32, Vec<u32>)>,
    pub(crate) working_directory: Option<(PathBuf, bool)>,
    pub(crate) namespaces: Vec<Namespace>,
    /// The filesystem tree that the process must see, and a scratch directory in which to build it.
    pub(crate) mounts: Option<(Request, PathBuf)>,
    /// The unit's directories whose owner the child still has to change, each with its descriptor and new owner.
    pub(crate) hand_over: Vec<(PathBuf, OwnedFd, Owner)>,
    /// A pipe to the journal for setup errors, regardless of where the program's output goes. Closed by exec.
    pub(crate) setup_log: Option<OwnedFd>,
    pub(crate) umask: u32,
    pub(crate) nice: Option<i32>,
    pub(crate) oom_score_adjust: Option<i32>,
    pub(crate) io_priority: Option<i32>,
    pub(crate) limits: Vec<(u32, u64, u64)>,
    pub(crate) ignore_sigpipe: bool,
    pub(crate) no_new_privileges: bool,
    pub(crate) bounding_set: Option<u64>,
    pub(crate) ambient: u64,
    pub(crate) confinement: Option<Confinement>,
}

impl Plan {
    /// Copies the settings that apply to every command of a unit. A `privileged` command gets no sandbox.
    pub(crate) fn apply(&mut self, exec: &ExecConfig, privileged: bool) {
        self.umask = exec.umask;
        self.nice = exec.nice;
        self.oom_score_adjust = exec.oom_score_adjust;
        self.io_priority = exec.io_priority;
        self.cpus.clone_from(&exec.cpus);
        self.scheduler = exec.scheduler;
        self.limits.clone_from(&exec.limits);
        self.ignore_sigpipe = exec.ignore_sigpipe;
        if privileged {
            return;
        }
        self.no_new_privileges = exec.no_new_privileges || exec.dynamic_user;
        self.bounding_set = exec.bounding_set;
        self.ambient = exec.ambient;
        let lost = exec.confinement.lost_capabilities();
        if lost != 0 {
            self.bounding_set =
                Some(exec.bounding_set.unwrap_or(units_core::config::capability::all()) & !lost);
            self.ambient &= !lost;
        }
        self.confinement = exec.confinement.needs_filter().then(|| exec.confinement.clone());
    }

    /// Returns whether [`Plan::isolate`] has anything to do.
    pub(crate) fn needs_setup_log(&self) -> bool {
        self.mounts.is_some() || !self.namespaces.is_empty() || !self.hand_over.is_empty()
    }

    /// Forks, and executes the program in the child.
    ///
    /// # Errors
    /// The process could not be created.
    pub(crate) fn spawn(&mut self) -> io::Result<i32> {
        // SAFETY: the child calls only `become_program`, which ends in exec or _exit, and the
        // supervisor holds no lock another thread could own.
        match unsafe { libc::fork() } {
            -1 => Err(io::Error::last_os_error()),
            0 => {
                let code = self.become_program();
                if let Some(report) = &self.report {
                    let byte = [u8::try_from(code & 0xff).unwrap_or(255)];
                    // SAFETY: the descriptor is open and the buffer has one byte.
                    unsafe { libc::write(report.as_raw_fd(), byte.as_ptr().cast(), 1) };
                }
                // SAFETY: ends this process without running anything of the parent.
                unsafe { libc::_exit(code) }
            }
            pid => Ok(pid),
        }
    }

    /// Sets up the process and executes the program. Returns only on failure, with the exit code of the failed step.
    fn become_program(&mut self) -> i32 {
        match self.prepare_child() {
            Err(code) => code,
            Ok(()) => self.execute(),
        }
    }

    fn prepare_child(&mut self) -> Result<(), i32> {
        // SAFETY: plain system calls on this new process.
        unsafe {
            libc::setsid();
        }
        reset_signals(self.ignore_sigpipe);
        if let Some(cgroup) = &self.cgroup {
            fs::write(cgroup, "0").map_err(|_| exit::CGROUP)?;
        }
        if let Some(code) = self.fails {
            return Err(code);
        }
        if let Some(score) = self.oom_score_adjust {
            // As in systemd, a permission error is ignored, because a container may not be allowed to lower the score.
            let written = fs::write("/proc/self/oom_score_adj", score.to_string());
            if written.is_err_and(|error| error.kind() != io::ErrorKind::PermissionDenied) {
                return Err(exit::OOM_ADJUST);
            }
        }
        self.set_scheduling()?;
        // This comes first, because it needs descriptors that the next steps would replace or limit.
        if let Err((code, message)) = self.isolate() {
            if let Some(log) = &self.setup_log {
                // If this write fails, the exit code still identifies the failed step.
                let _ = nix::unistd::write(log, format!("{message}\n").as_bytes());
            }
            return Err(code);
        }
        self.set_descriptors()?;
        for (resource, soft, hard) in &self.limits {
            set_limit(*resource, *soft, *hard)?;
        }
        // SAFETY: plain system call.
        unsafe { libc::umask(self.umask) };
        self.set_privileges()?;
        nix::unistd::chdir("/").map_err(|_| exit::CHDIR)?;
        let (directory, optional) = self.working_directory.clone().unwrap_or_else(|| ("/".into(), false));
        match nix::unistd::chdir(&directory) {
            Err(_) if !optional => Err(exit::CHDIR),
            _ => Ok(()),
        }
    }

    /// Sets up directory owners, namespaces and mounts. An error contains the exit code and the message.
    fn isolate(&self) -> Result<(), (i32, String)> {
        for (path, directory, owner) in &self.hand_over {
            crate::directories::hand_over(directory, *owner).map_err(|error| {
                (
                    exit::RUNTIME_DIRECTORY,
                    format!("Failed to change the owner of {}: {error}", path.display()),
                )
            })?;
        }
        self.namespaces.iter().try_for_each(Namespace::enter)?;
        let Some((request, scratch)) = &self.mounts else { return Ok(()) };
        crate::mount_namespace::enter(request, scratch)
            .map_err(|error| (exit::NAMESPACE, format!("Failed to set up mount namespacing: {error}")))
    }

    /// Sets up the standard descriptors and the passed descriptors (from 3 on). The program inherits no others.
    fn set_descriptors(&self) -> Result<(), i32> {
        let standard =
            [(&self.stdin, 0, exit::STDIN), (&self.stdout, 1, exit::STDOUT), (&self.stderr, 2, exit::STDOUT)];
        // First copy each descriptor to a number above all target numbers, so that `dup2` overwrites no descriptor that
        // is still needed.
        let above = 3 + i32::try_from(self.passed.len()).unwrap_or(0);
        let mut moved: Vec<(RawFd, RawFd)> = Vec::new();
        for (fd, number, code) in standard {
            let Some(fd) = fd else { continue };
            moved.push((duplicate_above(fd.as_raw_fd(), above).ok_or(code)?, number));
        }
        for (index, fd) in (0..).zip(&self.passed) {
            // The supervisor's sockets are non-blocking, but most programs expect blocking sockets.
            //
            // SAFETY: plain system calls on a descriptor of this process.
            unsafe {
                let flags = libc::fcntl(fd.as_raw_fd(), libc::F_GETFL);
                let wanted =
                    if self.non_blocking { flags | libc::O_NONBLOCK } else { flags & !libc::O_NONBLOCK };
                libc::fcntl(fd.as_raw_fd(), libc::F_SETFL, wanted);
            }
            moved.push((duplicate_above(fd.as_raw_fd(), above).ok_or(exit::FDS)?, 3 + index));
        }
        for (from, to) in moved {
            // SAFETY: both are descriptors of this process; the copy survives exec.
            if unsafe { libc::dup2(from, to) } < 0 {
                return Err(exit::FDS);
            }
        }
        if self.controlling_tty {
            // SAFETY: plain system call on standard input.
            unsafe { libc::ioctl(0, libc::TIOCSCTTY, 1) };
        }
        Ok(())
    }

    fn set_scheduling(&self) -> Result<(), i32> {
        if let Some(nice) = self.nice {
            // SAFETY: plain system call on this process.
            if unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, nice) } < 0 {
                return Err(exit::NICE);
            }
        }
        if let Some((policy, priority)) = self.scheduler {
            let parameters = libc::sched_param { sched_priority: priority };
            // SAFETY: the structure outlives the call.
            if unsafe { libc::sched_setscheduler(0, policy, &raw const parameters) } < 0 {
                return Err(exit::SETSCHEDULER);
            }
        }
        if !self.cpus.is_empty() {
            let mut set = nix::sched::CpuSet::new();
            for cpu in &self.cpus {
                set.set(*cpu).map_err(|_| exit::CPUAFFINITY)?;
            }
            nix::sched::sched_setaffinity(nix::unistd::Pid::from_raw(0), &set)
                .map_err(|_| exit::CPUAFFINITY)?;
        }
        if let Some(priority) = self.io_priority {
            const PROCESS: i32 = 1;
            // SAFETY: plain system call on this process.
            unsafe { libc::syscall(libc::SYS_ioprio_set, PROCESS, 0, priority) };
        }
        Ok(())
    }

    fn set_privileges(&self) -> Result<(), i32> {
        // The bounding set takes effect only at exec, so this process can still change its user below.
        if let Some(set) = self.bounding_set {
            crate::sandbox::limit_capabilities(set)?;
        }
        if let Some((uid, gid, groups)) = &self.identity {
            if self.ambient != 0 {
                crate::sandbox::keep_capabilities();
            }
            // SAFETY: plain system calls; the list outlives the call.
            unsafe {
                if libc::setgroups(groups.len(), groups.as_ptr()) < 0 || libc::setresgid(*gid, *gid, *gid) < 0
                {
                    return Err(exit::GROUP);
                }
                if libc::setresuid(*uid, *uid, *uid) < 0 {
                    return Err(exit::USER);
                }
            }
        }
        if self.ambient != 0 {
            crate::sandbox::raise_ambient(self.ambient)?;
        }
        if self.no_new_privileges {
            // SAFETY: plain system call on this process.
            if unsafe { libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) } < 0 {
                return Err(exit::NO_NEW_PRIVILEGES);
            }
        }
        Ok(())
    }

    fn execute(&self) -> i32 {
        let Some(program) = &self.program else { return exit::EXEC };
        let mut argv: Vec<_> = self.argv.iter().map(|word| word.as_ptr()).collect();
        let pid = format!("SYSTEMD_EXEC_PID={}", std::process::id());
        let pid = CString::new(pid).unwrap_or_default();
        let mut environment: Vec<_> = self.environment.iter().map(|word| word.as_ptr()).collect();
        environment.push(pid.as_ptr());
        // `sd_listen_fds` accepts the descriptors only if `LISTEN_PID` is the process's own PID.
        let listen = CString::new(format!("LISTEN_PID={}", std::process::id())).unwrap_or_default();
        if !self.passed.is_empty() {
            environment.push(listen.as_ptr());
        }
        argv.push(std::ptr::null());
        environment.push(std::ptr::null());
        if let Some(confinement) = &self.confinement {
            let Ok(filters) = crate::seccomp::compile(confinement) else { return exit::SECCOMP };
            if crate::seccomp::install(&filters).is_err() {
                return exit::SECCOMP;
            }
        }
        // SAFETY: all strings end in NUL and outlive the call, both lists end in a null pointer.
        unsafe { libc::execve(program.as_ptr(), argv.as_ptr(), environment.as_ptr()) };
        let error = io::Error::last_os_error();
        let path = std::path::Path::new(program.to_str().unwrap_or_default());
        let reason =
            if error.kind() == io::ErrorKind::NotFound { missing_loader::explain(path) } else { None };
        let line = format!(
            "Failed to execute {}: {}\n",
            path.display(),
            reason.unwrap_or_else(|| error.to_string())
        );
        // SAFETY: the text outlives the call. Another thread may have held the lock of `io::stderr` at the fork.
        unsafe { libc::write(2, line.as_ptr().cast(), line.len()) };
        exit::EXEC
    }
}

fn duplicate_above(fd: RawFd, least: i32) -> Option<RawFd> {
    // SAFETY: plain system call; the copy is closed by exec.
    let copy = unsafe { libc::fcntl(fd, libc::F_DUPFD_CLOEXEC, least) };
    (copy >= 0).then_some(copy)
}

pub(crate) fn reset_signals(ignore_sigpipe: bool) {
    // SAFETY: an empty set is made before it is used; handlers are reset to the default.
    unsafe {
        let mut none = std::mem::MaybeUninit::uninit();
        libc::sigemptyset(none.as_mut_ptr());
        libc::sigprocmask(libc::SIG_SETMASK, none.as_ptr(), std::ptr::null_mut());
        // Ignored signals stay ignored across exec, so reset them. For example, a supervisor that a shell starts in the
        // background ignores SIGINT.
        for signal in 1..32 {
            libc::signal(signal, libc::SIG_DFL);
        }
        let pipe = if ignore_sigpipe { libc::SIG_IGN } else { libc::SIG_DFL };
        libc::signal(libc::SIGPIPE, pipe);
    }
}

/// Sets a resource limit. As in systemd, a value that is too high is lowered to the permitted maximum.
fn set_limit(resource: u32, soft: u64, hard: u64) -> Result<(), i32> {
    let limit = libc::rlimit { rlim_cur: soft, rlim_max: hard };
    // SAFETY: plain system calls on structures of this function.
    unsafe {
        if libc::setrlimit(resource, &raw const limit) == 0 {
            return Ok(());
        }
        let mut known = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
        libc::getrlimit(resource, &raw mut known);
        let limit = libc::rlimit { rlim_cur: soft.min(known.rlim_max), rlim_max: hard.min(known.rlim_max) };
        if libc::setrlimit(resource, &raw const limit) == 0 { Ok(()) } else { Err(exit::LIMITS) }
    }
}

/// Sends a signal, and returns whether any process received it. A negative `pid` names a process group.
pub(crate) fn kill(pid: i32, signal: i32) -> bool {
    // SAFETY: plain system call. The check excludes PID 0 (the caller's process group), 1 (init) and -1 (all
    // processes).
    !matches!(pid, -1..=1) && unsafe { libc::kill(pid, signal) } == 0
}

/// Sends a signal to every other process, for shutdown.
pub(crate) fn kill_all_processes(signal: i32) {
    if std::process::id() == 1 {
        // SAFETY: plain system call; only the first process of a machine (or container) does it.
        unsafe { libc::kill(-1, signal) };
    }
}

pub(crate) fn status(pid: i32) -> Option<ProcessStatus> {
    let text = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let field = |key| text.lines().find_map(|line| line.strip_prefix(key)).map(str::trim);
    let parent = field("PPid:")?.parse().ok()?;
    let alive = !field("State:")?.starts_with(['Z', 'X']);
    Some(ProcessStatus { alive, parent, is_child: parent == std::process::id().cast_signed() })
}

/// Creates a close-on-exec pipe with a non-blocking read end.
pub(crate) fn pipe() -> io::Result<(OwnedFd, OwnedFd)> {
    let mut ends = [0; 2];
    // SAFETY: the array has room for the two descriptors, which are new and have no other owner.
    unsafe {
        if libc::pipe2(ends.as_mut_ptr(), libc::O_CLOEXEC) < 0 {
            return Err(io::Error::last_os_error());
        }
        libc::fcntl(ends[0], libc::F_SETFL, libc::O_NONBLOCK);
        Ok((OwnedFd::from_raw_fd(ends[0]), OwnedFd::from_raw_fd(ends[1])))
    }
}

/// Resolves a program name. An absolute path is used unchanged, and a bare name is searched for in `path`.
pub(crate) fn find_program(name: &str, path: &str) -> Option<PathBuf> {
    if name.starts_with('/') {
        return Some(name.into());
    }
    path.split(':').map(|dir| Path::new(dir).join(name)).find(|candidate| is_executable(candidate))
}

fn is_executable(path: &Path) -> bool {
    use std::os::unix::fs::PermissionsExt as _;
    fs::metadata(path).is_ok_and(|meta| meta.is_file() && meta.permissions().mode() & 0o111 != 0)
}

/// Makes this process a subreaper, which inherits orphans as PID 1 does.
pub(crate) fn become_reaper() {
    // SAFETY: plain system call on this process.
    unsafe { libc::prctl(libc::PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) };
}

/// Reaps one child that has exited, if any.
pub(crate) fn reap() -> Option<(i32, units_core::exit::Exit)> {
    let mut status = 0;
    // SAFETY: the status is a variable of this function.
    let pid = unsafe { libc::waitpid(-1, &raw mut status, libc::WNOHANG) };
    if pid <= 0 {
        return None;
    }
    let exit = if libc::WIFEXITED(status) {
        units_core::exit::Exit::Code(libc::WEXITSTATUS(status))
    } else if libc::WCOREDUMP(status) {
        units_core::exit::Exit::Dumped(libc::WTERMSIG(status))
    } else {
        units_core::exit::Exit::Signal(libc::WTERMSIG(status))
    };
    Some((pid, exit))
}
