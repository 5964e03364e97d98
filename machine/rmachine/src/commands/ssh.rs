//! `rmachine ssh`: a shell or a command on a machine. Its exit code is ours.

use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use futures_util::future::join_all;
use machine_core::driver::SshEndpoint;
use machine_ssh::{Endpoint, HostKey, Pty, Session, SshError, Target};
use machine_types::{MachineName, State};
use nix::sys::termios::{SetArg, Termios, cfmakeraw, tcgetattr, tcsetattr};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

use crate::commands::pause::paused;
use crate::context::Context;
use crate::engine::socket_address;
use crate::failure::Failure;
use crate::machine::{Machine, name_or_default};

mod options;

use options::Options;

/// Flags of `ssh`: words after the name are ssh's options, and then the command.
#[derive(Debug, Args)]
pub(crate) struct Ssh {
    /// Name of the machine, or USER@NAME [default: default]
    name: Option<String>,
    /// Options of ssh such as -t, -A, -L or -R, then the command; without one,
    /// a shell
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    command: Vec<String>,
}

const CONNECT: Duration = Duration::from_secs(20);

pub(crate) fn run(context: &Context, args: &Ssh) -> Result<ExitCode, Failure> {
    let (user, name) = match args.name.as_deref().map(|name| name.split_once('@').unwrap_or(("", name))) {
        Some((user, name)) => (user, Some(name)),
        None => ("", None),
    };
    let name = name_or_default(context, name.map(str::to_owned).as_ref())?;
    let (mut options, command) = options::parse(&args.command)?;
    if !user.is_empty() {
        options.user = Some(user.to_owned());
    }
    connect(context, &name, &options, command)
}

/// Runs a command on a machine, or a shell; its exit code is ours.
pub(crate) fn log_in(
    context: &Context,
    name: &MachineName,
    command: Vec<String>,
) -> Result<ExitCode, Failure> {
    connect(context, name, &Options::default(), &command)
}

fn connect(
    context: &Context,
    name: &MachineName,
    options: &Options,
    command: &[String],
) -> Result<ExitCode, Failure> {
    let mut target = target(&Machine::load(context, name)?)?;
    if let Some(user) = &options.user {
        user.clone_into(&mut target.user);
    }
    // As ssh does: the words are joined, the remote shell takes them apart.
    let command = (!command.is_empty()).then(|| command.join(" "));
    let runtime = runtime()?;
    let exit = runtime.block_on(run_session(&target, options, command.as_deref()));
    // A thread may still wait for our stdin; its input is not needed.
    runtime.shutdown_background();
    Ok(ExitCode::from(exit?))
}

/// Where and how to log in to a machine that runs.
pub(crate) fn target(machine: &Machine) -> Result<Target, Failure> {
    let name = &machine.record.name;
    match machine.state(Duration::from_secs(5))? {
        State::Stopped => {
            return Err(Failure::compat(format!(
                "Error: Cannot run SSH command: Host \"{name}\" is not running"
            ))
            .hint(format!("start it with `rmachine start {name}`")));
        }
        State::Paused => return Err(paused(name)),
        State::Error if machine.waits_for_space() => return Err(crate::diagnosis::no_space(machine)),
        _ => {}
    }
    let endpoint = endpoint(machine)?;
    let dir = &machine.place.dir;
    let text = |path: &Path| {
        let bytes = machine_store::read(path)?;
        Ok::<_, Failure>(String::from_utf8_lossy(&bytes).into_owned())
    };
    let (foreign, known_hosts) = (foreign_key(machine)?, dir.join("known_hosts"));
    let mut target = Target {
        address: socket_address(&endpoint.host, endpoint.port)?,
        user: endpoint.user,
        private_key: text(&key_path(machine)?)?,
        host_key: None,
        limit: CONNECT,
    };
    if foreign.is_some() && !machine_store::is_there(&known_hosts)? {
        pin(name, &target, &known_hosts)?;
    }
    let host_key = HostKey::from_known_hosts(&text(&known_hosts)?)
        .map_err(|error| Failure::because(format!("{} is unusable", known_hosts.display()), &error))?;
    target.host_key = Some(host_key);
    Ok(target)
}

