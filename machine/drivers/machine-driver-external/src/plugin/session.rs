//! A plugin process with the state of one machine loaded into it.

use std::time::{Duration, Instant};

use machine_cloud::Call;
use machine_core::driver::{DriverError, MachineDir};

use super::connection::{Connection, Reply};
use super::gob::Value;
use super::state::PluginState;
use crate::lookup::Program;
use crate::process::change_timeout;

const SNAPSHOT_INTERVAL: Duration = Duration::from_millis(200);
/// How long to wait after Ctrl-C for the id of a resource that was just requested.
const CANCEL_GRACE: Duration = Duration::from_secs(5);

pub(super) struct PluginSession<'a> {
    pub(super) connection: Connection<'a>,
    pub(super) state: PluginState,
    machine: &'a MachineDir,
}

impl<'a> PluginSession<'a> {
    pub(super) fn open(
        program: Program,
        call: &Call<'a>,
        machine: &'a MachineDir,
        state: PluginState,
    ) -> Result<Self, DriverError> {
        let mut connection = Connection::open(program, call)?;
        connection.call("SetConfigRaw", &Value::Bytes(state.config_in(&machine.store)))?;
        Ok(Self { connection, state, machine })
    }

    /// Calls `Create`, and records whether the saved state includes every resource that the call created.
    pub(super) fn create(&mut self) -> Result<(), DriverError> {
        let limit = change_timeout()?;
        self.save_state()?;
        self.set_uncertain(true)?;
        let reply = self.call_with_snapshots("Create", limit)?;
        self.set_uncertain(false)?;
        reply.map(drop).map_err(|text| self.connection.rejection("Create", &text))
    }

    pub(super) fn set_uncertain(&mut self, is_uncertain: bool) -> Result<(), DriverError> {
        self.state.is_uncertain = is_uncertain;
        self.state.save(self.machine)
    }

    /// Makes a call that changes the machine. The plugin's state is saved before, during and after it, so that `Remove`
    /// knows what was created even if the plugin hangs or crashes, or rmachine is killed.
    pub(super) fn change(&mut self, method: &str) -> Result<(), DriverError> {
        let limit = change_timeout()?;
        self.save_state()?;
        self.call_with_snapshots(method, limit)?
            .map(drop)
            .map_err(|text| self.connection.rejection(method, &text))
    }

    fn call_with_snapshots(&mut self, method: &str, limit: Duration) -> Result<Reply, DriverError> {
        let sequence = self.connection.begin(method, &Value::empty());
        let start = Instant::now();
        let mut reply = None;
        let mut cancelled = None;
        // The pending `GetConfigRaw`, and whether it was sent after the reply.
        let mut snapshot = None;
        let mut last_snapshot = start;
        while start.elapsed() < limit {
            reply = reply.or_else(|| self.connection.take(sequence));
            if snapshot.is_none() && (reply.is_some() || last_snapshot.elapsed() >= SNAPSHOT_INTERVAL) {
                snapshot = Some((self.connection.begin("GetConfigRaw", &Value::empty()), reply.is_some()));
            }
            self.connection.receive(method)?;
            if let Some((sequence, is_final)) = snapshot
                && let Some(config) = self.connection.take(sequence)
            {
                self.store(config)?;
                snapshot = None;
                last_snapshot = Instant::now();
                if let Some(reply) = reply.take_if(|_| is_final) {
                    return Ok(reply);
                }
            }
            if self.connection.context.cancel.is_cancelled()
                && cancelled.get_or_insert_with(Instant::now).elapsed() >= CANCEL_GRACE
            {
                return Err(DriverError::cancelled());
            }
        }
        Err(self.connection.process.timed_out(method, limit))
    }

    pub(super) fn save_state(&mut self) -> Result<(), DriverError> {
        let config = self.connection.try_call("GetConfigRaw", &Value::empty())?;
        self.store(config)
    }

    fn store(&mut self, reply: Reply) -> Result<(), DriverError> {
        let config = match reply.map_err(|text| self.connection.rejection("GetConfigRaw", &text))? {
            Value::Bytes(text) => serde_json::from_slice(&text).ok(),
            _ => None,
        };
        let config =
            config.ok_or_else(|| self.connection.process.error("has a state that is not a JSON object"))?;
        if self.state.config != config {
            self.state.config = config;
            self.state.save(self.machine)?;
        }
        Ok(())
    }
}
