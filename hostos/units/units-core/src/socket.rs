//! The state machine of a socket unit. The unit listens for clients. It either starts its service when the first client
//! arrives, or starts a separate instance for each client.

use std::path::PathBuf;

use unit_file::UnitName;
use units_api::JobMode;

use crate::config::general::Relation;
use crate::config::triggers::{Listen, SocketConfig};
use crate::host::{Effect, Host};
use crate::ids::UnitId;
use crate::states::{ActiveState, JobKind, JobResult, StartError};
use crate::unit::Detail;
use crate::units::Units;

/// The maximum number of failed service instances that stay listed, across all sockets with `Accept=yes`. The limit is
/// needed because any client can make an instance fail.
const FAILED_INSTANCES_KEPT: usize = 32;

#[derive(Debug)]
pub(crate) struct SocketUnit {
    pub(crate) config: SocketConfig,
    accepted: u64,
}

impl SocketUnit {
    pub(crate) fn new(config: SocketConfig) -> Self {
        Self { config, accepted: 0 }
    }
}

impl<H: Host> Units<H> {
    fn socket(&self, id: UnitId) -> &SocketUnit {
        match &self.unit(id).detail {
            Detail::Socket(socket) => socket,
            _ => unreachable!("only called for sockets"),
        }
    }

    fn socket_mut(&mut self, id: UnitId) -> &mut SocketUnit {
        match &mut self.unit_mut(id).detail {
            Detail::Socket(socket) => socket,
            _ => unreachable!("only called for sockets"),
        }
    }

    pub(crate) fn socket_start(&mut self, id: UnitId) -> Result<(), StartError> {
        self.new_invocation(id);
        let config = self.socket(id).config.clone();
        if let Err(message) = self.host.open_sockets(id, &self.units[id.index()].name, &config) {
            self.log_unit(id, 3, &message);
            self.set_state(id, ActiveState::Failed, "failed");
            return Err(StartError::Ends(JobResult::Failed));
        }
        self.host.perform(Effect::WatchSockets(id));
        self.set_state(id, ActiveState::Active, "listening");
        Ok(())
    }

    pub(crate) fn socket_stop(&mut self, id: UnitId) {
        let config = self.socket(id).config.clone();
        let files =
            config.listen.iter().filter_map(Listen::path).chain(config.links.iter().map(PathBuf::as_path));
        let to_remove: Vec<_> = if config.remove_on_stop { files.collect() } else { Vec::new() };
        self.host.perform(Effect::CloseSockets(id, &to_remove));
        self.set_state(id, ActiveState::Inactive, "dead");
    }

    /// Returns whether a socket unit has `Accept=yes`. If so, the host accepts and reports each connection, instead of
    /// calling [`Units::socket_ready`].
    pub fn accepts(&self, id: UnitId) -> bool {
        self.socket(id).config.accept
    }

    /// Starts a socket's service when traffic arrives. The traffic stays in the socket for the service to read.
    pub fn socket_ready(&mut self, id: UnitId) {
        self.host.perform(Effect::UnwatchSockets(id));
        if self.shutdown.is_some() {
            return;
        }
        self.set_state(id, ActiveState::Active, "running");
        // Only the socket's own service is started, not other services that name the socket in `Sockets=`.
        let service = self.load(&self.socket(id).config.unit.clone());
        if let Err(error) = self.enqueue(service, JobKind::Start, JobMode::Replace) {
            self.log_unit(id, 4, &format!("could not start its service: {error}"));
            self.socket_failed(id);
        }
    }

    fn socket_failed(&mut self, id: UnitId) {
        self.host.perform(Effect::CloseSockets(id, &[]));
        self.set_state(id, ActiveState::Failed, "failed");
    }

    /// Queues the start of a new instance for an accepted connection, and returns its name.
    pub fn connection_accepted(&mut self, id: UnitId) -> Option<UnitName> {
        self.socket_mut(id).accepted += 1;
        let name = format!("{}@{}.service", self.unit(id).name.stem(), self.socket(id).accepted);
        let service = self.load(&name.parse().ok()?);
        if !self.connection_instances.contains(&service) {
            self.connection_instances.push(service);
        }
        if let Err(error) = self.enqueue(service, JobKind::Start, JobMode::Replace) {
            self.log_unit(id, 4, &format!("could not start {name}: {error}"));
            return None;
        }
        Some(self.unit(service).name.clone())
    }

    /// Returns whether a service instance still needs its connection, which is the case if the instance is running or
    /// is yet to start. Otherwise the connection can be closed.
    pub fn needs_connection(&self, instance: &UnitName) -> bool {
        let unit = self.names.get(instance).map(|id| self.unit(*id));
        unit.is_some_and(|unit| unit.job.is_some() || !unit.active.is_down())
    }

    /// Unloads the finished instances that no other unit refers to, except the most recent failures.
    pub(crate) fn forget_connection_instances(&mut self) {
        let mut failed = 0;
        let is_obsolete = |id: &UnitId| {
            let unit = self.unit(*id);
            let has_failed = unit.active == ActiveState::Failed;
            failed += usize::from(has_failed);
            (!has_failed || failed > FAILED_INSTANCES_KEPT)
                && self.has_ended(*id)
                && unit.relations.iter().all(|relation| unit.own_relations.contains(relation))
        };
        let obsolete: Vec<_> = self.connection_instances.iter().rev().copied().filter(is_obsolete).collect();
        obsolete.into_iter().for_each(|id| self.forget(id));
    }

    pub(crate) fn socket_triggered_changed(&mut self, id: UnitId, triggered: UnitId) {
        let sub = self.unit(id).sub;
        if self.unit(triggered).active == ActiveState::Active
            && sub == "listening"
            && !self.socket(id).config.accept
        {
            // Its service was started by hand, and takes the connections now.
            self.host.perform(Effect::UnwatchSockets(id));
            self.set_state(id, ActiveState::Active, "running");
        }
        if self.unit(triggered).active.is_down() && sub == "running" {
            if self.unit(triggered).start_limit_hit {
                return self.socket_failed(id);
            }
            self.host.perform(Effect::WatchSockets(id));
            self.set_state(id, ActiveState::Active, "listening");
        }
    }

    /// Returns the socket units of a service, each with the name of its descriptors.
    pub(crate) fn sockets_of(&self, id: UnitId) -> Vec<(UnitId, String)> {
        let named = |trigger| {
            let unit = self.unit(trigger);
            let Detail::Socket(socket) = &unit.detail else { return None };
            Some((trigger, socket.config.descriptor_name.clone().unwrap_or_else(|| unit.name.to_string())))
        };
        self.unit(id).related(Relation::TriggeredBy).filter_map(named).collect()
    }
}