/// Where a machine's ssh server is, or was when it last ran.
pub(crate) fn endpoint(machine: &Machine) -> Result<SshEndpoint, Failure> {
    let name = &machine.record.name;
    let unknown = || Failure::new(format!("machine `{name}` has no ssh server that rmachine knows of"));
    machine.driver.ssh().ok_or_else(unknown)
}

/// The file of the key to log in with.
pub(crate) fn key_path(machine: &Machine) -> Result<PathBuf, Failure> {
    Ok(foreign_key(machine)?.unwrap_or_else(|| machine.place.dir.join("id_ed25519")))
}

/// docker-machine believes any host key. So does the first connection here, and later ones insist on the same.
fn pin(name: &MachineName, target: &Target, known_hosts: &Path) -> Result<(), Failure> {
    let runtime = runtime()?;
    let seen = runtime.block_on(async {
        let session = Session::connect(target).await.map_err(|error| ssh_failure(&error))?;
        let seen = session.host_key();
        session.close().await;
        Ok::<_, Failure>(seen)
    });
    runtime.shutdown_background();
    let key = seen?.ok_or_else(|| Failure::new(format!("machine `{name}` showed no ssh host key")))?;
    let line = key
        .to_known_hosts(&[name.to_string(), "*".into()])
        .map_err(|error| Failure::because("could not pin the ssh host key", &error))?;
    Ok(machine_store::write_atomic(known_hosts, line.as_bytes(), 0o600)?)
}

/// The key of a machine that docker-machine made.
fn foreign_key(machine: &Machine) -> Result<Option<PathBuf>, Failure> {
    if machine_store::is_there(&machine.place.dir.join("id_ed25519"))? {
        return Ok(None);
    }
    let kept = machine.record.driver["SSHKeyPath"].as_str().filter(|path| path.ends_with("id_rsa"));
    Ok(kept.map(|path| machine.place.store.join(path)))
}

/// Runs a command on a machine as root; anything but 0 is a failure with what it said.
pub(crate) fn run_as_root(machine: &Machine, command: &str) -> Result<(), Failure> {
    output_as_root(machine, command, CONNECT).map(drop)
}

/// The same within `limit`, and answers what the command printed.
pub(crate) fn output_as_root(machine: &Machine, command: &str, limit: Duration) -> Result<String, Failure> {
    let mut target = target(machine)?;
    target.limit = limit.min(CONNECT);
    let runtime = runtime()?;
    let outcome = runtime.block_on(async {
        let session = Session::connect_as_root(&target).await.map_err(|error| ssh_failure(&error))?;
        tokio::time::timeout(limit, session.output(command))
            .await
            .map_err(|_| Failure::new(format!("`{command}` did not end within {} s", limit.as_secs())))?
            .map_err(|error| ssh_failure(&error))
    });
    runtime.shutdown_background();
    let (exit, printed, stderr) = outcome?;
    if exit.code() == 0 {
        return Ok(String::from_utf8_lossy(&printed).into_owned());
    }
    Err(Failure::new(format!("`{command}` failed: {}", String::from_utf8_lossy(&stderr).trim())))
}

pub(crate) fn runtime() -> Result<tokio::runtime::Runtime, Failure> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::because("could not start", &error))
}

pub(crate) fn ssh_failure(error: &SshError) -> Failure {
    let hint = match error {
        SshError::Connect { .. } | SshError::TimedOut { .. } => {
            "see how it is doing with `rmachine logs NAME`"
        }
        SshError::HostKey(_) => "another program may have taken its port: see `rmachine inspect NAME`",
        _ => "",
    };
    // 255, as ssh itself: everything else is the remote command's.
    Failure::because("ssh failed", error).hint(hint).code(255)
}

