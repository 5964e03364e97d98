//! The ports that every machine listens on, whatever its driver.

/// The port of the ssh server.
pub const SSH_PORT: u16 = 22;
/// The port of the engine, with mutual TLS.
pub const ENGINE_PORT: u16 = 2376;
/// The key-value store's client API, on cluster members.
pub const KV_PORT: u16 = 2379;
/// The key-value store's peer protocol, on cluster members.
pub const KV_PEER_PORT: u16 = 2380;
/// fleetd's API, on cluster members.
pub const FLEET_PORT: u16 = 49153;
/// The port at which nodes join a swarm, on cluster members.
pub const SWARM_PORT: u16 = 2377;
/// The UDP port of overlay networks. VXLAN has no authentication, so only members may reach it.
pub const OVERLAY_PORT: u16 = 4789;
/// The UDP port of the tunnel between the copies of replicated volumes.
pub const REPLICATION_PORT: u16 = 4793;
/// The TCP ports of a cluster's store and scheduler. All require a client certificate.
pub const CLUSTER_PORTS: [u16; 3] = [KV_PORT, KV_PEER_PORT, FLEET_PORT];
