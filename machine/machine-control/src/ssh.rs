//! Opens rmachine's own ssh sessions to a machine, using the machine's address and keys, and runs commands as root.

use std::path::{Path, PathBuf};
use std::time::Duration;

use machine_core::driver::{DriverError, SshEndpoint};
use machine_provision::Shell;
use machine_ssh::{HostKey, Session, SshError, Target};
use machine_types::{MachineName, State};
use scaled_timeout::scaled;

use crate::diagnosis;
use crate::engine::socket_address;
use crate::failure::Failure;
use crate::joined::{self, Membership};
use crate::machine::{Machine, paused};
use crate::tasks::runtime;

const CONNECT: Duration = Duration::from_secs(20);

/// Returns where and how to log in to a machine that runs.
pub fn target(machine: &Machine) -> Result<Target, Failure> {
    target_through(machine, Membership::of(&machine.record))
}

/// Gives this workstation ssh access again to a machine that it created, whose keys a colleague's rotation has
/// replaced. The cluster's certificates vouch for both sides.
pub fn regain_access(machine: &Machine, member: Membership) -> Result<(), Failure> {
    // A key that the user has given to `create` may have come without its public half.
    machine_provision::generate_login_key(&machine.place)?;
    target_through(machine, Some(member)).map(drop)
}

fn target_through(machine: &Machine, member: Option<Membership>) -> Result<Target, Failure> {
    let name = &machine.record.name;
    match machine.state(Duration::from_secs(5))? {
        State::Stopped => {
            return Err(Failure::compat(format!(
                "Error: Cannot run SSH command: Host \"{name}\" is not running"
            ))
            .hint(diagnosis::how_to_start(machine)));
        }
        State::Paused => return Err(paused(name)),
        State::Error if machine.waits_for_space() => return Err(diagnosis::no_space(machine)),
        _ => {}
    }
    let endpoint = endpoint(machine)?;
    let dir = &machine.place.dir;
    let text = |path: &Path| {
        let bytes = machine_store::read(path)?;
        Ok::<_, Failure>(String::from_utf8_lossy(&bytes).into_owned())
    };
    let is_users_key = joined::login::use_personal_key(machine)?;
    let foreign = foreign_key(machine)?;
    let known_hosts = dir.join("known_hosts");
    let mut target = Target {
        address: socket_address(&endpoint.host, endpoint.port)?,
        user: endpoint.user,
        private_key: text(&key_path(machine)?)?,
        host_key: None,
        limit: scaled(CONNECT),
    };
    if let Some(member) = member {
        joined::login::prepare(machine, member, &target, &known_hosts, is_users_key)?;
    } else if foreign.is_some() && !machine_store::is_there(&known_hosts)? {
        pin(name, &target, &known_hosts)?;
    }
    let host_key = HostKey::from_known_hosts(&text(&known_hosts)?)
        .map_err(|error| Failure::because(format!("{} is unusable", known_hosts.display()), &error))?;
    target.host_key = Some(host_key);
    Ok(target)
}

/// Returns the endpoint of a machine's ssh server. For a stopped machine, this is the endpoint of its last run.
pub fn endpoint(machine: &Machine) -> Result<SshEndpoint, Failure> {
    let name = &machine.record.name;
    let unknown = || Failure::new(format!("machine `{name}` has no ssh server that rmachine knows of"));
    machine.driver.ssh().ok_or_else(unknown)
}

/// Returns the file of the key to log in with.
pub fn key_path(machine: &Machine) -> Result<PathBuf, Failure> {
    Ok(foreign_key(machine)?.unwrap_or_else(|| machine.place.dir.join("id_ed25519")))
}

/// Returns the login key's file for use by another program. If this workstation has logged in to the machine's cluster,
/// the user's key is first copied into that file.
pub fn current_key_path(machine: &Machine) -> Result<PathBuf, Failure> {
    joined::login::use_personal_key(machine)?;
    key_path(machine)
}

/// Connects to the machine and pins the host key that it presents, so that later connections require that key.
/// docker-machine, in contrast, always accepts any host key.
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

/// Returns the path of the machine's login key if docker-machine created the machine.
fn foreign_key(machine: &Machine) -> Result<Option<PathBuf>, Failure> {
    if machine_store::is_there(&machine.place.dir.join("id_ed25519"))? {
        return Ok(None);
    }
    let kept = machine.record.driver["SSHKeyPath"].as_str().filter(|path| path.ends_with("id_rsa"));
    Ok(kept.map(|path| machine.place.store.join(path)))
}

/// Runs a command on a machine as root. A nonzero exit code is a failure that includes the command's stderr.
pub fn run_as_root(machine: &Machine, command: &str) -> Result<(), Failure> {
    output_as_root(machine, command, CONNECT).map(drop)
}

/// Runs a command on a machine as root within `limit`, and returns what the command printed.
pub fn output_as_root(machine: &Machine, command: &str, limit: Duration) -> Result<String, Failure> {
    let mut target = target(machine)?;
    let limit = scaled(limit);
    target.limit = limit.min(target.limit);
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
    let stderr = String::from_utf8_lossy(&stderr).trim().to_owned();
    let error = CommandError { command: command.to_owned(), stderr };
    Err(Failure::new(error.to_string()).with_source(error))
}

/// The [source](Failure::source) of a failure when a command on a machine did not exit with code 0.
#[derive(Debug, thiserror::Error)]
#[error("`{command}` failed: {stderr}")]
#[non_exhaustive]
pub struct CommandError {
    pub command: String,
    pub stderr: String,
}

pub fn ssh_failure(error: &SshError) -> Failure {
    let hint = match error {
        SshError::Connect { .. } | SshError::TimedOut { .. } => {
            "see how it is doing with `rmachine logs NAME`"
        }
        SshError::HostKey(_) => "another program may have taken its port: see `rmachine inspect NAME`",
        _ => "",
    };
    // Exit with 255, as ssh does. All other exit codes belong to the remote command.
    Failure::because("ssh failed", error).hint(hint).code(255)
}

/// Opens a session that can run commands as root.
///
/// If the machine came with its own ssh server, the session uses the login user and `sudo`. In that case, the call
/// fails if another machine has taken over the host. On all other machines, the session logs in as root, or as the
/// login user if root is denied.
pub fn shell(machine: &Machine) -> Result<Shell, Failure> {
    let target = target(machine)?;
    let connect = |user| Shell::connect(&machine.place, target.address, user);
    let is_denied = |error: &DriverError| {
        matches!(
            std::error::Error::source(error).and_then(|source| source.downcast_ref()),
            Some(SshError::Denied { .. })
        )
    };
    if machine.driver.has_own_ssh() {
        let shell = connect(&target.user)?;
        if machine.can_be_provisioned() {
            machine_provision::check_owner(&shell, &machine.place)?;
        }
        return Ok(shell);
    }
    match connect("root") {
        Err(error) if is_denied(&error) => Ok(connect(&target.user)?),
        result => Ok(result?),
    }
}
