//! Runs a program under a client's account, and relays its input and output.
#![allow(unsafe_code, reason = "the account is taken on between fork and exec")]

use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use russh::server::{Handle, Msg};
use russh::{Channel, ChannelId, Sig};
use tokio::process::{Child as Process, Command};
use tokio::sync::{mpsc, watch};

use crate::accounts::Account;
use crate::output::{self, SILENCE, TERMINAL_SILENCE};
use crate::session::Ends;
use crate::stdin;
use crate::terminal::{self, Size, Terminal};

/// `SSH_EXTENDED_DATA_STDERR` of RFC 4254.
const STDERR: u32 = 1;

/// The kind of program to run for a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Task {
    /// The account's shell, as a login shell.
    Shell,
    /// A command line for the account's shell.
    Command(Vec<u8>),
    /// The sftp server.
    Sftp,
}

impl Task {
    /// Returns the task that runs a forced command, such as the value of a key's `command` option.
    pub(crate) fn forced(command: &str) -> Self {
        if command == "internal-sftp" { Self::Sftp } else { Self::Command(command.into()) }
    }
}

/// What a client may do to a running program.
#[derive(Clone, Debug)]
pub(crate) enum Control {
    Resize(Size),
    Signal(Sig),
}

/// The parameters for starting a program.
pub(crate) struct Request {
    pub(crate) account: Arc<Account>,
    pub(crate) task: Task,
    /// The task that the client requested, if a forced command replaces it.
    pub(crate) instead_of: Option<Task>,
    /// The environment variables that the client sets.
    pub(crate) environment: Vec<(String, String)>,
    /// The file with the machine-wide environment, such as `/etc/environment`.
    pub(crate) machine_environment: PathBuf,
    pub(crate) terminal: Option<terminal::Request>,
    pub(crate) ends: Ends,
    /// The socket of the client's ssh agent.
    pub(crate) agent: Option<PathBuf>,
    pub(crate) sftp_server: PathBuf,
}

/// A running program.
pub(crate) struct Child {
    process: Process,
    terminal: Option<Terminal>,
}

/// Starts the program.
pub(crate) fn spawn(request: &Request) -> io::Result<Child> {
    let mut command = command(request);
    environment(&mut command, request);
    let account = &request.account;
    command.current_dir(if account.home.is_dir() { &account.home } else { Path::new("/") });
    let terminal = match &request.terminal {
        Some(wanted) => {
            let (near, far) = terminal::open(wanted)?;
            command.env("TERM", &wanted.name).env("SSH_TTY", nix::unistd::ttyname(&far)?);
            command.stdin(far.try_clone()?).stdout(far.try_clone()?).stderr(far);
            Some(near)
        }
        None => {
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
            None
        }
    };
    take_on(&mut command, account, terminal.is_some());
    Ok(Child { process: command.spawn()?, terminal })
}

fn command(request: &Request) -> Command {
    let shell = &request.account.shell;
    let name = shell.file_name().unwrap_or(shell.as_os_str()).to_owned();
    match &request.task {
        Task::Sftp => Command::new(&request.sftp_server),
        Task::Shell => {
            let mut login = std::ffi::OsString::from("-");
            login.push(&name);
            let mut command = Command::new(shell);
            command.arg0(login);
            command
        }
        Task::Command(line) => {
            let mut command = Command::new(shell);
            command.arg0(name).arg("-c").arg(std::ffi::OsStr::from_bytes(line));
            command
        }
    }
}

fn environment(command: &mut Command, request: &Request) {
    let account = &request.account;
    let Ends { client, server } = request.ends;
    let of_the_machine = text_input::read(&request.machine_environment).unwrap_or_default();
    command
        .env_clear()
        .env("PATH", "/opt/bin:/usr/local/bin:/usr/bin")
        .envs(unit_file::parse_environment_file(&of_the_machine))
        .env("HOME", &account.home)
        .env("USER", &account.name)
        .env("LOGNAME", &account.name)
        .env("SHELL", &account.shell)
        .env("SSH_CLIENT", format!("{} {} {}", client.ip(), client.port(), server.port()))
        .env(
            "SSH_CONNECTION",
            format!("{} {} {} {}", client.ip(), client.port(), server.ip(), server.port()),
        );
    if let Some(socket) = &request.agent {
        command.env("SSH_AUTH_SOCK", socket);
    }
    match &request.instead_of {
        Some(Task::Command(line)) => command.env("SSH_ORIGINAL_COMMAND", std::ffi::OsStr::from_bytes(line)),
        Some(Task::Sftp) => command.env("SSH_ORIGINAL_COMMAND", &request.sftp_server),
        Some(Task::Shell) | None => command,
    };
    for (name, value) in &request.environment {
        command.env(name, value);
    }
}

/// Makes the child run as `account` in a new session, with a controlling terminal if `terminal` is set.
fn take_on(command: &mut Command, account: &Account, terminal: bool) {
    let groups: Vec<libc::gid_t> = account.groups.clone();
    let uid = account.uid;
    let gid = account.gid;
    let check = |result: libc::c_int| if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) };
    let root = nix::unistd::geteuid().is_root();
    let prepare = move || {
        // SAFETY: these are system calls with plain numbers and one slice that lives as long as the closure.
        unsafe {
            check(libc::setsid())?;
            if terminal {
                check(libc::ioctl(0, libc::TIOCSCTTY, 0))?;
                if root {
                    check(libc::fchown(0, uid, gid))?;
                }
            }
            if root {
                check(libc::setgroups(groups.len(), groups.as_ptr()))?;
                check(libc::setgid(gid))?;
                check(libc::setuid(uid))?;
            }
            Ok(())
        }
    };
    // SAFETY: the closure makes system calls only; it takes no lock and allocates nothing.
    unsafe { command.pre_exec(prepare) };
}

