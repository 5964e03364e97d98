//! The TCP ports that every machine listens on, whatever its driver.

/// The ssh server.
pub const SSH_PORT: u16 = 22;
/// The engine, with mutual TLS.
pub const ENGINE_PORT: u16 = 2376;
/// The key-value store's client API, on cluster members.
pub const KV_PORT: u16 = 2379;
/// The key-value store's peer protocol, on cluster members.
pub const KV_PEER_PORT: u16 = 2380;
/// fleetd's API, on cluster members.
pub const FLEET_PORT: u16 = 49153;
/// What a firewall must allow between the members of a cluster. All require a client certificate.
pub const CLUSTER_PORTS: [u16; 3] = [KV_PORT, KV_PEER_PORT, FLEET_PORT];
