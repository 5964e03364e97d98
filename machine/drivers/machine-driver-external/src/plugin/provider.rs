//! Implements the provider calls for one server by calling a plugin. Each operation starts a new plugin process.
//!
//! A plugin that exits during `Create` may not have saved the server's id. Without that id, `Remove` reports success
//! but does not delete the server. After such an exit, a successful `Remove` is therefore trusted only if a new plugin
//! process was able to find the server first.

use std::net::IpAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use machine_cloud::{ApiResult, Call, Launch, Power, Provider, Server, System};
use machine_core::driver::{DriverError, MachineDir};
use machine_driver::flags::invalid;
use machine_provision::{read_private_key, replace_login_key};
use machine_types::State;

use super::connection::Connection;
use super::gob::Value;
use super::session::PluginSession;
use super::state::PluginState;
use crate::lookup::Program;

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Plugin {
    pub(super) program: Program,
    /// The argument of `SetConfigFromFlags`, during a create.
    pub(super) flags: Value,
    /// If docker-machine created the machine, the plugin state that is stored in the machine's record.
    pub(super) adopted: Option<PluginState>,
}

impl Plugin {
    /// Starts the plugin and passes it the flags. `Create` must follow in the same process, since plugins keep some
    /// flags in fields that they do not save.
    fn configured<'a>(
        &self,
        call: &Call<'a>,
        machine: &'a MachineDir,
    ) -> Result<PluginSession<'a>, DriverError> {
        let mut session =
            PluginSession::open(self.program, call, machine, PluginState::new(machine.name.as_str()))?;
        session.connection.try_call("SetConfigFromFlags", &self.flags)?.map_err(|text| invalid(&text))?;
        // `PreCreateCheck` may download an image, so it gets the longer timeout.
        session.connection.context.timing.call = call.timing.import();
        session.connection.get("PreCreateCheck")?;
        session.connection.context.timing = call.timing;
        Ok(session)
    }

    fn stored<'a>(
        &self,
        call: &Call<'a>,
        machine: &'a MachineDir,
    ) -> Result<Option<PluginSession<'a>>, DriverError> {
        let state = PluginState::load(machine)?.or_else(|| self.adopted.clone());
        state.map(|state| PluginSession::open(self.program, call, machine, state)).transpose()
    }

    /// Returns whether `Remove` would delete everything that `Create` created. After an interrupted `Create`, this is
    /// true if the plugin can find its server by a saved id or by the machine's name.
    fn knows_its_server(&self, call: &Call<'_>, machine: &MachineDir) -> Result<bool, DriverError> {
        let Some(state) = PluginState::load(machine)?.filter(|state| state.is_uncertain) else {
            return Ok(true);
        };
        let mut session = PluginSession::open(self.program, call, machine, state)?;
        let is_found = server_state(&mut session.connection).is_ok_and(|state| state != State::Error);
        session.set_uncertain(!is_found)?;
        Ok(is_found)
    }

    fn possible_leak(&self, MachineDir { name, .. }: &MachineDir) -> DriverError {
        DriverError::failed(format!(
            "the driver `{}` ended before it reported a server: one named `{name}` may exist and be billed",
            self.program.name
        ))
        .hint("look for it at the provider and delete it there")
    }

    fn change(&self, call: &Call<'_>, machine: &MachineDir, method: &str) -> ApiResult<()> {
        Ok(self.stored(call, machine)?.map_or(Ok(()), |mut session| session.change(method))?)
    }
}

impl Provider for Plugin {
    fn system(&self) -> System {
        System::Linux
    }

    fn check(&self, call: &Call<'_>, machine: &MachineDir) -> ApiResult<()> {
        Ok(self.configured(call, machine).map(drop)?)
    }

