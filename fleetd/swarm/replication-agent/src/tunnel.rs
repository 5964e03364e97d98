//! Keeps the WireGuard tunnel to the machines that have the other copies.

use std::collections::BTreeMap;
use std::io;
use std::net::Ipv6Addr;

use drbd_device::{Error, failed_to};
use engine_net::dual_stack::overlay::Key;
use engine_net::dual_stack::storage_link;
use replication_core::{Endpoint, Member};

use crate::Agent;

/// Held during a change of the device, which all volumes share.
static TURN: std::sync::Mutex<()> = std::sync::Mutex::new(());

/// Opens this machine's end of the tunnel.
pub(crate) fn open(agent: &Agent) -> Result<Endpoint, Error> {
    let _turn = TURN.lock();
    let key =
        storage_link::ensure().map_err(io::Error::other).map_err(failed_to("create the encrypted tunnel"))?;
    Ok(Endpoint::new(agent.address, hex::encode(key)))
}

/// Lets the peers that the records name use the tunnel, and no other machine.
pub(crate) fn admit_peers(agent: &Agent) -> Result<(), Error> {
    let _turn = TURN.lock();
    let mut peers = BTreeMap::new();
    for peer in agent.records.borrow().values().filter_map(|record| record.peer(&agent.machine)) {
        peers.extend(key(peer).zip(peer.endpoint.as_ref().map(|endpoint| endpoint.address)));
    }
    storage_link::set_peers(&peers).map_err(io::Error::other).map_err(failed_to("set the tunnel's peers"))
}

/// Returns a member's address inside the tunnel.
pub(crate) fn address(member: &Member) -> Option<Ipv6Addr> {
    key(member).as_ref().map(storage_link::inner_address)
}

fn key(member: &Member) -> Option<Key> {
    hex::decode(&member.endpoint.as_ref()?.key).ok()?.try_into().ok()
}
