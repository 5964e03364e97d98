//! Wraps the `generic` driver to store the host's architecture, and to accept a host name in place of an IP address.
//! The name is stored, printed and put into the certificate, and is resolved at each use.

use std::net::{IpAddr, Ipv4Addr};
use std::time::{Duration, Instant};

use machine_core::driver::{Driver, DriverError, MachineDir, Session, SshEndpoint};
use machine_driver::Arch;
use machine_provision::Claim;
use machine_types::State;
use serde_json::Value;

use crate::GenericDriver;

/// The placeholder IP address to put in a `GenericDriver` before passing that driver to [`at`].
pub(crate) const UNRESOLVED: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
const ADDRESS: &str = "IPAddress";
const ARCH: &str = "Arch";
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(15);

struct Host {
    name: Option<String>,
    /// The host's architecture. Until the first login, this is the value of `--arch`.
    arch: Option<Arch>,
    claim: Claim,
    driver: GenericDriver,
}

/// The driver for the host with this address or name.
pub(crate) fn at(
    host: &str,
    arch: Option<Arch>,
    claim: Claim,
    driver: GenericDriver,
) -> Result<Box<dyn Driver>, DriverError> {
    if let Ok(ip_address) = host.trim_matches(['[', ']']).parse() {
        return Ok(Box::new(Host {
            name: None,
            arch,
            claim,
            driver: GenericDriver { ip_address, ..driver },
        }));
    }
    let name = host.strip_suffix('.').unwrap_or(host);
    let is_label = |label: &str| {
        !label.is_empty() && label.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it))
    };
    if !name.split('.').all(is_label) || name.bytes().all(|it| it.is_ascii_digit() || it == b'.') {
        return Err(DriverError::failed(format!("`{host}` is not a valid IP address or host name"))
            .hint("the user and the port have their own flags: `--generic-ssh-user`, `--generic-ssh-port`"));
    }
    Ok(Box::new(Host { name: Some(name.to_owned()), arch, claim, driver }))
}

/// Loads the driver from its part of `config.json`.
pub(crate) fn load(mut data: Value) -> Result<Box<dyn Driver>, DriverError> {
    let stored = data.get_mut(ADDRESS).map(|it| std::mem::replace(it, UNRESOLVED.to_string().into()));
    let arch = data[ARCH].as_str().and_then(Arch::from_name);
    at(
        stored.as_ref().and_then(Value::as_str).unwrap_or_default(),
        arch,
        Claim::Installed,
        GenericDriver::load(data)?,
    )
}

impl Host {
    fn resolve(&self, limit: Duration) -> Result<GenericDriver, DriverError> {
        let Some(name) = &self.name else { return Ok(self.driver.clone()) };
        let failed = || DriverError::check(format!("could not resolve `{name}`"));
        let found = hostos_names::lookup(name, Instant::now() + limit);
        let ip_address = *found.map_err(|error| failed().source(error))?.first().ok_or_else(failed)?;
        Ok(GenericDriver { ip_address, ..self.driver.clone() })
    }
}

impl Driver for Host {
    fn name(&self) -> &'static str {
        GenericDriver::NAME
    }

    fn data(&self) -> Value {
        let mut data = self.driver.data();
        data[ADDRESS] = self.address().into();
        if let Some(arch) = self.arch.filter(|arch| !arch.is_amd64()) {
            data[ARCH] = arch.name().into();
        }
        data
    }

    fn create(&mut self, session: &Session<'_>, ignition: &[u8]) -> Result<(), DriverError> {
        let driver = self.resolve(LOOKUP_TIMEOUT)?;
        let shell = driver.first_login(session)?;
        if self.claim != Claim::Installed {
            self.arch = machine_provision::host_arch(&shell, self.arch)?;
        }
        driver.install(shell, self.claim, session, ignition)
    }

    fn check(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        self.resolve(LOOKUP_TIMEOUT)?.check(session)
    }

    fn start(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        self.resolve(LOOKUP_TIMEOUT)?.start(session)
    }

    fn wait_ready(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        self.resolve(LOOKUP_TIMEOUT)?.wait_ready(session)
    }

    fn restart(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        self.resolve(LOOKUP_TIMEOUT)?.restart(session)
    }

    fn stop(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        self.driver.stop(session)
    }

    fn check_stop(&self) -> Result<(), DriverError> {
        self.driver.check_stop()
    }

    fn kill(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        self.driver.kill(session)
    }

    fn remove(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        self.driver.remove(session)
    }

    fn state(&self, machine: &MachineDir, limit: Duration) -> Result<State, DriverError> {
        self.resolve(limit)?.state(machine, limit)
    }

    fn address(&self) -> Option<String> {
        self.name.clone().or_else(|| self.driver.address())
    }

    fn engine_url(&self) -> Option<String> {
        let named = self.name.as_ref().map(|name| format!("tcp://{name}:{}", self.driver.engine_port));
        named.or_else(|| self.driver.engine_url())
    }

    fn ssh(&self) -> Option<SshEndpoint> {
        Some(SshEndpoint { host: self.address()?, ..self.driver.ssh()? })
    }

    fn certificate_names(&self) -> Vec<String> {
        self.address().into_iter().chain(["localhost".into()]).collect()
    }

    fn has_own_ssh(&self) -> bool {
        true
    }
}
