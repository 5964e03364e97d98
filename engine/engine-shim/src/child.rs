//! The code of the container's first process, from the clone to the exec of its program.
//!
//! This code runs in the child and reports to the shim over a packet socket. It first sends [`PREPARED`] with warnings
//! and the terminal's master. When the shim allows the start, the child calls exec. A successful exec closes the
//! socket. After a failure, the child sends [`FAILED`].
//!
//! Exec sessions take the same steps: [`leave_shim`], [`prepare`] and [`Ready::exec`].

use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::empty_namespace;
use crate::failure::{During, Failure, SETUP};
use crate::pod::{self, PodOptions};
use crate::program::{self, Program, Then};
use crate::rootfs::{self, Base, Built, Sources};
use crate::rootpath::SafeRoot;
use crate::spec::{Namespace, Process, Spec};
use crate::sys;
use crate::user::User;

/// The tag of the packet that reports a complete setup. A JSON list of warnings follows.
pub(crate) const PREPARED: u8 = b'P';
/// The tag of the packet that reports a failure. A [`FailedPacket`] follows.
pub(crate) const FAILED: u8 = b'F';
/// The packet with which the shim lets the program start.
pub(crate) const GO: u8 = b'G';

#[derive(Serialize, Deserialize)]
pub(crate) struct FailedPacket {
    pub code: i32,
    pub message: String,
}

/// The resources that the child inherits from the shim.
pub(crate) struct Inherited {
    pub socket: OwnedFd,
    pub stdio: Stdio,
    pub joined: Joined,
    /// The state directory. The child mounts the container's root over it, inside the child's own mount namespace.
    pub mount_point: std::path::PathBuf,
    /// A descriptor of the empty mount namespace. If this field is set, the child is still in the host's mount
    /// namespace, and must not mount anything until it has left.
    pub empty: Option<OwnedFd>,
}

/// Where the standard streams come from, unless there is a terminal.
pub(crate) struct Stdio {
    pub stdin: Option<OwnedFd>,
    pub stdout: Option<OwnedFd>,
    pub stderr: Option<OwnedFd>,
}

/// The open descriptors of the namespaces that the process will enter.
pub(crate) struct Joined {
    namespaces: Vec<(OwnedFd, i32)>,
}

impl Joined {
    /// Opens the namespaces that the spec joins. The PID namespace is left out, because the shim enters it.
    pub(crate) fn open(spec: &Spec) -> Result<Self, Failure> {
        let wanted = [
            (&spec.namespaces.net, libc::CLONE_NEWNET),
            (&spec.namespaces.ipc, libc::CLONE_NEWIPC),
            (&spec.namespaces.uts, libc::CLONE_NEWUTS),
            (&spec.namespaces.cgroup, libc::CLONE_NEWCGROUP),
        ];
        let mut joined = Vec::new();
        for (namespace, flag) in wanted {
            if let Namespace::Join(path) = namespace {
                let fd = sys::openat2(sys::CWD, path, libc::O_RDONLY, 0, 0)
                    .during(|| format!("opening namespace {}", path.display()))?;
                joined.push((fd, flag));
            }
        }
        Ok(Self { namespaces: joined })
    }
}

/// Sets up the new process and runs its program.
pub(crate) fn run(spec: &Spec, pod: Option<&PodOptions>, inherited: Inherited) -> ! {
    let socket = inherited.socket.try_clone();
    let failure = match set_up_and_exec(spec, pod, inherited) {
        Ok(never) => match never {},
        Err(failure) => failure,
    };
    if let Ok(socket) = socket {
        report_failure(&socket, &failure);
    }
    sys::exit_now(failure.code)
}

/// Reports the completed setup to the shim, and passes the terminal's master if there is one.
pub(crate) fn report_prepared(
    socket: &OwnedFd,
    warnings: &[String],
    master: Option<OwnedFd>,
) -> Result<(), Failure> {
    let mut packet = vec![PREPARED];
    packet.extend(serde_json::to_vec(warnings).unwrap_or_default());
    sys::send_packet(socket.as_fd(), &packet, master.as_ref().map(AsFd::as_fd)).during(|| "reporting".into())
}

pub(crate) fn report_failure(socket: &OwnedFd, failure: &Failure) {
    let packet = FailedPacket { code: failure.code, message: failure.message.clone() };
    let mut bytes = vec![FAILED];
    bytes.extend(serde_json::to_vec(&packet).unwrap_or_default());
    // Without the packet, the shim still sees that the process has ended.
    let _ = sys::send_packet(socket.as_fd(), &bytes, None);
}

