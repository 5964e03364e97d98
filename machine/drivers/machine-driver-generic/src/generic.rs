//! The `generic` driver adopts an existing Linux host over ssh. It checks the host, installs our engine as a systemd
//! unit and secures it. Powering the host on and off is left to its owner.

use std::cell::Cell;
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::path::PathBuf;
use std::thread;
use std::time::{Duration, Instant};

use machine_core::driver::{Driver, DriverError, ErrorKind, MachineDir, Session, SshEndpoint};
use machine_provision::{Claim, Shell, check_engine, check_owner, claim_and_provision, wait_for_login};
use machine_types::State;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::retry;

/// The timeout for connecting to the host's ssh port, the same as in docker-machine.
const DIAL: Duration = Duration::from_secs(15);
/// How long a host may take to come back after a restart.
const RESTART: Duration = Duration::from_secs(300);

/// A host that exists already.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct GenericDriver {
    /// The host's address.
    #[serde(rename = "IPAddress")]
    pub ip_address: IpAddr,
    /// The machine's name in the store.
    pub machine_name: String,
    /// The user to log in as, who must be root or be allowed to run `sudo` without a password.
    #[serde(rename = "SSHUser")]
    pub ssh_user: String,
    /// The host's ssh port.
    #[serde(rename = "SSHPort")]
    pub ssh_port: u16,
    /// Private key, relative to the store.
    #[serde(rename = "SSHKeyPath")]
    pub ssh_key_path: String,
    /// The port of the host's engine.
    pub engine_port: u16,
    /// The local path of the static program that holds our daemons. The path is not stored.
    #[serde(skip)]
    pub program: Option<PathBuf>,
}

impl GenericDriver {
    /// The name of the driver, as given after `-d`.
    pub const NAME: &'static str = "generic";

    /// Loads the driver from its part of `config.json`.
    pub fn load(data: Value) -> Result<Self, DriverError> {
        serde_json::from_value(data)
            .map_err(|error| DriverError::failed("config.json does not describe a host").source(error))
    }

    fn address_of_ssh(&self) -> SocketAddr {
        SocketAddr::new(self.ip_address, self.ssh_port)
    }

    /// Installs the daemons over the ssh session `first`. If the host reboots meanwhile, retries the login until it
    /// succeeds. A rejected login is not final, because `first` has already proved that the key works.
    pub(crate) fn install(
        &self,
        first: Shell,
        claim: Claim,
        session: &Session<'_>,
        ignition: &[u8],
    ) -> Result<(), DriverError> {
        let first = Cell::new(Some(first));
        let again = || wait_for_login(session, self.address_of_ssh(), &self.ssh_user);
        let login = || first.take().map_or_else(again, Ok);
        claim_and_provision(&login, claim, self.program.as_deref(), ignition, session)
    }

    pub(crate) fn first_login(&self, session: &Session<'_>) -> Result<Shell, DriverError> {
        retry::while_sshd_restarts(session.cancel, || self.shell(session.place))
    }

    fn shell(&self, machine: &MachineDir) -> Result<Shell, DriverError> {
        Shell::connect(machine, self.address_of_ssh(), &self.ssh_user)
    }

    fn cannot(&self, verb: &str) -> DriverError {
        DriverError::new(
            ErrorKind::Unsupported,
            format!("the driver `generic` cannot {verb} `{}`: it is a host of its own", self.machine_name),
        )
    }
}

impl Driver for GenericDriver {
    fn name(&self) -> &'static str {
        Self::NAME
    }

    fn data(&self) -> Value {
        serde_json::to_value(self).expect("an address is plain JSON")
    }

    fn check(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        retry::while_sshd_restarts(session.cancel, || {
            TcpStream::connect_timeout(&self.address_of_ssh(), DIAL).map(drop).map_err(|error| {
                DriverError::check(format!("nothing answers at {}", self.address_of_ssh()))
                    .source(error)
                    .hint("check `--generic-ip-address` and `--generic-ssh-port`")
            })
        })
    }

    fn create(&mut self, session: &Session<'_>, ignition: &[u8]) -> Result<(), DriverError> {
        let claim = if self.program.is_some() { Claim::Adopt } else { Claim::Installed };
        self.install(self.first_login(session)?, claim, session, ignition)
    }

    fn start(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        match self.state(session.place, DIAL)? {
            State::Running => Ok(()),
            _ => Err(self.cannot("start")),
        }
    }

    fn wait_ready(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        let deadline = Instant::now() + session.ready_limit;
        loop {
            session.cancel.check()?;
            match self.shell(session.place).and_then(|shell| check_engine(&shell, session.place)) {
                Ok(()) => return Ok(()),
                Err(error) if Instant::now() >= deadline => return Err(error),
                Err(error) => tracing::debug!(%error, "not ready yet"),
            }
            thread::sleep(Duration::from_millis(500));
        }
    }

    fn stop(&mut self, _session: &Session<'_>) -> Result<(), DriverError> {
        self.check_stop()
    }

    fn check_stop(&self) -> Result<(), DriverError> {
        Err(self.cannot("stop"))
    }

    fn kill(&mut self, _session: &Session<'_>) -> Result<(), DriverError> {
        Err(self.cannot("kill"))
    }

    fn restart(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        let boot = |shell: &Shell| shell.run("cat /proc/sys/kernel/random/boot_id");
        let shell = self.shell(session.place)?;
        check_owner(&shell, session.place)?;
        let before = boot(&shell)?;
        // The connection may be gone before the answer comes.
        let _ = shell.root("shutdown -r now");
        let deadline = Instant::now() + RESTART;
        while Instant::now() < deadline {
            session.cancel.check()?;
            thread::sleep(Duration::from_secs(1));
            if self.shell(session.place).and_then(|shell| boot(&shell)).is_ok_and(|now| now != before) {
                return Ok(());
            }
        }
        Err(DriverError::new(
            ErrorKind::TimedOut,
            format!("`{}` did not come back within {} s", self.machine_name, RESTART.as_secs()),
        ))
    }

    fn remove(&mut self, _session: &Session<'_>) -> Result<(), DriverError> {
        // As in docker-machine, the host is left unchanged, and only its record is removed.
        Ok(())
    }

    fn state(&self, _machine: &MachineDir, limit: Duration) -> Result<State, DriverError> {
        match TcpStream::connect_timeout(&self.address_of_ssh(), limit.min(DIAL)) {
            Ok(_) => Ok(State::Running),
            Err(_) => Ok(State::Stopped),
        }
    }

    fn address(&self) -> Option<String> {
        Some(self.ip_address.to_string())
    }

    fn engine_url(&self) -> Option<String> {
        Some(format!("tcp://{}", SocketAddr::new(self.ip_address, self.engine_port)))
    }

    fn ssh(&self) -> Option<SshEndpoint> {
        Some(SshEndpoint {
            host: self.ip_address.to_string(),
            port: self.ssh_port,
            user: self.ssh_user.clone(),
        })
    }

    fn certificate_names(&self) -> Vec<String> {
        vec![self.ip_address.to_string(), "localhost".into()]
    }

    fn has_own_ssh(&self) -> bool {
        true
    }
}
