//! Manages a machine's login key, and waits for the first login to a host that is still booting.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use machine_core::driver::{DriverError, MachineDir, Session};
use machine_core::files::{LOGIN_KEY, LOGIN_PUBLIC_KEY};
use machine_ssh::{KeyPair, LoginKey};
use machine_store::write_atomic;

use crate::Shell;

const DOCKER_MACHINE_KEY: &str = "id_rsa";
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Returns whether docker-machine created this machine, which therefore runs Docker's engine.
pub fn is_from_docker_machine(machine: &MachineDir) -> bool {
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
    let private = machine.dir.join(LOGIN_KEY);
    let line = match std::fs::read_to_string(&private).map(|text| LoginKey::parse(&text)) {
        Ok(Ok(LoginKey::Open(key))) => key.public_key().to_string(),
        Ok(Ok(LoginKey::Locked(Some(key)))) => key.to_string(),
        // The public key cannot be derived. The provider either has it already, or rejects the empty string.
        Ok(_) => return Ok(String::new()),
        Err(_) => {
            let pair = KeyPair::generate(&format!("rmachine {}", machine.name))
                .map_err(|error| failed().source(error))?;
            replace_login_key(machine, pair.private.as_bytes())?;
            pair.public.trim().to_owned()
        }
    };
    write_atomic(&public, format!("{line}\n").as_bytes(), 0o644).map_err(|error| failed().source(error))?;
    Ok(line)
}

/// Replaces the machine's login key with this private key.
pub fn replace_login_key(machine: &MachineDir, key: &[u8]) -> Result<(), DriverError> {
    // The old public key file may not exist.
    let _ = std::fs::remove_file(machine.dir.join(LOGIN_PUBLIC_KEY));
    write_atomic(&machine.dir.join(LOGIN_KEY), key, 0o600)
        .map_err(|error| DriverError::failed("could not store the ssh key").source(error))
}

/// Reads and validates a private key file.
pub fn read_private_key(path: &Path) -> Result<Vec<u8>, DriverError> {
    let unusable = || DriverError::check(format!("{} is not a usable private key", path.display()));
    let text = text_input::read(path).map_err(|error| unusable().source(error))?;
    match LoginKey::parse(&text).map_err(|error| unusable().source(error))? {
        LoginKey::Agent => Err(unusable().source("it is empty")),
        _ => Ok(text.into_bytes()),
    }
}

/// Logs in as soon as the host allows it. Retries are needed because a cloud image accepts connections before it has
/// the user's key.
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
