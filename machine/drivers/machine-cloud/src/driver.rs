//! The life cycle of a machine on any [`Provider`].

use std::cell::RefCell;
use std::net::{IpAddr, TcpStream};
use std::path::PathBuf;
use std::time::Duration;

use machine_core::driver::{Cancel, Driver, DriverError, ErrorKind, MachineDir, Session, SshEndpoint};
use machine_core::firewall::Rules;
use machine_core::ports::CLUSTER_PORTS;
use machine_driver::{Arch, CreateRequest};
use machine_provision::{
    Shell, check_engine, generate_login_key, host_arch, hostbox_for, provision_host, wait_for_login,
};
use machine_store::Store;
use machine_types::{MachineName, State};
use serde_json::Value;

use crate::credentials::{self, Secrets};
use crate::firewall::ClusterFirewall;
use crate::record::ServerRecord;
use crate::{
    ApiResult, Call, ClusterNetwork, Launch, Owner, Power, Provider, Server, System, Timing, account,
    cleanup, created,
};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// A machine that is a server at a provider.
pub struct ServerDriver {
    name: &'static str,
    provider: Box<dyn Provider>,
    /// The stored record. Reading the machine's state updates the addresses in it.
    record: RefCell<ServerRecord>,
    /// A copy of the record's server id, which can be borrowed without the `RefCell`.
    server_id: Option<String>,
    /// Whether this process began the create, and so has the credentials of the machine's account.
    is_creator: bool,
    timing: Timing,
    /// The secrets to store before the first resource is created.
    secrets: Secrets,
    /// The local path of the program that contains our daemons. This program is installed on the server. With `None`,
    /// the server keeps its current daemons.
    hostbox: Option<PathBuf>,
    /// Whether this create replaces the server's Linux with our image, which has all programs.
    gets_our_image: bool,
    /// The value of `--arch`.
    requested_arch: Option<Arch>,
}

impl ServerDriver {
    /// Creates the driver of a new machine. `settings` go into `config.json`; see [`crate::stored_settings`].
    pub fn new(
        name: &'static str,
        provider: impl Provider + 'static,
        request: &CreateRequest<'_>,
        settings: Value,
        secrets: Secrets,
    ) -> Self {
        let driver =
            Self::with_record(name, Box::new(provider), ServerRecord::new(request.machine, settings));
        let hostbox = request.workstation.hostbox();
        let requested_arch = request.workstation.requested_arch();
        Self {
            secrets,
            hostbox,
            gets_our_image: request.workstation.wants_hostos(),
            requested_arch,
            ..driver
        }
    }

    /// Loads the driver of a stored machine.
    pub fn load(
        name: &'static str,
        provider: impl Provider + 'static,
        data: Value,
    ) -> Result<Self, DriverError> {
        Ok(Self::with_record(name, Box::new(provider), ServerRecord::load(data)?))
    }

    fn with_record(name: &'static str, provider: Box<dyn Provider>, record: ServerRecord) -> Self {
        Self {
            name,
            provider,
            server_id: record.provider_id.clone(),
            record: record.into(),
            is_creator: false,
            timing: Timing::DEFAULT,
            secrets: Secrets::new(),
            hostbox: None,
            gets_our_image: false,
            requested_arch: None,
        }
    }

    /// Sets the driver's timeouts.
    #[must_use]
    pub fn with_timing(self, timing: Timing) -> Self {
        Self { timing, ..self }
    }

    /// Sets the server's architecture. A resumed create needs this, because it skips the checks that normally determine
    /// the architecture.
    pub(crate) fn with_arch(mut self, arch: Arch) -> Self {
        self.record.get_mut().set_arch(arch);
        self
    }

    /// Returns the provider's id of the server, which is known once the server has run.
    #[must_use]
    pub fn server_id(&self) -> Option<&str> {
        self.server_id.as_deref()
    }

    fn check_provider(&self, call: &Call<'_>, machine: &MachineDir) -> ApiResult<()> {
        if let Some((name, arch)) = self.provider.server_type(call)? {
            if let Some(wanted) = self.requested_arch.filter(|wanted| *wanted != arch) {
                return Err(DriverError::check(format!("servers of type `{name}` are {arch}, not {wanted}"))
                    .hint(format!("choose a type for {wanted}, or leave out `--arch`: the type decides"))
                    .into());
            }
            self.record.borrow_mut().set_arch(arch);
        }
        self.provider.check(call, machine)
    }

