//! `rmachine ssh`: runs a shell or a command on a machine, and exits with the remote exit code.

use std::io::IsTerminal;
use std::process::ExitCode;

use clap::Args;
use futures_util::future::join_all;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::{Machine, name_or_default};
use machine_control::ssh::{ssh_failure, target};
use machine_control::tasks::runtime;
use machine_ssh::{Endpoint, Pty, Session, Target};
use machine_types::MachineName;
use machine_workstation::ports;
use nix::sys::termios::{SetArg, Termios, cfmakeraw, tcgetattr, tcsetattr};
use options::Options;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

mod options;

/// Flags of `ssh`: words after the name are ssh's options, and then the command.
#[derive(Debug, Args)]
pub(crate) struct Ssh {
    /// Name of the machine, or USER@NAME [default: default]
    name: Option<String>,
    /// Options for ssh (such as -t, -A, -L, -R), then a command [default: a shell]
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    command: Vec<String>,
}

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

/// Runs a command or a shell on a machine, and returns the remote exit code.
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
    // As with ssh, the words are joined here, and the remote shell splits them again.
    let command = (!command.is_empty()).then(|| command.join(" "));
    let runtime = runtime()?;
    let exit = runtime.block_on(run_session(&target, options, command.as_deref()));
    // A thread may still wait for our stdin; its input is not needed.
    runtime.shutdown_background();
    Ok(ExitCode::from(exit?))
}

async fn run_session(target: &Target, options: &Options, command: Option<&str>) -> Result<u8, Failure> {
    let session = Session::connect(target).await.map_err(|error| ssh_failure(&error))?;
    if options.agent {
        match ports::agent::of_environment() {
            Ok(socket) => session.forward_agent(socket),
            // As with OpenSSH, the command then runs without agent forwarding.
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
            // Like ssh, wait until Ctrl-C or the end of the connection.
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

/// Runs the remote command or shell, and returns its exit code.
async fn run_remote(session: &Session, options: &Options, command: Option<&str>) -> Result<u8, Failure> {
    let stdin = std::io::stdin();
    let wants_terminal = options.terminal.unwrap_or(command.is_none() && stdin.is_terminal());
    let raw = if wants_terminal && stdin.is_terminal() { RawTerminal::enter().ok() } else { None };
    let pty = wants_terminal.then(pty);
    let output = tokio::io::stdout();
    let errors = tokio::io::stderr();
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

/// Returns the columns and rows of our terminal.
fn terminal_size() -> (u32, u32) {
    let size = terminal_size::terminal_size();
    size.map_or((80, 24), |(columns, rows)| (u32::from(columns.0), u32::from(rows.0)))
}

/// A guard that keeps the terminal in raw mode.
pub(crate) struct RawTerminal {
    saved: Termios,
}

impl RawTerminal {
    pub(crate) fn enter() -> nix::Result<Self> {
        let stdin = std::io::stdin();
        let saved = tcgetattr(&stdin)?;
        let mut raw = saved.clone();
        cfmakeraw(&mut raw);
        tcsetattr(&stdin, SetArg::TCSANOW, &raw)?;
        Ok(Self { saved })
    }
}

impl Drop for RawTerminal {
    fn drop(&mut self) {
        // The terminal may be gone; then there is nothing to restore.
        let _ = tcsetattr(std::io::stdin(), SetArg::TCSANOW, &self.saved);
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
