//! Decides whether a container may start although one of its ports is in use on this workstation.
//!
//! Several machines of a store may publish the same fixed port. All but the first machine then get a different port
//! number on the workstation. Any other conflict prevents the start.

use std::path::PathBuf;
use std::time::Duration;

use machine_control::failure::chain;
use machine_core::driver::Forward;
use machine_core::published::Bindings;
use tokio::task::JoinSet;

use super::engine::{Answer, Engine};
use super::taken::{self, Conflict};
use super::{Request, request_from};

/// The timeout for querying another machine's companion. It is shorter than the time that the engine waits for the
/// answer to a claim.
const COMPANION_TIMEOUT: Duration = Duration::from_secs(8);

pub(super) struct Claim {
    pub(super) number: u64,
    /// The container's name.
    pub(super) container: String,
    pub(super) conflicts: Vec<Conflict>,
}

/// Answers the engine's claims. A claim asks whether a container that is about to start may publish its ports. `others`
/// holds the directories of the other machines. This function must run concurrently with the companion's main loop,
/// because two companions may query each other at the same time.
pub(super) async fn answer(engine: Engine, claims: Vec<Claim>, taken: Vec<u16>, others: Vec<PathBuf>) {
    let is_contested = claims.iter().any(|claim| !claim.conflicts.is_empty());
    let forwards = if is_contested { forwards_of(others).await } else { Vec::new() };
    let mut answers = Vec::new();
    for mut claim in claims {
        if !claim.conflicts.is_empty() && !forwards.is_empty() {
            let fixed = engine.fixed(&claim.container).await.unwrap_or_default();
            claim.conflicts.retain(|conflict| !may_move(conflict, &fixed, &forwards));
        }
        let conflict = claim.conflicts.first().map(taken::message);
        answers.push(Answer { claim: claim.number, conflict, taken: taken.clone() });
    }
    if let Err(error) = engine.answer(&answers).await {
        eprintln!("the engine did not learn which ports are free: {}", chain(&error));
    }
}

/// Returns the workstation's port forwards for all ports that these machines publish. Each machine is given by its
/// directory. A stopped machine has no forwards.
async fn forwards_of(machines: Vec<PathBuf>) -> Vec<Forward> {
    let mut queries = JoinSet::new();
    for dir in machines {
        queries.spawn_blocking(move || {
            request_from(&dir, Request::Known, COMPANION_TIMEOUT).unwrap_or_default()
        });
    }
    queries.join_all().await.into_iter().flatten().map(|port| port.forward).collect()
}

/// Returns whether a conflicting port may be forwarded from another port number on the workstation. Two conditions must
/// hold: the port is in `fixed`, which lists the ports whose numbers the user chose, and it conflicts with one of the
/// other machines' `forwards`. If a port is not fixed, the engine resolves the conflict by choosing another number.
fn may_move((port, address): &Conflict, fixed: &Bindings, forwards: &[Forward]) -> bool {
    let occupies = |forward: &Forward| {
        let is_on_all = forward.host_address.is_unspecified() || address.ip().is_unspecified();
        let overlaps = is_on_all || forward.host_address == address.ip();
        overlaps && (forward.protocol, forward.host_port) == (port.protocol, port.port)
    };
    fixed.keys().any(|(own, _)| own == port) && forwards.iter().any(occupies)
}

#[cfg(test)]
mod tests {
    use machine_core::driver::Protocol;
    use machine_core::published::MachinePort;

    use super::*;

    #[test]
    fn only_a_fixed_port_that_another_machine_occupies_may_move() {
        let port = MachinePort { protocol: Protocol::Tcp, port: 8080 };
        let conflict: Conflict = (port, "127.0.0.1:8080".parse().unwrap());
        let fixed = Bindings::from([((port, None), "web".to_owned())]);
        for (protocol, address, host_port, expected) in [
            (Protocol::Tcp, "127.0.0.1", 8080, true),
            (Protocol::Tcp, "0.0.0.0", 8080, true),
            (Protocol::Tcp, "127.0.0.11", 8080, false),
            (Protocol::Tcp, "127.0.0.1", 25181, false),
            (Protocol::Udp, "127.0.0.1", 8080, false),
        ] {
            let host_address = address.parse().unwrap();
            let forwards = [Forward { protocol, host_address, host_port, guest_port: 8080 }];
            assert_eq!(may_move(&conflict, &fixed, &forwards), expected, "{forwards:?}");
            assert!(!may_move(&conflict, &Bindings::new(), &forwards));
        }
    }
}
