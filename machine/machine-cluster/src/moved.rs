//! Handles addresses that changed outside rmachine. A machine's address changes when its provider restarts it or its
//! router reassigns it. This workstation's address can change too, and a cluster's firewall must admit it.

mod find;
mod identity;
mod relocate;

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use machine_control::address::{self, can_move, has_moved};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::joined::provider;
use machine_control::machine::{Machine, locked};
use machine_control::progress::Printer;
use machine_control::tasks::each;
use machine_core::ports::{ENGINE_PORT, FLEET_PORT, KV_PORT};
use machine_core::quorum::Quorum;
use machine_types::{MachineName, State};

use crate::{cluster, firewall, keys, roster};
pub use find::{find, find_members};
pub use relocate::relocate;

const STATE_TIMEOUT: Duration = Duration::from_secs(10);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Gives a running machine a certificate for its new address. The caller holds its lock.
pub fn certify(context: &Context, machine: &mut Machine) -> Result<(), Failure> {
    let address = machine.driver.address().unwrap_or_default();
    Printer::new(&machine.record.name)
        .step(&format!("giving it a certificate for its new address {address}"));
    machine.record.driver = machine.driver.data();
    context.store.save(&machine.record)?;
    roster::request(context, machine, roster::Change::Entry)?;
    firewall::update_around(context, machine);
    // If no provider reports the address, the machine's own fleetd renews the member certificate.
    let renews_member = address::stored(machine).is_none();
    let path = machine.place.dir.join("server.pem");
    let former = machine_store::read(&path)?;
    let renewed = keys::renew(context, machine, renews_member);
    if renewed.is_err() {
        // Restore the former certificate, so that the next command sees that the renewal is still due.
        machine_store::write_atomic(&path, &former, 0o644)?;
    }
    renewed
}

/// Renews a machine's certificate if the machine's address has changed. The caller must query the machine's state
/// immediately before this call.
pub fn follow(context: &Context, machine: &Machine) -> Result<(), Failure> {
    if !has_moved(machine) {
        return Ok(());
    }
    context.aside(|context| {
        let (mut machine, _lock) = locked(context, &machine.record.name)?;
        // Check again under the lock, because another command may have renewed the certificate meanwhile.
        if machine.state(STATE_TIMEOUT)? == State::Running && has_moved(&machine) {
            certify(context, &mut machine)?;
        }
        Ok(())
    })
}

/// Makes a cluster's members reachable from this workstation again, and syncs the list of machines. The caller must
/// hold no lock. Failures are printed as warnings.
pub fn follow_cluster(context: &Context, name: &MachineName) {
    context.aside(|context| {
        follow_members(context, name);
        roster::sync(context, name);
    });
}

fn follow_members(context: &Context, name: &MachineName) {
    find_members(context, name);
    let machines = cluster::all_machines(context, name).unwrap_or_default();
    let names: Vec<MachineName> = machines
        .into_iter()
        .filter(cluster::is_managed)
        .filter_map(|it| provider::view(it).ok())
        .filter(can_move)
        .map(|it| it.record.name)
        .collect();
    let is_shut_out = AtomicBool::new(false);
    // A new certificate restarts the engine, so the members take turns.
    let turn = Mutex::new(());
    let follow_in_turn = |machine: &Machine| {
        let _turn = turn.lock().unwrap_or_else(PoisonError::into_inner);
        follow(context, machine)
    };
    let followed = each(&names, |name| {
        let machine = Machine::load(context, name)?;
        if machine.driver.has_own_engine() {
            // Renewing this machine's certificates is left to the workstation that created the machine.
            is_shut_out.fetch_or(drops_packets(&provider::view(machine)?), Ordering::Relaxed);
            return Ok(());
        }
        if address::stored(&machine).is_some() {
            return follow_in_turn(&machine);
        }
        let fleet = connect(&machine, FLEET_PORT);
        let is_filtered = machine.driver.manages_firewall()
            && (is_dropped(fleet) || is_dropped(connect(&machine, KV_PORT)));
        let is_reached = fleet.is_ok() && !is_filtered && !has_moved(&machine);
        if is_reached || !machine.state(STATE_TIMEOUT).is_ok_and(|state| state == State::Running) {
            return Ok(());
        }
        if is_filtered && connect(&machine, ENGINE_PORT).is_ok() {
            is_shut_out.store(true, Ordering::Relaxed);
        }
        follow_in_turn(&machine)
    });
    if let Err(failure) = followed {
        eprintln!("warning: {}", failure.message);
    }
    if is_shut_out.into_inner() {
        admit(context, name);
    }
}