fn set_up_and_exec(
    spec: &Spec,
    pod: Option<&PodOptions>,
    inherited: Inherited,
) -> Result<std::convert::Infallible, Failure> {
    let Inherited { socket, stdio, joined, mount_point, empty } = inherited;
    if spec.namespaces.user.is_some() {
        become_root_of_user_namespace(&socket)?;
    }
    for (fd, flag) in &joined.namespaces {
        sys::setns(fd.as_fd(), *flag).during(|| "joining a namespace".into())?;
    }
    drop(joined);
    set_up_loopback(spec)?;
    set_names(spec)?;
    let warnings = leave_shim(spec, &spec.process)?;
    // This must follow joining the cgroups, so that the namespace's root is the container's own cgroup.
    if spec.namespaces.cgroup == Namespace::New {
        sys::unshare(libc::CLONE_NEWCGROUP).during(|| "new cgroup namespace".into())?;
    }
    if pod.is_some_and(|pod| pod.sandbox) {
        return pod::run_sandbox(spec, &socket, &mount_point, &warnings);
    }
    let umask = sys::set_umask(0);
    let built = enter_root(spec, &mount_point, empty)?;
    sys::set_umask(umask);
    let (propagation, recursive) = rootfs::propagation_flags(spec.root_propagation);
    if propagation != libc::MS_PRIVATE {
        sys::set_mount_attributes(built.root.as_fd(), 0, propagation, recursive)
            .during(|| "root propagation".into())?;
    }
    let ready = prepare(&spec.process, built, stdio, &socket, warnings)?;
    await_go(&socket)?;
    if spec.init {
        crate::init::run(&ready, &socket)
    }
    ready.exec()
}

/// Resets the state that a new process inherited from the shim, while the host's files are still visible. Returns any
/// warnings.
pub(crate) fn leave_shim(spec: &Spec, process: &Process) -> Result<Vec<String>, Failure> {
    // glibc's posix_spawn leaves its own two signals ignored.
    sys::restore_signals(crate::IGNORED_SIGNALS.into_iter().chain([32, 33]));
    sys::setsid();
    sys::set_umask(0o022);
    crate::cgroup::join_v1(&spec.cgroup)?;
    let mut warnings = Vec::from_iter(program::set_oom_score(process.oom_score_adj));
    if let Err(error) = sys::reset_cpu_affinity() {
        warnings.push(format!("could not reset the CPU affinity: {}", sys::errno_text(&error)));
    }
    if let Err(error) = sys::join_session_keyring(&format!("_ses.{}", spec.id))
        && error.raw_os_error() != Some(libc::ENOSYS)
    {
        warnings.push(format!("could not create a session keyring: {}", sys::errno_text(&error)));
    }
    Ok(warnings)
}

/// Sets up user, streams, working directory and limits inside the container's root, and reports to the shim.
pub(crate) fn prepare<'a>(
    process: &'a Process,
    Built { root, terminal }: Built,
    stdio: Stdio,
    socket: &OwnedFd,
    mut warnings: Vec<String>,
) -> Result<Ready<'a>, Failure> {
    let user = program::find_user(&root, process)?;
    match &terminal {
        Some(terminal) => wire_terminal(&terminal.slave, process.console_size, user.uid)?,
        None => wire_pipes(&root, stdio, &user)?,
    }
    // Root may enter a directory that is closed to the user. On NFS it can be the reverse, so the user tries too.
    let is_in_cwd = program::enter_directory(root.as_fd(), &process.cwd).is_ok();
    // Set the limits last, because the shim's descriptors count towards the limit on open files.
    warnings.extend(program::set_limits(&process.rlimits)?);
    report_prepared(socket, &warnings, terminal.map(|terminal| terminal.master))?;
    Ok(Ready { process, user, root, is_in_cwd })
}

/// A process whose only remaining steps are to drop its privileges and execute its program.
pub(crate) struct Ready<'a> {
    pub process: &'a Process,
    pub user: User,
    root: SafeRoot,
    is_in_cwd: bool,
}

impl Ready<'_> {
    pub(crate) fn exec(&self) -> Result<std::convert::Infallible, Failure> {
        Err(self.find_as_user()?.exec())
    }

    /// Drops the privileges, and finds the program.
    pub(crate) fn find_as_user(&self) -> Result<Program, Failure> {
        program::drop_privileges(self.process, &self.user, Then::Exec, || {
            // Changing the user cleared the parent-death signal. Set it again, so that the container cannot outlive its
            // shim.
            sys::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL as u64)
                .during(|| "setting the death signal".into())?;
            if !self.is_in_cwd {
                program::enter_directory(self.root.as_fd(), &self.process.cwd)?;
            }
            sys::close_on_exec_from(3).during(|| "closing descriptors".into())?;
            Program::find(self.process, &self.user.home)
        })
    }
}

