//! The ssh tunnel: an `ssh` process whose standard streams lead to a fleetd.

use std::ffi::OsString;
use std::io::{self, IsTerminal as _, Read as _};
use std::pin::Pin;
use std::process::Stdio;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

use crate::cli::Global;
use crate::client::Transport;
use crate::error::CliError;

/// Tunnels a transport through the ssh host `tunnel`. A Unix socket is then opened on the ssh host, and a TCP
/// connection is made from the ssh host.
pub(crate) fn through_ssh(
    global: &Global,
    tunnel: &str,
    transport: Transport,
) -> Result<Transport, CliError> {
    let mut words = ssh_options(global);
    let (host, port) = match tunnel.rsplit_once(':') {
        Some((host, port)) if port.parse::<u16>().is_ok() && !host.ends_with(':') => (host, port),
        _ => (tunnel, "22"),
    };
    words.extend(["-p".into(), port.into()]);
    let user = format!("{}@{}", global.ssh_username, host.trim_matches(['[', ']']));
    let tls = match transport {
        Transport::Unix(path) => {
            words.extend([user, "fleetctl".into(), "fd-forward".into(), path]);
            None
        }
        Transport::Plain { host, port } => {
            words.extend(["-W".into(), format!("{host}:{port}"), user]);
            None
        }
        Transport::Tls { host, port, config } => {
            words.extend(["-W".into(), format!("{host}:{port}"), user]);
            Some((host, config))
        }
        Transport::Ssh { .. } => {
            return Err(CliError::Usage("one tunnel does not go through another".into()));
        }
    };
    Ok(Transport::Ssh { words, tls })
}

/// Options for every call of `ssh`.
pub(crate) fn ssh_options(global: &Global) -> Vec<String> {
    let mut words = vec!["-o".to_owned(), format!("ConnectTimeout={}", global.ssh_timeout.ceil().max(1.0))];
    // As in the original fleetctl, an unknown host causes a prompt in interactive use, and is refused in a script.
    let checking = if global.strict_host_key_checking { "ask" } else { "no" };
    words.extend(["-o".to_owned(), format!("StrictHostKeyChecking={checking}")]);
    let known = global.known_hosts_file.as_deref().unwrap_or("~/.fleetctl/known_hosts ~/.ssh/known_hosts");
    words.extend(["-o".to_owned(), format!("UserKnownHostsFile={known}")]);
    words
}

/// The environment variable that is set when `ssh` runs fleetctl as its askpass program. Its value is the path from
/// which to read the answer.
const ANSWERS: &str = "FLEETCTL_ANSWERS";

/// Returns the environment that makes `ssh` use fleetctl as its askpass program. This lets a script answer a prompt
/// through fleetctl's standard input, whereas `ssh` would normally read the answer from the terminal.
pub(crate) fn askpass_environment() -> Vec<(&'static str, OsString)> {
    let Some(program) = std::env::current_exe().ok().filter(|it| it.ends_with("fleetctl")) else {
        return Vec::new();
    };
    if std::io::stdin().is_terminal() {
        return Vec::new();
    }
    let answers = format!("/proc/{}/fd/0", std::process::id());
    vec![("SSH_ASKPASS", program.into()), ("SSH_ASKPASS_REQUIRE", "force".into()), (ANSWERS, answers.into())]
}

/// Answers a prompt of `ssh`, if this process runs as its askpass program. Only the question whether to trust a host is
/// answered.
pub(crate) fn answer(args: &[OsString]) -> Option<u8> {
    let answers = std::env::var_os(ANSWERS)?;
    let question = args.get(1)?.to_string_lossy();
    if !question.contains("(yes/no") {
        return Some(1);
    }
    eprint!("{question}");
    let mut line = Vec::new();
    #[expect(clippy::unbuffered_bytes, reason = "what comes after the line is not for us")]
    let bytes = std::fs::File::open(answers).ok()?.bytes();
    line.extend(bytes.map_while(Result::ok).take_while(|byte| *byte != b'\n'));
    say!("{}", String::from_utf8_lossy(&line));
    Some(0)
}

/// The standard streams of an `ssh` process, which ends when this is dropped.
pub(crate) struct SshStream {
    _child: Child,
    input: ChildStdin,
    output: ChildStdout,
}

impl SshStream {
    pub(crate) fn open(words: &[String]) -> io::Result<Self> {
        let mut child = Command::new("ssh")
            .args(words)
            .envs(askpass_environment())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .map_err(|error| io::Error::new(error.kind(), format!("could not start ssh: {error}")))?;
        let missing = || io::Error::other("ssh has no standard streams");
        let input = child.stdin.take().ok_or_else(missing)?;
        let output = child.stdout.take().ok_or_else(missing)?;
        Ok(Self { _child: child, input, output })
    }
}

impl AsyncRead for SshStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.output).poll_read(cx, buf)
    }
}

impl AsyncWrite for SshStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.input).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.input).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.input).poll_shutdown(cx)
    }
}
