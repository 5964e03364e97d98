//! Finds the named volumes of units and plain containers, of which the cluster keeps no records.
//!
//! A unit's container often exists only while the unit runs, so a volume counts as used whenever it holds data.

use machine_control::context::Context;
use machine_control::machine::Machine;
use machine_types::{MachineName, State};

use super::STATE_TIMEOUT;
use super::fates::is_anonymous;
use crate::deploy::forecast;
use crate::manager::Manager;

pub(super) struct PlainVolume {
    pub(super) name: String,
    machine: MachineName,
    /// Whether it may hold data, and the user has not given it up.
    pub(super) needs_name: bool,
}

impl PlainVolume {
    /// Returns the word that identifies the volume in a command.
    pub(super) fn reference(&self) -> String {
        format!("{}@{}", self.name, self.machine)
    }

    pub(super) fn is_named(&self, word: &str) -> bool {
        word == self.name || word == self.reference()
    }
}

/// Returns the named volumes on a machine's disk. A machine whose engine does not answer has none, so that a broken
/// machine can still be reinstalled.
pub(super) fn of(context: &Context, name: &MachineName, given_up: &[String]) -> Vec<PlainVolume> {
    let is_running = |machine: &Machine| matches!(machine.state(STATE_TIMEOUT), Ok(State::Running));
    let machine = Machine::load(context, name).ok().filter(is_running);
    let Some(engine) = machine.and_then(|machine| Manager::at(machine).ok()) else { return Vec::new() };
    let mut names = engine.local_volumes().unwrap_or_default();
    names.retain(|name| !is_anonymous(name));
    if names.is_empty() {
        return Vec::new();
    }
    let sizes = engine.volume_sizes().unwrap_or_default();
    let describe = |volume: String| {
        let is_empty = sizes.get(&volume) == Some(&0);
        let mut volume = PlainVolume { name: volume, machine: name.clone(), needs_name: false };
        volume.needs_name = !is_empty && !given_up.iter().any(|word| volume.is_named(word));
        volume
    };
    names.into_iter().map(describe).collect()
}

/// Returns the names of the volumes that services have declared as caches. If no manager says so, there are none.
pub(super) fn caches(context: &Context, cluster: &MachineName) -> Vec<String> {
    let services = Manager::of(context, cluster, &[]).and_then(|it| it.list("/services")).unwrap_or_default();
    let uses = services.iter().flat_map(|service| forecast::uses(&service["Spec"]));
    uses.filter(|it| it.is_cache).map(|it| it.volume).collect()
}