/// Builds the container's root filesystem in a new mount namespace and makes it this process's root.
fn enter_root(spec: &Spec, mount_point: &Path, empty: Option<OwnedFd>) -> Result<Built, Failure> {
    let sources = Sources::open(spec)?;
    if let Some(empty) = empty {
        let during = || "creating a mount namespace".to_owned();
        // This fails if the overlay has so many layers that it needs a mount point, which the second attempt below
        // provides. That attempt also reports any other failure.
        if let Ok(base) = Base::open(spec, false) {
            empty_namespace::enter_copy(empty).during(during)?;
            let built = rootfs::build(spec, base, sources, Path::new("/"))?;
            // The container's root is mounted over the namespace's root, so there is nothing above it to escape to.
            std::os::unix::fs::chroot(".").during(|| "entering the root".into())?;
            return Ok(built);
        }
        sys::unshare(libc::CLONE_NEWNS).during(during)?;
    }
    sys::set_root_propagation(libc::MS_REC | libc::MS_SLAVE)
        .during(|| "making the root mount a slave".into())?;
    let built = rootfs::build(spec, Base::open(spec, true)?, sources, mount_point)?;
    sys::pivot_to_current_directory().during(|| "pivot_root".into())?;
    Ok(built)
}

fn become_root_of_user_namespace(socket: &OwnedFd) -> Result<(), Failure> {
    await_go(socket)?;
    sys::set_gid(0).during(|| "becoming group 0 of the user namespace".into())?;
    sys::set_uid(0).during(|| "becoming user 0 of the user namespace".into())
}

/// Brings up the loopback interface of a new network namespace, as programs expect.
fn set_up_loopback(spec: &Spec) -> Result<(), Failure> {
    if !matches!(spec.namespaces.net, Namespace::New) {
        return Ok(());
    }
    // Disable IPv6 on interfaces that are added later, as bridge networks do. This fails on a kernel without IPv6.
    let _ = std::fs::write("/proc/sys/net/ipv6/conf/default/disable_ipv6", "1");
    sys::set_loopback_up().during(|| "setting up the loopback interface".into())
}

fn set_names(spec: &Spec) -> Result<(), Failure> {
    if matches!(spec.namespaces.uts, Namespace::New) {
        if !spec.hostname.is_empty() {
            sys::set_hostname(&spec.hostname).during(|| "error during container init: sethostname".into())?;
        }
        if !spec.domainname.is_empty() {
            sys::set_domainname(&spec.domainname).during(|| "setdomainname".into())?;
        }
    }
    Ok(())
}

/// Makes `slave` the three standard streams and the controlling terminal.
fn wire_terminal(slave: &OwnedFd, size: Option<(u16, u16)>, owner: u32) -> Result<(), Failure> {
    let during = || "setting up the terminal".to_owned();
    if let Some((rows, columns)) = size {
        sys::set_window_size(slave.as_fd(), rows, columns).during(during)?;
    }
    sys::set_controlling_terminal(slave.as_fd()).during(during)?;
    let stat = sys::fstat(slave.as_fd()).during(during)?;
    sys::chownat(slave.as_fd(), "", owner, stat.st_gid).during(during)?;
    for number in 0..3 {
        sys::dup_to(slave.as_fd(), number).during(during)?;
    }
    Ok(())
}

/// Installs the pipes as the standard streams. `user` becomes the pipes' owner, so that the program can reopen
/// `/dev/stdout`. A stream without a pipe uses the container's `/dev/null`.
fn wire_pipes(root: &SafeRoot, stdio: Stdio, user: &User) -> Result<(), Failure> {
    let during = || "setting up the standard streams".to_owned();
    for (number, stream) in [stdio.stdin, stdio.stdout, stdio.stderr].into_iter().enumerate() {
        let stream = match stream {
            Some(pipe) => {
                sys::chownat(pipe.as_fd(), "", user.uid, user.gid).during(during)?;
                pipe
            }
            None => rootfs::open_null(root, if number == 0 { libc::O_RDONLY } else { libc::O_WRONLY })
                .or_else(|_| sys::pipe().map(|(read, write)| if number == 0 { read } else { write }))
                .during(during)?,
        };
        sys::dup_to(stream.as_fd(), number as i32).during(during)?;
    }
    Ok(())
}

pub(crate) fn await_go(socket: &OwnedFd) -> Result<(), Failure> {
    let mut byte = [0];
    match sys::receive_packet(socket.as_fd(), &mut byte) {
        Ok((1, _)) if byte[0] == GO => Ok(()),
        Ok(_) => Err(Failure::new(SETUP, "abandoned before start")),
        Err(error) => Err(Failure::io("waiting for the start", &error)),
    }
}

/// Returns where the root is mounted while it is built.
pub(crate) fn default_mount_point(state: &Path) -> std::path::PathBuf {
    state.to_owned()
}
