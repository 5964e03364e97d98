//! The settings of a hosted machine's daemons, as the lines of their files. The machine writes them when it joins or is
//! promoted. Only for an image up to 0.5.0 does rmachine put them into the machine's config.

use std::net::{IpAddr, SocketAddr};

/// The file with kvd's settings.
pub const STORE_FILE: &str = "/etc/kv.env";
/// The file with fleetd's settings.
pub const FLEET_FILE: &str = "/etc/fleet/fleet.conf";
/// The file with the variables that units and `etcdctl` read.
pub const ENVIRONMENT_FILE: &str = "/etc/environment";
/// kvd's usual heartbeat interval. It is longer than etcd's 100 ms for two reasons: an emulated machine sometimes
/// stalls for more than 100 ms, and heartbeats cause most of such a machine's idle load. The election timeout is derived
/// from this interval, so a longer interval also delays moving a lost machine's units elsewhere.
pub const HEARTBEAT_MS: u32 = 300;
/// fleetd's usual timeouts.
pub const FLEET_TIMEOUTS: &str = "etcd_request_timeout = 5";
/// fleetd's timeouts on a machine that often waits seconds for a CPU, and must not count as lost meanwhile.
pub const SLOW_FLEET_TIMEOUTS: &str = "etcd_request_timeout = 15\nagent_ttl = 30s";

const KEYS: &str = "/var/lib/fleet/tls";

/// Returns kvd's settings: TLS on every port, and a certificate required of every client. The election timeout is ten
/// heartbeats or 1.5 s, whichever is shorter, but never less than five heartbeats.
#[must_use]
pub fn store(address: IpAddr, heartbeat_ms: u32, has_revocation_list: bool) -> Vec<String> {
    let mut lines = vec![
        "ETCD_LISTEN_PEER_URLS=https://0.0.0.0:2380".to_owned(),
        "ETCD_LISTEN_CLIENT_URLS=https://0.0.0.0:2379".to_owned(),
    ];
    lines.extend(advertised(address));
    lines.push(format!("ETCD_HEARTBEAT_INTERVAL={heartbeat_ms}"));
    lines.push(format!("ETCD_ELECTION_TIMEOUT={}", (heartbeat_ms * 10).min(1500).max(heartbeat_ms * 5)));
    for side in ["", "PEER_"] {
        for (key, file) in [("CERT", "cert"), ("KEY", "key"), ("TRUSTED_CA", "ca")] {
            lines.push(format!("ETCD_{side}{key}_FILE={KEYS}/{file}.pem"));
        }
        lines.push(format!("ETCD_{side}CLIENT_CERT_AUTH=true"));
    }
    if has_revocation_list {
        lines.extend(["CLIENT", "PEER"].map(|side| format!("ETCD_{side}_CRL_FILE={KEYS}/crl.pem")));
    }
    lines
}

/// Returns the lines of [`store`] that name the machine's address.
#[must_use]
pub fn advertised(address: IpAddr) -> [String; 2] {
    [
        format!("ETCD_INITIAL_ADVERTISE_PEER_URLS=https://{}", SocketAddr::new(address, 2380)),
        format!("ETCD_ADVERTISE_CLIENT_URLS=https://{}", SocketAddr::new(address, 2379)),
    ]
}

/// Returns fleetd's settings. `stores` are the URLs of the store's members, and `timeouts` are lines of the file.
#[must_use]
pub fn fleet(address: IpAddr, stores: &[String], timeouts: &str) -> Vec<String> {
    let mut lines = vec![fleet_stores(stores)];
    lines.extend(["ca", "cert", "key"].map(|file| format!("etcd_{file}file = {KEYS}/{file}.pem")));
    lines.extend(["ca", "cert", "key"].map(|file| format!("tls_{file}_file = {KEYS}/{file}.pem")));
    lines.push(r#"listen = ["/run/fleet.sock", "0.0.0.0:49153"]"#.to_owned());
    lines.push(format!("public_ip = {address}"));
    lines.extend(timeouts.lines().map(str::to_owned));
    lines
}

/// Returns the line of [`fleet`] that names the store's members.
#[must_use]
pub fn fleet_stores(stores: &[String]) -> String {
    format!("etcd_servers = {stores:?}")
}

/// Returns the variables for units and `etcdctl`.
#[must_use]
pub fn environment(address: IpAddr, stores: &[String]) -> Vec<String> {
    vec![
        format!("COREOS_PRIVATE_IPV4={address}"),
        format!("COREOS_PUBLIC_IPV4={address}"),
        "ETCDCTL_API=3".to_owned(),
        environment_stores(stores),
        format!("ETCDCTL_CACERT={KEYS}/ca.pem"),
        format!("ETCDCTL_CERT={KEYS}/cert.pem"),
        format!("ETCDCTL_KEY={KEYS}/key.pem"),
    ]
}

/// Returns the line of [`environment`] that names the store's members.
#[must_use]
pub fn environment_stores(stores: &[String]) -> String {
    format!("ETCDCTL_ENDPOINTS={}", stores.join(","))
}