/// Opens the members' firewalls if they block this workstation, and returns whether they were blocking it. Takes no
/// machine's lock.
pub(crate) fn admit_workstation(context: &Context, name: &MachineName) -> bool {
    let machines = cluster::machines(context, name).unwrap_or_default();
    let is_shut_out = thread::scope(|scope| {
        let probe = |name: MachineName| {
            scope.spawn(move || firewall::load(context, &name).is_ok_and(|it| drops_packets(&it)))
        };
        let probes: Vec<_> = machines.into_iter().map(|it| it.record.name).map(probe).collect();
        probes.into_iter().any(|probe| probe.join().unwrap_or(false))
    });
    if is_shut_out {
        admit(context, name);
    }
    is_shut_out
}

fn admit(context: &Context, name: &MachineName) {
    Printer::new(name).step("admitting this workstation's address in the members' firewalls");
    context.aside(|context| firewall::update(context, name));
}

/// Returns whether a running machine's firewall keeps this workstation out.
fn drops_packets(machine: &Machine) -> bool {
    machine.driver.manages_firewall()
        && connect(machine, ENGINE_PORT).is_ok()
        && [FLEET_PORT, KV_PORT].into_iter().any(|port| is_dropped(connect(machine, port)))
}

/// Returns advice for a cluster without a majority. The advice takes into account that an unresponsive computer may be
/// off or may have a new address.
pub fn advice(context: &Context, quorum: &Quorum) -> String {
    let silent = quorum.silent();
    if quorum.survivor().is_none()
        && silent.first().is_some_and(|name| crate::authority::is_new_at(context, &quorum.cluster, name))
    {
        return "they may well run, but have a CA that this workstation does not know; after a rotation, ask an \
                administrator for a token, and run `rmachine cluster login -f TOKEN`"
            .to_owned();
    }
    if quorum.survivor().is_none()
        && let Some(advice) = silent.first().and_then(|name| firewall_advice(context, &quorum.cluster, name))
    {
        return advice;
    }
    let has_stored_address =
        |name| Machine::load(context, name).is_ok_and(|it| address::stored(&it).is_some());
    if !silent.iter().copied().any(has_stored_address) {
        return quorum.advice();
    }
    let names: Vec<&str> = silent.iter().map(|name| name.as_str()).collect();
    let mut advice = format!(
        "turn on {}; if they run at new addresses: `rmachine relocate {}=ADDRESS`",
        names.join(", "),
        names.join("=ADDRESS ")
    );
    if quorum.survivor().is_some() {
        advice += &format!("; if they are lost: `rmachine cluster recover --cluster {}`", quorum.cluster);
    }
    advice
}

/// Returns advice if a firewall may be the only reason why this workstation cannot reach a member.
fn firewall_advice(context: &Context, cluster: &MachineName, member: &MachineName) -> Option<String> {
    let machine = firewall::load(context, member).ok()?;
    if !machine.driver.manages_firewall() || !is_dropped(connect(&machine, KV_PORT)) {
        return None;
    }
    let remedy = match machine.state(STATE_TIMEOUT) {
        Ok(State::Running) if machine.driver.cluster_network().is_some() => {
            format!(
                "admit its address with `rmachine cluster port add --cluster {cluster} 22 2376 --from ADDRESS`"
            )
        }
        Ok(State::Running) => "admit its address to ssh and port 2376 at the provider".to_owned(),
        Ok(_) => return None,
        Err(failure) => format!("admitting it needs the provider, but {}", failure.message),
    };
    Some(format!("they may be healthy, with a firewall that shuts this workstation out; {remedy}"))
}

/// Returns whether a connection attempt was dropped. A firewall drops packets, whereas a machine whose daemon is down
/// refuses the connection.
fn is_dropped(attempt: Result<(), ErrorKind>) -> bool {
    attempt == Err(ErrorKind::TimedOut)
}

pub(crate) fn connect(machine: &Machine, port: u16) -> Result<(), ErrorKind> {
    let address =
        machine.driver.address().and_then(|address| address.parse().ok()).ok_or(ErrorKind::NotFound)?;
    TcpStream::connect_timeout(&SocketAddr::new(address, port), CONNECT_TIMEOUT)
        .map(drop)
        .map_err(|it| it.kind())
}