async fn run_session(target: &Target, options: &Options, command: Option<&str>) -> Result<u8, Failure> {
    let session = Session::connect(target).await.map_err(|error| ssh_failure(&error))?;
    if options.agent {
        match crate::ports::agent::of_environment() {
            Ok(socket) => session.forward_agent(socket),
            // As with OpenSSH, the command runs without it.
            Err(failure) => eprintln!("warning: {}", failure.message),
        }
    }
    for (remote, local) in &options.remote_tunnels {
        let opened = session.listen(remote, local.clone()).await.map_err(|error| {
            Failure::because(format!("the machine does not listen on {remote}"), &error)
                .hint("it may be in use there; a port below 1024 needs `-l root`")
                .code(255)
        })?;
        if let (Endpoint::Port(_, port), true) = (&opened, opened != *remote) {
            eprintln!("Allocated port {port} for remote forward to {local}");
        }
    }
    let mut tunnels = Vec::new();
    for tunnel in &options.tunnels {
        let listener = TcpListener::bind(tunnel.listen).await.map_err(|error| {
            let (address, port) = tunnel.listen;
            Failure::because(format!("port {port} of {address} cannot be opened here"), &error)
                .hint("choose another port, or see who has it with `ss -ltnp`")
        })?;
        tunnels.push(session.tunnel(listener, &tunnel.host, tunnel.port));
    }
    let carry = join_all(tunnels);
    let exit = async {
        if options.no_command {
            // Until Ctrl-C or the end of the connection, as ssh.
            session.closed().await;
            return Err(Failure::new("the connection to the machine is lost").code(255));
        }
        run_remote(&session, options, command).await
    };
    tokio::select! {
        exit = exit => {
            let exit = exit?;
            session.close().await;
            Ok(exit)
        }
        _ = carry, if !options.tunnels.is_empty() => {
            Err(Failure::new("the connection to the machine is lost").code(255))
        }
    }
}

/// The command or the shell itself.
async fn run_remote(session: &Session, options: &Options, command: Option<&str>) -> Result<u8, Failure> {
    let stdin = std::io::stdin();
    let wants_terminal = options.terminal.unwrap_or(command.is_none() && stdin.is_terminal());
    let raw = if wants_terminal && stdin.is_terminal() { RawTerminal::enter().ok() } else { None };
    let pty = wants_terminal.then(pty);
    let (output, errors) = (tokio::io::stdout(), tokio::io::stderr());
    let exit = if options.no_input {
        session.run(command, pty, tokio::io::empty(), output, errors).await
    } else {
        session.run(command, pty, tokio::io::stdin(), output, errors).await
    };
    drop(raw);
    Ok(exit.map_err(|error| ssh_failure(&error))?.code())
}

fn pty() -> Pty {
    let (sender, resized) = mpsc::channel(4);
    tokio::spawn(async move {
        let Ok(mut changes) = signal(SignalKind::window_change()) else { return };
        while changes.recv().await.is_some() {
            // The session may be over.
            if sender.send(terminal_size()).await.is_err() {
                return;
            }
        }
    });
    let term = std::env::var("TERM").unwrap_or_else(|_| "xterm".into());
    Pty { term, size: terminal_size(), resized }
}

/// Columns and rows of our terminal.
fn terminal_size() -> (u32, u32) {
    let size = terminal_size::terminal_size();
    size.map_or((80, 24), |(columns, rows)| (u32::from(columns.0), u32::from(rows.0)))
}

/// The terminal passes every key on while this lives.
pub(crate) struct RawTerminal(Termios);

impl RawTerminal {
    pub(crate) fn enter() -> nix::Result<Self> {
        let stdin = std::io::stdin();
        let saved = tcgetattr(&stdin)?;
        let mut raw = saved.clone();
        cfmakeraw(&mut raw);
        tcsetattr(&stdin, SetArg::TCSANOW, &raw)?;
        Ok(Self(saved))
    }
}

impl Drop for RawTerminal {
    fn drop(&mut self) {
        // The terminal may be gone; then there is nothing to restore.
        let _ = tcsetattr(std::io::stdin(), SetArg::TCSANOW, &self.0);
    }
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory, FromArgMatches};

    use crate::cli::Cli;
    use crate::commands::Command;

    fn words(line: &str) -> (Option<String>, Vec<String>) {
        let matches = Cli::command().try_get_matches_from(line.split(' ')).expect("it parses");
        match Cli::from_arg_matches(&matches).expect("it parses").command {
            Command::Ssh(ssh) => (ssh.name, ssh.command),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn everything_after_the_name_is_the_command() {
        let command = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>();
        assert_eq!(words("rmachine ssh"), (None, vec![]));
        assert_eq!(words("rmachine ssh m1 -- ls -la /").1, command(&["ls", "-la", "/"]));
        assert_eq!(words("rmachine ssh m1 ls -la / -h").1, command(&["ls", "-la", "/", "-h"]));
        assert_eq!(words("rmachine ssh m1 sh -c -- x").1, command(&["sh", "-c", "--", "x"]));
    }
}