    fn create(&self, call: &Call<'_>, &Launch { machine, .. }: &Launch<'_>) -> ApiResult<()> {
        match PluginState::load(machine)? {
            Some(state) if state.is_created => return Ok(()),
            // `Create` is not idempotent, so first remove whatever an interrupted call created.
            Some(_) => self.remove(call, machine)?,
            None => {}
        }
        let mut session = self.configured(call, machine)?;
        session.create()?;
        let key = match session.connection.get("GetSSHKeyPath")?.text() {
            // An empty path means that the keys in ssh-agent are used.
            "" => Vec::new(),
            path => read_private_key(Path::new(path))?,
        };
        replace_login_key(machine, &key)?;
        session.state.is_created = true;
        Ok(session.state.save(machine)?)
    }

    fn server(&self, call: &Call<'_>, machine: &MachineDir) -> ApiResult<Option<Server>> {
        let Some(mut session) = self.stored(call, machine)? else { return Ok(None) };
        let state = server_state(&mut session.connection)?;
        let mut server = Server { id: machine.name.to_string(), state, ..Server::default() };
        if state == State::Running {
            add_endpoints(&mut session.connection, &mut server)?;
            let private =
                if server.address.is_some() { session.state.config.get("PrivateIPAddress") } else { None };
            server.private_address = private.and_then(|address| address.as_str()?.parse().ok());
            // Commands that only read the state have no observer. They hold no lock, and must not write.
            if call.observer.is_some() {
                session.save_state()?;
            }
        }
        Ok(Some(server))
    }

    fn power(&self, call: &Call<'_>, machine: &MachineDir, _server: &Server, power: Power) -> ApiResult<()> {
        let method = match power {
            Power::On => "Start",
            Power::Shutdown => "Stop",
            Power::Off => "Kill",
        };
        self.change(call, machine, method)
    }

    fn reboot(&self, call: &Call<'_>, machine: &MachineDir) -> ApiResult<bool> {
        self.change(call, machine, "Restart").map(|()| true)
    }

    fn remove(&self, call: &Call<'_>, machine: &MachineDir) -> ApiResult<()> {
        let is_complete = self.knows_its_server(call, machine)?;
        // Call `Remove` even if the plugin lacks the server's id, because it still removes keys and similar resources.
        let removed = self.change(call, machine, "Remove");
        if !is_complete {
            let causes = removed.err().map(|error| DriverError::from(error).message);
            return Err(self.possible_leak(machine).evidence(causes.into_iter().collect()).into());
        }
        removed?;
        Ok(PluginState::delete(machine)?)
    }
}

fn server_state(connection: &mut Connection<'_>) -> Result<State, DriverError> {
    Ok(match connection.get("GetState")?.number() {
        1 => State::Running,
        2 => State::Paused,
        3 => State::Saved,
        4 => State::Stopped,
        5 => State::Stopping,
        6 => State::Starting,
        8 => State::Timeout,
        _ => State::Error,
    })
}

/// Queries the plugin for addresses and ports, and stores them in `server`. The plugin's errors are ignored, because
/// these queries fail until the server has an address.
fn add_endpoints(connection: &mut Connection<'_>, server: &mut Server) -> Result<(), DriverError> {
    let mut get =
        |method| connection.try_call(method, &Value::empty()).map(|reply| reply.unwrap_or(Value::Nil));
    let url = url::Url::parse(get("GetURL")?.text()).ok();
    server.address = match url.as_ref().and_then(|url| resolve(url.host_str()?)) {
        Some(address) => Some(address),
        None => resolve(get("GetIP")?.text()),
    };
    server.engine_port = url.and_then(|url| url.port()).unwrap_or(server.engine_port);
    server.ssh_address = resolve(get("GetSSHHostname")?.text());
    server.ssh_port = get("GetSSHPort")?.number().try_into().unwrap_or(server.ssh_port);
    server.ssh_user = get("GetSSHUsername")?.text().to_owned();
    Ok(())
}

fn resolve(host: &str) -> Option<IpAddr> {
    let host = Some(host.trim_matches(['[', ']'])).filter(|host| !host.is_empty())?;
    hostos_names::lookup(host, Instant::now() + LOOKUP_TIMEOUT).ok()?.into_iter().min_by_key(IpAddr::is_ipv6)
}
