//! The key to log in with, and the first login on a host that is still booting.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use machine_core::driver::{DriverError, MachineDir, Session};
use machine_core::files::{LOGIN_KEY, LOGIN_PUBLIC_KEY};
use machine_ssh::KeyPair;
use machine_store::write_atomic;

use crate::Shell;

const DOCKER_MACHINE_KEY: &str = "id_rsa";
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Whether docker-machine created this machine, which therefore runs Docker's engine.
pub(crate) fn is_from_docker_machine(machine: &MachineDir) -> bool {
    !machine.dir.join(LOGIN_KEY).exists() && machine.dir.join(DOCKER_MACHINE_KEY).exists()
}

pub(crate) fn login_key(machine: &MachineDir) -> PathBuf {
    machine.dir.join(if is_from_docker_machine(machine) { DOCKER_MACHINE_KEY } else { LOGIN_KEY })
}

/// Generates the machine's login key unless it has one, and returns the `authorized_keys` line.
pub fn generate_login_key(machine: &MachineDir) -> Result<String, DriverError> {
    let public = machine.dir.join(LOGIN_PUBLIC_KEY);
    if let Ok(line) = std::fs::read_to_string(&public) {
        return Ok(line.trim().to_owned());
    }
    let failed = || DriverError::failed("could not create an ssh key");
    let pair =
        KeyPair::generate(&format!("rmachine {}", machine.name)).map_err(|error| failed().source(error))?;
    let line = pair.public.trim();
    write_atomic(&machine.dir.join(LOGIN_KEY), pair.private.as_bytes(), 0o600)
        .and_then(|()| write_atomic(&public, format!("{line}\n").as_bytes(), 0o644))
        .map_err(|error| failed().source(error))?;
    Ok(line.to_owned())
}

/// Logs in as soon as the host allows it. A cloud image accepts connections before it has the user's key.
pub fn wait_for_login(session: &Session<'_>, address: SocketAddr, user: &str) -> Result<Shell, DriverError> {
    let start = Instant::now();
    loop {
        session.cancel.check()?;
        match Shell::connect(session.place, address, user) {
            Err(_) if start.elapsed() < session.ready_limit => std::thread::sleep(RETRY_DELAY),
            result => return result,
        }
    }
}
