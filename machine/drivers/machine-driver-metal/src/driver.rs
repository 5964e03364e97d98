//! Implements [`Driver`] for one physical computer.

use std::time::Duration;

use install_api::search::MARKER;
use machine_core::driver::{Driver, DriverError, MachineDir, Session, SshEndpoint};
use machine_core::ports::ENGINE_PORT;
use machine_provision::{Claim, check_engine, claim_and_provision, wait_for_login};
use machine_types::State;
use serde_json::Value;

use crate::plan::Plan;
use crate::record::{Computer, store_password};
use crate::setup::Setup;
use crate::{NAME, SSH_PORT, USER, power};

pub(crate) struct MetalDriver {
    computer: Computer,
    /// The installation that `create` requested. It is stored here until it has been checked.
    plan: Option<Plan>,
    /// The installation after it has passed its checks. It is stored here until the installed system is running.
    setup: Option<Setup>,
    claim: Claim,
}

impl MetalDriver {
    pub(crate) fn new(computer: Computer, plan: Option<Plan>) -> Self {
        let claim = if plan.is_some() { Claim::Created } else { Claim::Installed };
        Self { computer, plan, setup: None, claim }
    }
}

impl Driver for MetalDriver {
    fn name(&self) -> &'static str {
        NAME
    }

    fn data(&self) -> Value {
        self.computer.data()
    }

    fn check(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        if let Some(plan) = &self.plan {
            self.setup = Some(plan.check(&mut self.computer, session)?);
            self.plan = None;
        }
        Ok(())
    }

    fn allocate(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        self.check(session)?;
        let Some(setup) = &self.setup else { return Ok(()) };
        if let Some(password) = &setup.options.password {
            store_password(session.place, password)?;
        }
        setup.run(&mut self.computer, session)?;
        self.setup = None;
        Ok(())
    }

    fn create(&mut self, session: &Session<'_>, ignition: &[u8]) -> Result<(), DriverError> {
        self.allocate(session)?;
        let address = self.computer.ssh_address(session.place)?;
        claim_and_provision(&|| wait_for_login(session, address, USER), self.claim, None, ignition, session)?;
        if self.claim == Claim::Created {
            self.computer.login(session.place)?.root(&format!("rm -f {MARKER}"))?;
        }
        Ok(())
    }

    fn start(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        power::start(&self.computer, session)
    }

    fn wait_ready(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        power::wait_until(&mut self.computer, session, |shell| check_engine(shell, session.place))
    }

    fn stop(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        power::stop(&self.computer, session)
    }

    fn kill(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        power::kill(&self.computer, session)
    }

    fn restart(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        power::restart(&mut self.computer, session)
    }

    /// Leaves the computer unchanged. Only `rm --erase` erases it.
    fn remove(&mut self, _session: &Session<'_>) -> Result<(), DriverError> {
        Ok(())
    }

    fn state(&self, machine: &MachineDir, limit: Duration) -> Result<State, DriverError> {
        power::state(&self.computer, machine, limit)
    }

    fn address(&self) -> Option<String> {
        self.computer.address.map(|address| address.to_string())
    }

    fn engine_url(&self) -> Option<String> {
        Some(format!("tcp://{}:{ENGINE_PORT}", self.computer.address?))
    }

    fn ssh(&self) -> Option<SshEndpoint> {
        Some(SshEndpoint { host: self.address()?, port: SSH_PORT, user: USER.to_owned() })
    }

    fn certificate_names(&self) -> Vec<String> {
        self.address().into_iter().chain(["localhost".to_owned()]).collect()
    }

    fn has_own_ssh(&self) -> bool {
        true
    }
}
