//! Finds the machines of a cluster that cannot respond, so that a report does not wait for their daemons.

use std::collections::BTreeMap;
use std::net::TcpStream;
use std::thread;
use std::time::Duration;

use machine_control::context::Context;
use machine_control::machine::Machine;
use machine_core::cluster::Cluster;
use machine_core::ports::KV_PORT;
use machine_types::{MachineName, State};

use crate::cluster;

const STATE_TIMEOUT: Duration = Duration::from_secs(10);
/// The connect timeout, which allows for one lost SYN. It can be this short because the kernel accepts a connection
/// however busy the daemon is.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1500);
/// The timeout for querying a machine's state after the machine has failed to accept a connection.
const SHORT_STATE_TIMEOUT: Duration = Duration::from_millis(500);

/// The state of a machine, as far as it can be determined without querying its daemons.
#[non_exhaustive]
pub struct Liveness {
    pub machine: Machine,
    pub state: Option<State>,
    /// Whether a request to the machine could only fail, perhaps after a timeout.
    pub is_unreachable: bool,
}

/// Probes all machines at once. Those that are not in the store are left out.
pub fn probe(context: &Context, cluster: &Cluster) -> BTreeMap<MachineName, Liveness> {
    let probe_one = &|name: &MachineName| {
        let machine = Machine::load(context, name).ok()?;
        if machine.driver.has_own_engine() {
            // The driver of a joined machine has its own short connection timeout, so no separate probe is needed.
            let state = machine.state(STATE_TIMEOUT).ok();
            return Some((
                name.clone(),
                Liveness { machine, state, is_unreachable: state != Some(State::Running) },
            ));
        }
        // Do not probe a forwarded port: it accepts or refuses at once, whatever the machine's state.
        let remote =
            if machine.driver.forwards().is_empty() { cluster::endpoint(&machine, KV_PORT) } else { None };
        let remote = remote.and_then(|address| address.parse().ok());
        let is_down = machine_control::address::is_displaced(&machine)
            || remote.is_some_and(|address| TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).is_err());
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

/// Returns whether a machine has a record, or is being created right now.
pub fn is_there(context: &Context, machine: &MachineName) -> bool {
    context.store.exists(machine) || context.store.is_announced(machine)
}

/// Explains why a cluster's machine is missing, and which command fixes that.
pub fn absence(
    cluster: &MachineName,
    machine: &MachineName,
    is_there: bool,
    state: Option<State>,
) -> Option<String> {
    match state {
        _ if !is_there => Some(format!(
            "`{machine}` has no machine here: `rmachine create --cluster {cluster} {machine}` creates it, `rmachine rm \
             {machine}` removes it from the cluster"
        )),
        Some(State::Stopped) => {
            Some(format!("`{machine}` is stopped: `rmachine start {machine}`, or `rmachine rm {machine}`"))
        }
        Some(State::Paused) => Some(format!("`{machine}` is paused: `rmachine resume {machine}`")),
        Some(State::Error) => Some(format!(
            "`{machine}` is not finished, or failed: see `rmachine ls`; `rmachine create --cluster {cluster} {machine}` \
             finishes it"
        )),
        _ => None,
    }
}
