//! A `generic` host that is given by name. The name is stored, certified and printed, and is resolved at each use.

use std::net::{IpAddr, Ipv4Addr};
use std::time::{Duration, Instant};

use machine_core::driver::{Driver, DriverError, MachineDir, Session, SshEndpoint};
use machine_types::State;
use serde_json::Value;

use crate::GenericDriver;

/// In place of the address of a driver that is passed to [`at`].
pub(crate) const UNRESOLVED: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
const ADDRESS: &str = "IPAddress";
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(15);

struct NamedHost {
    host: String,
    driver: GenericDriver,
}

/// The driver for the host with this address or name.
pub(crate) fn at(host: &str, driver: GenericDriver) -> Result<Box<dyn Driver>, DriverError> {
    if let Ok(ip_address) = host.trim_matches(['[', ']']).parse() {
        return Ok(Box::new(GenericDriver { ip_address, ..driver }));
    }
    let name = host.strip_suffix('.').unwrap_or(host);
    let is_label = |label: &str| {
        !label.is_empty() && label.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it))
    };
    if !name.split('.').all(is_label) || name.bytes().all(|it| it.is_ascii_digit() || it == b'.') {
        return Err(DriverError::failed(format!("`{host}` is not a valid IP address or host name"))
            .hint("the user and the port have their own flags: `--generic-ssh-user`, `--generic-ssh-port`"));
    }
    Ok(Box::new(NamedHost { host: name.to_owned(), driver }))
}

/// The driver for what `config.json` stores.
pub(crate) fn load(mut data: Value) -> Result<Box<dyn Driver>, DriverError> {
    let stored = data.get_mut(ADDRESS).map(|it| std::mem::replace(it, UNRESOLVED.to_string().into()));
    at(stored.as_ref().and_then(Value::as_str).unwrap_or_default(), GenericDriver::load(data)?)
}

impl NamedHost {
    fn resolve(&self, limit: Duration) -> Result<GenericDriver, DriverError> {
        let failed = || DriverError::check(format!("could not resolve `{}`", self.host));
        let found = hostos_names::lookup(&self.host, Instant::now() + limit);
        let ip_address = *found.map_err(|error| failed().source(error))?.first().ok_or_else(failed)?;
        Ok(GenericDriver { ip_address, ..self.driver.clone() })
    }
}

impl Driver for NamedHost {
    fn name(&self) -> &'static str {
        GenericDriver::NAME
    }

    fn data(&self) -> Value {
        let mut data = self.driver.data();
        data[ADDRESS] = self.host.clone().into();
        data
    }

    fn create(&mut self, session: &Session<'_>, ignition: &[u8]) -> Result<(), DriverError> {
        self.resolve(LOOKUP_TIMEOUT)?.create(session, ignition)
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

    fn kill(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        self.driver.kill(session)
    }

    fn remove(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        self.driver.remove(session)
    }

    fn state(&self, place: &MachineDir, limit: Duration) -> Result<State, DriverError> {
        self.resolve(limit)?.state(place, limit)
    }

    fn address(&self) -> Option<String> {
        Some(self.host.clone())
    }

    fn engine_url(&self) -> Option<String> {
        Some(format!("tcp://{}:{}", self.host, self.driver.engine_port))
    }

    fn ssh(&self) -> Option<SshEndpoint> {
        Some(SshEndpoint { host: self.host.clone(), ..self.driver.ssh()? })
    }

    fn certificate_names(&self) -> Vec<String> {
        vec![self.host.clone(), "localhost".into()]
    }

    fn has_own_ssh(&self) -> bool {
        true
    }
}
