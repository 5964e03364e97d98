//! Finds the machines of a cluster that cannot respond, so that a report does not wait for their daemons.

use std::collections::BTreeMap;
use std::net::TcpStream;
use std::thread;
use std::time::Duration;

use machine_core::cluster::Cluster;
use machine_core::ports::KV_PORT;
use machine_types::{MachineName, State};

use crate::context::Context;
use crate::machine::Machine;

const STATE_TIMEOUT: Duration = Duration::from_secs(10);
/// Allows for one lost SYN. The kernel accepts a connection however busy the daemon is.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1500);
/// For the state of a machine that accepted no connection.
const SHORT_STATE_TIMEOUT: Duration = Duration::from_millis(500);

/// What is known of a machine without its daemons.
pub(crate) struct Liveness {
    pub(crate) machine: Machine,
    pub(crate) state: Option<State>,
    /// A request to it could only fail, perhaps after a timeout.
    pub(crate) is_unreachable: bool,
}

/// Probes all machines at once. Those that are not in the store are left out.
pub(crate) fn probe(context: &Context, cluster: &Cluster) -> BTreeMap<MachineName, Liveness> {
    let probe_one = &|name: &MachineName| {
        let machine = Machine::load(context, name).ok()?;
        // A forwarded port accepts or refuses at once, whatever the machine does.
        let remote = super::endpoint(&machine, KV_PORT).filter(|_| machine.driver.forwards().is_empty());
        let remote = remote.and_then(|address| address.parse().ok());
        let is_down =
            remote.is_some_and(|address| TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).is_err());
        let state = machine.state(if is_down { SHORT_STATE_TIMEOUT } else { STATE_TIMEOUT }).ok();
        let is_unreachable = is_down || matches!(state, Some(State::Paused | State::Timeout));
        Some((name.clone(), Liveness { machine, state, is_unreachable }))
    };
    thread::scope(|scope| {
        let probes: Vec<_> =
            cluster.members.keys().map(|name| scope.spawn(move || probe_one(name))).collect();
        probes.into_iter().filter_map(|probe| probe.join().ok()?).collect()
    })
}
