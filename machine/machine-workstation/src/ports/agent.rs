//! Makes the user's ssh agent available to containers at `/run/host-services/ssh-auth.sock`, on machines where the user
//! has enabled it.
//!
//! The machine itself listens on that socket, so the socket exists before containers start and outlives our ssh
//! session. The machine relays each connection to a second socket, which the companion forwards to the agent.

use std::ffi::OsString;
use std::io::ErrorKind;
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use hostos_api::ssh_agent::{DIRECTORY, SOCKET, UNIT, UPSTREAM};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_control::ssh::{run_as_root, ssh_failure};
use machine_ssh::{Endpoint, Session, Target};
use machine_types::State;
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};

use super::{Request, call_companion};

/// The file in a machine's directory that holds the path of the agent's socket. Its presence records the user's consent
/// for this one machine, so it is not copied into clones and exports.
const FILE: &str = "ssh-agent";
const LIMIT: Duration = Duration::from_secs(30);
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_secs(60);

/// Returns the ssh agent's socket from this process's environment.
pub fn of_environment() -> Result<PathBuf, Failure> {
    let hint = "start one with `eval $(ssh-agent)`, and add a key with `ssh-add`";
    let path = std::env::var_os("SSH_AUTH_SOCK").filter(|path| !path.is_empty());
    let path =
        path.ok_or_else(|| Failure::new("there is no ssh agent: SSH_AUTH_SOCK is not set").hint(hint))?;
    let path = std::path::absolute(&path).unwrap_or_else(|_| path.into());
    if !path.metadata().is_ok_and(|it| it.file_type().is_socket()) {
        let message =
            format!("there is no ssh agent: SSH_AUTH_SOCK is {}, which is not a socket", path.display());
        return Err(Failure::new(message).hint(hint));
    }
    Ok(path)
}

/// Fails unless `--ssh-agent` can work with this driver and in this environment.
pub fn check(kind: &dyn machine_driver::DriverKind) -> Result<(), Failure> {
    if kind.hypervisor().is_none() {
        return Err(Failure::new("`--ssh-agent` is only for machines on this workstation")
            .hint("forward the agent for one session with `rmachine ssh NAME -A`"));
    }
    of_environment().map(drop)
}

/// Records that the user allows the machine in `dir` to use the ssh agent, by saving the agent's socket path from this
/// process's environment.
pub fn allow(dir: &Path) -> Result<(), Failure> {
    Ok(machine_store::write_atomic(&dir.join(FILE), of_environment()?.as_os_str().as_bytes(), 0o600)?)
}

/// Returns whether the user has enabled the agent for a machine that is about to start. If so, also records the agent's
/// current socket, whose path may have changed with a new login.
pub(crate) fn renew(dir: &Path) -> bool {
    let is_allowed = recorded(dir).is_some();
    if is_allowed {
        // If this environment has no agent, as when a machine starts at login, the recorded socket is kept.
        allow(dir)
            .unwrap_or_else(|failure| tracing::debug!(error = failure.message, "ssh agent not renewed"));
    }
    is_allowed
}

/// Returns the socket path of the ssh agent that the containers of the machine in `dir` may use, or `None` if the user
/// has not allowed it.
pub fn recorded(dir: &Path) -> Option<PathBuf> {
    std::fs::read(dir.join(FILE)).ok().map(|path| OsString::from_vec(path).into())
}

/// Applies `set --ssh-agent[=false]`, which takes effect at once. Call [`check`] first.
pub fn set(context: &Context, machine: &Machine, is_wanted: bool) -> Result<(), Failure> {
    let name = &machine.record.name;
    let dir = &machine.place.dir;
    let runs = machine.state(LIMIT)? == State::Running;
    if is_wanted {
        if runs {
            run_as_root(machine, &start_command()).map_err(|failure| {
                failure.hint(format!("its image may be too old: `rmachine upgrade {name}`"))
            })?;
        }
        allow(dir)?;
        call_companion(context, machine, Request::Known)?;
        eprintln!("containers on {name} can use your ssh agent at {SOCKET}");
        return Ok(());
    }
    let path = dir.join(FILE);
    match std::fs::remove_file(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        Err(error) => return Err(Failure::because(format!("could not remove {}", path.display()), &error)),
        Ok(()) => {
            // The companion ends the access, whatever the machine does.
            call_companion(context, machine, Request::Known)?;
            let stop = format!("systemctl stop {UNIT}.socket {UNIT}.service; rm -rf {DIRECTORY}");
            if runs {
                run_as_root(machine, &stop)?;
            }
        }
    }
    eprintln!("containers on {name} cannot use your ssh agent");
    Ok(())
}

/// Returns the command that starts the agent socket on the machine. If `docker run -v` ran while the socket was
/// missing, it has left a directory at the socket's path. The command removes that directory first.
fn start_command() -> String {
    format!(
        "if [ -d {SOCKET} ]; then rmdir {SOCKET} $(dirname {SOCKET}); fi; \
         mkdir -p -m 700 {DIRECTORY} && systemctl start {UNIT}.socket && test -S {SOCKET}"
    )
}

/// Forwards the agent while the user allows it, until the machine stops. `checks` signals that the consent file may
/// have changed.
pub(super) async fn serve(target: Target, mut boots: watch::Receiver<usize>, mut checks: mpsc::Receiver<()>) {
    loop {
        let agent = recorded(Path::new("."));
        let changed = async { while checks.recv().await.is_some() && recorded(Path::new(".")) == agent {} };
        tokio::select! {
            () = forward(&target, agent.as_deref()) => {}
            () = changed => {}
            // Reconnect after a reboot, which kills the ssh session without any error.
            boot = boots.changed() => if boot.is_err() {
                return;
            },
        }
    }
}

/// Forwards the agent to the machine. Never returns.
async fn forward(target: &Target, agent: Option<&Path>) {
    let Some(agent) = agent else { return std::future::pending().await };
    let mut pause = FIRST_PAUSE;
    loop {
        let late = |_| Err(Failure::new(format!("the machine did not answer within {} s", LIMIT.as_secs())));
        match timeout(LIMIT, connect(target, agent)).await.unwrap_or_else(late) {
            Ok(session) => {
                session.closed().await;
                pause = FIRST_PAUSE;
            }
            Err(failure) if pause == FIRST_PAUSE => {
                eprintln!("the ssh agent is not forwarded: {}", failure.message)
            }
            Err(_) => {}
        }
        sleep(pause).await;
        pause = (pause * 2).min(MAX_PAUSE);
    }
}

async fn connect(target: &Target, agent: &Path) -> Result<Session, Failure> {
    let failed = |error| ssh_failure(&error);
    let session = Session::connect_as_root(target).await.map_err(failed)?;
    let prepare =
        format!("{} && chown ${{SUDO_USER:-root}} {DIRECTORY} && rm -f {UPSTREAM}", start_command());
    let (exit, _, errors) = session.output(&prepare).await.map_err(failed)?;
    if exit.code() != 0 {
        return Err(Failure::new(String::from_utf8_lossy(&errors).trim()));
    }
    session
        .listen(&Endpoint::Socket(UPSTREAM.into()), Endpoint::Socket(agent.into()))
        .await
        .map_err(failed)?;
    Ok(session)
}