    fn launch(&mut self, session: &Session<'_>, ignition: Option<&str>) -> Result<(), DriverError> {
        if self.record.borrow().has_server() {
            return Ok(());
        }
        let call = Call::of(session, self.timing);
        let machine = session.place;
        if self.is_creator || !cleanup::may_have_server(machine) {
            self.is_creator = true;
            account::record(&call, machine, self.provider.as_ref())?;
        } else {
            // Check the account. If an interrupted create resumed in another account, it would create a second server
            // and lose track of the first.
            account::verify(&call, machine, self.provider.as_ref())?;
        }
        created::record(machine)?;
        credentials::save(machine, &self.secrets)?;
        let public_key = &generate_login_key(machine)?;
        call.step("creating the server");
        self.provider.create(&call, &Launch { machine, owner: Owner::of(machine)?, public_key, ignition })?;
        call.wait_for("the new server to be listed", || self.provider.server(&call, machine))?;
        if let Some((key, location)) = self.provider.chosen_location(&call, machine)? {
            self.record.get_mut().set_setting(key, location);
        }
        self.start(session)?;
        call.step(format!("the server runs at {}", self.record.borrow().address));
        Ok(())
    }

    fn server(&self, call: &Call<'_>, machine: &MachineDir) -> ApiResult<Server> {
        self.provider.server(call, machine)?.ok_or_else(|| {
            let name = &machine.name;
            let account =
                account::recorded(machine).map_or("its account".into(), |id| format!("account {id}"));
            DriverError::failed(format!("the provider has no server of machine `{name}`"))
                .hint(format!(
                    "check that the credentials are those of {account}, or run `rmachine rm {name}`"
                ))
                .into()
        })
    }

    /// Requests a change of power state. Reads the state before each attempt, because an attempt whose response was
    /// lost may have worked.
    fn request(&self, call: &Call<'_>, machine: &MachineDir, power: Power) -> ApiResult<()> {
        call.retry(|| {
            let server = self.server(call, machine)?;
            match (power, server.state) {
                (Power::On, State::Running | State::Starting)
                | (Power::Shutdown, State::Stopped | State::Stopping)
                | (Power::Off, State::Stopped) => Ok(()),
                _ => self.provider.power(call, machine, &server, power),
            }
        })
    }

    fn stopped(&self, call: &Call<'_>, machine: &MachineDir) -> ApiResult<Option<()>> {
        Ok((self.server(call, machine)?.state == State::Stopped).then_some(()))
    }

    fn login(&self, session: &Session<'_>) -> Result<Shell, DriverError> {
        let address =
            self.record.borrow().ssh().ok_or_else(|| DriverError::failed("the server has no address"))?;
        wait_for_login(session, address, &self.record.borrow().ssh_user)
    }

    fn run(&self, machine: &MachineDir, command: &str) -> Option<String> {
        let record = self.record.borrow();
        Shell::connect(machine, record.ssh()?, &record.ssh_user).ok()?.run(command).ok()
    }

    /// Returns this workstation's address as the server sees it.
    fn workstation_address(&self, machine: &MachineDir) -> Option<IpAddr> {
        self.state(machine, self.timing.call).ok().filter(|state| *state == State::Running)?;
        let connection = self.run(machine, "echo $SSH_CONNECTION")?;
        // Take the last line, because login scripts may print output before it.
        Some(connection.lines().last()?.split(' ').next()?.parse::<IpAddr>().ok()?.to_canonical())
    }

    /// Whether the provider manages a firewall for this machine alone, instead of one for its cluster.
    fn has_own_firewall(&self) -> bool {
        self.provider.manages_firewall() && self.cluster_network().is_none()
    }

    fn firewall<'a>(&'a self, session: &Session<'a>) -> Result<ClusterFirewall<'a>, DriverError> {
        let missing = || DriverError::unsupported(self.name, "firewall for this machine's cluster");
        let (network, provider) = self.provider.cluster_network().ok_or_else(missing)?;
        Ok(ClusterFirewall {
            call: Call::of(session, self.timing),
            machine: session.place,
            network,
            provider,
        })
    }

    fn boot_id(&self, machine: &MachineDir) -> Option<String> {
        self.run(machine, "cat /proc/sys/kernel/random/boot_id").filter(|id| !id.is_empty())
    }

    fn probe_engine(&self, shell: &Shell, machine: &MachineDir) -> Result<(), DriverError> {
        match self.provider.system() {
            System::Linux => check_engine(shell, machine)?,
            System::Hostos => drop(shell.run("systemctl is-active docker.service")?),
        }
        let address =
            self.record.borrow().engine().ok_or_else(|| DriverError::failed("the server has no address"))?;
        TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).map(drop).map_err(|error| {
            DriverError::new(ErrorKind::TimedOut, format!("the engine is not reachable at {address}"))
                .source(error)
                .hint("allow that port in the provider's firewall")
        })
    }
}