impl Child {
    /// Relays data between the program and the ssh channel until both have finished.
    pub(crate) async fn serve(
        mut self,
        channel: Channel<Msg>,
        mut orders: mpsc::Receiver<Control>,
        handle: Handle,
    ) {
        let id = channel.id();
        let pid = self.process.id();
        let (mut incoming, outgoing) = channel.split();
        let stdin = self.process.stdin.take();
        let stdout = self.process.stdout.take();
        let stderr = self.process.stderr.take();
        let terminal = self.terminal.take();
        let resized = terminal.clone();
        let near = terminal.clone();
        let input = async move {
            match near {
                Some(near) => stdin::relay(&mut incoming, Some(near)).await,
                None => stdin::relay(&mut incoming, stdin).await,
            }
        };
        let (end, ended) = watch::channel(false);
        let output = async move {
            if terminal.is_some() {
                return output::relay(terminal, &outgoing, None, ended, TERMINAL_SILENCE).await;
            }
            tokio::join!(
                output::relay(stdout, &outgoing, None, ended.clone(), SILENCE),
                output::relay(stderr, &outgoing, Some(STDERR), ended, SILENCE),
            );
        };
        let control = async {
            while let Some(order) = orders.recv().await {
                obey(order, pid, resized.as_ref());
            }
            std::future::pending::<()>().await;
        };
        tokio::pin!(input, control);
        // The output is dropped as soon as the client is gone, so that the program's further writes fail.
        let mut output = Some(Box::pin(output));
        let mut status = None;
        let mut closed = false;
        // Keep reading the client's input until the end, because unread input would block the whole connection.
        while status.is_none() || output.is_some() {
            tokio::select! {
                result = self.process.wait(), if status.is_none() => {
                    status = Some(result);
                    end.send_replace(true);
                }
                () = async { output.as_mut().expect("checked by the guard").await }, if output.is_some() => {
                    output = None;
                }
                _ = &mut input, if !closed => {
                    closed = true;
                    output = None;
                    if status.is_none() {
                        hang_up(pid);
                    }
                }
                () = &mut control => {}
            }
        }
        if let Some(status) = status {
            finish(&handle, id, status).await;
        }
    }
}

fn obey(order: Control, pid: Option<u32>, terminal: Option<&Terminal>) {
    match order {
        Control::Resize(size) => {
            if let Some(terminal) = terminal {
                terminal.resize(size);
            }
        }
        Control::Signal(signal) => {
            if let (Some(group), Some(signal)) = (group(pid), number(&signal)) {
                let _ = killpg(group, signal);
            }
        }
    }
}

/// Sends SIGHUP to the program after its client has disconnected.
fn hang_up(pid: Option<u32>) {
    if let Some(group) = group(pid) {
        let _ = killpg(group, Signal::SIGHUP);
    }
}

fn group(pid: Option<u32>) -> Option<Pid> {
    pid.and_then(|pid| i32::try_from(pid).ok()).map(Pid::from_raw)
}

fn number(signal: &Sig) -> Option<Signal> {
    match signal {
        Sig::ABRT => Some(Signal::SIGABRT),
        Sig::ALRM => Some(Signal::SIGALRM),
        Sig::FPE => Some(Signal::SIGFPE),
        Sig::HUP => Some(Signal::SIGHUP),
        Sig::ILL => Some(Signal::SIGILL),
        Sig::INT => Some(Signal::SIGINT),
        Sig::KILL => Some(Signal::SIGKILL),
        Sig::PIPE => Some(Signal::SIGPIPE),
        Sig::QUIT => Some(Signal::SIGQUIT),
        Sig::SEGV => Some(Signal::SIGSEGV),
        Sig::TERM => Some(Signal::SIGTERM),
        Sig::USR1 => Some(Signal::SIGUSR1),
        Sig::Custom(name) if name == "USR2" => Some(Signal::SIGUSR2),
        Sig::Custom(_) => None,
    }
}

async fn finish(handle: &Handle, id: ChannelId, status: io::Result<ExitStatus>) {
    let _ = handle.eof(id).await;
    match status {
        Ok(status) => match (status.code(), status.signal()) {
            (Some(code), _) => {
                let _ = handle.exit_status_request(id, u32::try_from(code).unwrap_or(255)).await;
            }
            (None, signal) => {
                let name = signal.and_then(|signal| Signal::try_from(signal).ok());
                let name = name.map_or("KILL", |signal| signal.as_str().trim_start_matches("SIG"));
                let signal = Sig::Custom(name.to_owned());
                let dumped = status.core_dumped();
                let _ = handle.exit_signal_request(id, signal, dumped, String::new(), String::new()).await;
            }
        },
        Err(_) => {
            let _ = handle.exit_status_request(id, 255).await;
        }
    }
    let _ = handle.close(id).await;
}
