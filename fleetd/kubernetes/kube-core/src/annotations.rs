//! The annotations through which each kubed reports on its node's network. A worker can annotate only its own Node.

/// The annotation that reports whether a node enforces network policies. Its value is either [`ENFORCED`] or the reason
/// why the policies could not be applied. It is absent on nodes that run an older release or use CNI plugins.
pub const POLICY: &str = "rmachine.io/network-policy";
/// The value of [`POLICY`] while the node enforces its network policies.
pub const ENFORCED: &str = "enforced";
/// The public WireGuard key in hexadecimal.
pub const PUBLIC_KEY: &str = "rmachine.io/wireguard-key";
/// The annotation that says why routes, tunnels or Services could not be set up.
pub const NETWORK_ERROR: &str = "rmachine.io/network-error";
/// The annotation that lists a node's blocked LoadBalancer [ports](port_id), separated by commas. A port is blocked if
/// another program on the node already listens on it.
pub const BLOCKED_PORTS: &str = "rmachine.io/blocked-ports";
/// The cluster's floating addresses, separated by commas. Managers set this annotation on the managers' Nodes.
pub const FLOATING_ADDRESSES: &str = "rmachine.io/floating-addresses";

/// Returns the id of a Service's port, such as `default/web/tcp/80` for the Service `default/web`.
#[must_use]
pub fn port_id(service: &str, protocol: &str, port: u16) -> String {
    format!("{service}/{}/{port}", protocol.to_ascii_lowercase())
}