impl Driver for ServerDriver {
    fn name(&self) -> &'static str {
        self.name
    }

    fn data(&self) -> Value {
        serde_json::to_value(&self.record).expect("a record is plain JSON")
    }

    fn check(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        // A mistyped endpoint should not take minutes to report.
        let call = Call::of(session, Timing { call: self.timing.call / 3, ..self.timing });
        self.check_provider(&call, session.place).map_err(|error| match DriverError::from(error) {
            error if error.kind == ErrorKind::Cancelled => error,
            error => DriverError { kind: ErrorKind::Check, ..error },
        })?;
        if self.has_own_ssh() && !self.gets_our_image {
            hostbox_for(self.hostbox.as_deref(), self.arch())?;
        }
        Ok(())
    }

    fn allocate(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        if self.has_own_ssh() { self.launch(session, None) } else { Ok(()) }
    }

    fn create(&mut self, session: &Session<'_>, ignition: &[u8]) -> Result<(), DriverError> {
        if self.provider.system() == System::Hostos {
            return self.launch(session, Some(&String::from_utf8_lossy(ignition)));
        }
        self.launch(session, None)?;
        let login = || {
            let shell = self.login(session)?;
            // Detect the architecture on the server, because an external driver does not report it.
            if (self.hostbox.is_some() || self.gets_our_image)
                && let Some(arch) = host_arch(&shell, self.requested_arch)?
            {
                self.record.borrow_mut().set_arch(arch);
            }
            Ok(shell)
        };
        provision_host(&login, self.hostbox.as_deref(), ignition, session)
    }

    fn start(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        let call = Call::of(session, self.timing);
        let machine = session.place;
        let mut requested = false;
        let mut server = call.wait_for("the server, which does not run or has no address", || {
            let server = self.server(&call, machine)?;
            if !requested && matches!(server.state, State::Stopped | State::Paused | State::Saved) {
                self.request(&call, machine, Power::On)?;
                requested = true;
            }
            Ok((server.state == State::Running && server.address.is_some()).then_some(server))
        })?;
        if !self.has_own_ssh() {
            server.ssh_user = self.login_user().to_owned();
        }
        self.server_id = Some(server.id.clone());
        self.record.get_mut().update(server);
        Ok(())
    }

    fn wait_ready(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        let mut last = Ok(());
        Call::of(session, self.timing).poll(session.ready_limit, || {
            last = self.probe_engine(&self.login(session)?, session.place);
            Ok(last.is_ok().then_some(()))
        })?;
        last
    }

    fn stop(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        let call = Call::of(session, self.timing);
        let limit = self.timing.shutdown();
        self.request(&call, session.place, Power::Shutdown)?;
        if call.poll(limit, || self.stopped(&call, session.place))?.is_some() {
            return Ok(());
        }
        call.warn(format!("the server did not shut down within {} s and is powered off", limit.as_secs()));
        self.kill(session)
    }

    fn kill(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        let call = Call::of(session, self.timing);
        self.request(&call, session.place, Power::Off)?;
        Ok(call.wait_for("the server to power off", || self.stopped(&call, session.place))?)
    }

    fn restart(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        let call = Call::of(session, self.timing);
        let before = self.boot_id(session.place);
        if !self.provider.reboot(&call, session.place)? {
            self.stop(session)?;
        }
        self.start(session)?;
        // A reboot is only queued, and the old engine still answers for a while.
        let went_down = || Ok((before.is_none() || self.boot_id(session.place) != before).then_some(()));
        if call.poll(self.timing.shutdown(), went_down)?.is_none() {
            call.warn("the server has not rebooted yet");
        }
        Ok(())
    }

    fn check_removal(&self, session: &Session<'_>) -> Result<(), DriverError> {
        if !self.is_creator && (self.record.borrow().has_server() || cleanup::may_have_server(session.place))
        {
            account::verify(&Call::of(session, self.timing), session.place, self.provider.as_ref())?;
        }
        Ok(())
    }

    fn remove(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        self.check_removal(session)?;
        let call = Call::of(session, self.timing);
        let machine = session.place;
        account::record_remover(machine, self.provider.as_ref());
        self.provider.remove(&call, machine)?;
        if let Some(id) = &self.server_id
            && call
                .poll(self.timing.settle, || Ok((!self.provider.has_server(&call, id)?).then_some(())))?
                .is_none()
        {
            return Err(DriverError::failed(format!(
                "the server {id} still exists: it has lost rmachine's tags"
            ))
            .hint("delete it at the provider, then run this command again"));
        }
        // A server that never ran may still appear, and `gc` must then recognise it.
        if let (Some(_), Ok(store)) = (self.server_id.take(), Store::at(&machine.store)) {
            created::forget(&store, machine.id);
        }
        self.record.get_mut().provider_id = None;
        Ok(())
    }

    fn state(&self, machine: &MachineDir, limit: Duration) -> Result<State, DriverError> {
        // Raise very short timeouts, which are meant for local machines. A provider needs time for a round trip and a
        // retry.
        let limit = limit.max(self.timing.request / 6);
        let timing = Timing { request: self.timing.request.min(limit), call: limit, ..self.timing };
        let call = Call { cancel: &Cancel::default(), observer: None, timing };
        if self.record.borrow().has_server() {
            let server = self.server(&call, machine)?;
            if server.state == State::Running {
                self.record.borrow_mut().follow(&server);
            }
            return Ok(server.state);
        }
        Ok(self.provider.server(&call, machine)?.map_or(State::Stopped, |server| server.state))
    }

    fn address(&self) -> Option<String> {
        Some(self.record.borrow().address.clone()).filter(|address| !address.is_empty())
    }

    fn private_address(&self) -> Option<String> {
        Some(self.record.borrow().private_address.clone()).filter(|address| !address.is_empty())
    }

    fn open_cluster_ports(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        Ok(self.provider.open_ports(&Call::of(session, self.timing), session.place, &CLUSTER_PORTS)?)
    }

    fn manages_firewall(&self) -> bool {
        self.provider.manages_firewall() || self.cluster_network().is_some()
    }

    fn cluster_network(&self) -> Option<&MachineName> {
        self.provider.cluster_network().map(|(network, _)| network.cluster())
    }

    fn can_add_cluster_firewall(&self) -> bool {
        self.provider.can_add_cluster_firewall()
    }

    fn add_cluster_firewall(
        &mut self,
        session: &Session<'_>,
        cluster: &MachineName,
        members: &[IpAddr],
        open: &Rules,
    ) -> Result<(), DriverError> {
        let call = Call::of(session, self.timing);
        // This fails before anything is created if the credentials are those of another account.
        self.server(&call, session.place)?;
        let workstation = self.workstation_address(session.place);
        let network = ClusterNetwork::of(self.name, cluster);
        let (_, _lock) = network.enter(&call, session.place)?;
        self.provider.prepare_cluster_firewall(&call, session.place, &network)?;
        let firewall = self.firewall(session)?;
        // The present rules are not read, because that would warn that the firewall does not protect this server.
        firewall.admit(members, workstation, &Rules::new())?;
        firewall.change(open, &Rules::new())?;
        self.provider.apply_cluster_firewall(&call, session.place)?;
        self.record.get_mut().set_setting("ClusterNetwork", serde_json::json!(network));
        Ok(())
    }

    fn firewall_rules(&self, session: &Session<'_>) -> Result<Rules, DriverError> {
        if self.has_own_firewall() {
            return Ok(self.provider.firewall_rules(&Call::of(session, self.timing), session.place)?);
        }
        let mut firewall = self.firewall(session)?;
        // A status should not wait for minutes.
        firewall.call.timing.call = self.timing.request;
        Ok(firewall.rules()?)
    }

    fn change_firewall(&self, session: &Session<'_>, add: &Rules, remove: &Rules) -> Result<(), DriverError> {
        if self.has_own_firewall() {
            let call = Call::of(session, self.timing);
            return Ok(self.provider.change_firewall(&call, session.place, add, remove)?);
        }
        Ok(self.firewall(session)?.change(add, remove)?)
    }

    fn set_cluster_peers(&self, session: &Session<'_>, members: &[IpAddr]) -> Result<(), DriverError> {
        let needs_workstation = self.manages_firewall() && !members.is_empty();
        let workstation = needs_workstation.then(|| self.workstation_address(session.place)).flatten();
        if self.cluster_network().is_some() {
            return Ok(self.firewall(session)?.set_peers(members, workstation)?);
        }
        let call = Call::of(session, self.timing);
        Ok(self.provider.set_cluster_peers(&call, session.place, members, workstation)?)
    }

    fn engine_url(&self) -> Option<String> {
        self.record.borrow().engine().map(|address| format!("tcp://{address}"))
    }

    fn ssh(&self) -> Option<SshEndpoint> {
        let address = self.record.borrow().ssh()?;
        let user = self.record.borrow().ssh_user.clone();
        Some(SshEndpoint { host: address.ip().to_string(), port: address.port(), user })
    }

    fn login_user(&self) -> &str {
        self.provider.login_user()
    }

    fn certificate_names(&self) -> Vec<String> {
        [Some("localhost".to_owned()), self.address(), self.private_address()].into_iter().flatten().collect()
    }

    fn has_own_ssh(&self) -> bool {
        self.provider.system() == System::Linux
    }
}
