//! The part of an Ignition config that makes a machine a member of its cluster. [`request_config`] delivers a request,
//! which the machine performs. Images up to 0.5.0 cannot do that, so [`config`] gives them their files and units.

use std::net::Ipv4Addr;

use cluster_core::joining::REQUEST_FILE;
use cluster_core::{Role, settings};
use machine_types::MachineName;
use serde_json::{Value, json};

use crate::ignition::{SPEC_VERSION, file};

/// How a machine's kv member finds the others at its first start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Bootstrap {
    /// The initial members.
    Founders(Vec<(String, Ipv4Addr)>),
    /// A discovery service lists the initial members.
    Discovery(String),
    /// The existing members, to which the machine has already been announced.
    Existing(Vec<(String, Ipv4Addr)>),
}

/// A machine's settings as a member of its cluster.
#[derive(Clone, Debug)]
pub struct Part<'a> {
    /// The machine's name.
    pub name: &'a MachineName,
    /// The machine's address on the cluster's network.
    pub address: Ipv4Addr,
    /// How the machine's kv bootstraps, or `None` for a machine that only runs units.
    pub bootstrap: Option<&'a Bootstrap>,
    /// The cluster's token.
    pub token: &'a str,
    /// Milliseconds between heartbeats. The election timeout is ten heartbeats or 1.5 s, whichever is shorter, but
    /// never less than five heartbeats.
    pub heartbeat_ms: u32,
    /// The `key=value` metadata that units can require.
    pub metadata: &'a [String],
    /// The addresses of other members, used when the machine's own kv is down.
    pub others: &'a [Ipv4Addr],
    /// The cluster's CA certificate, in PEM.
    pub ca: &'a str,
    /// How the machine proves that it belongs to the cluster.
    pub proof: Proof<'a>,
    /// The CA's key and revocation list, only for machines that admit others.
    pub authority: Option<Authority<'a>>,
}

/// How a machine proves that it belongs to its cluster.
#[derive(Clone, Copy, Debug)]
pub enum Proof<'a> {
    /// A certificate that was issued for the machine in advance. Only for configs that are delivered confidentially.
    Made {
        /// The certificate, PEM.
        cert: &'a str,
        /// The certificate's private key, in PEM.
        key: &'a str,
    },
    /// An invitation: the machine generates its own key, and a member signs its certificate request.
    Invited {
        /// A join token that works once, for this machine.
        token: &'a str,
    },
}

/// The parts of a cluster's CA that its managers hold.
#[derive(Clone, Copy, Debug)]
pub struct Authority<'a> {
    /// The CA's private key, in PEM.
    pub key: &'a str,
    /// The CA's initial revocation list, in PEM. fleetd writes the later lists.
    pub revoked: &'a str,
}

/// Returns the part of an Ignition config that delivers a request to join, and enables the daemons that perform it.
/// `variables` are written at once, because a user's unit may read them before any daemon has started.
#[must_use]
pub fn request_config(request: &str, role: Role, variables: &[String]) -> Value {
    let daemons = if role == Role::Manager { &DAEMONS[..] } else { &DAEMONS[..1] };
    let units: Vec<Value> = daemons.iter().map(|name| json!({ "name": name, "enabled": true })).collect();
    let files =
        [file(REQUEST_FILE, 0o600, request), file(settings::ENVIRONMENT_FILE, 0o644, &text(variables))];
    json!({ "ignition": { "version": SPEC_VERSION }, "storage": { "files": files }, "systemd": { "units": units } })
}

/// Adds [`JOIN_UNIT`] to the result of [`request_config`], for a machine whose units need its certificate.
pub fn add_join_unit(config: &mut Value) {
    let contents = format!(
        "[Unit]\nDescription=Joining the cluster\nAfter=network-online.target\nWants=network-online.target\n\
         Before=fleet.service\nConditionPathExists={REQUEST_FILE}\n\n\
         [Service]\nType=oneshot\nRemainAfterExit=yes\nTimeoutStartSec=600\nExecStart=/usr/bin/fleetd --join prepare\n\n\
         [Install]\nWantedBy=multi-user.target\n"
    );
    if let Some(units) = config["systemd"]["units"].as_array_mut() {
        units.push(json!({ "name": JOIN_UNIT, "enabled": true, "contents": contents }));
    }
}

/// Returns the part of an Ignition config that makes a machine with an image up to 0.5.0 a member.
#[must_use]
pub fn config(part: &Part<'_>) -> Value {
    config_with(part, settings::FLEET_TIMEOUTS)
}

/// Returns the member config with longer timeouts. Use it for a machine that often waits seconds for a CPU, so that the
/// machine does not count as lost while it waits.
#[must_use]
pub fn slow_config(part: &Part<'_>) -> Value {
    config_with(part, settings::SLOW_FLEET_TIMEOUTS)
}

/// Builds the member config. `timeouts` are lines of fleet.conf.
fn config_with(part: &Part<'_>, timeouts: &str) -> Value {
    let environment = text(&settings::environment(part.address.into(), &servers(part)));
    let mut files = vec![
        file("/var/lib/fleet/tls/ca.pem", 0o644, part.ca),
        file(settings::FLEET_FILE, 0o644, &fleet_conf(part, timeouts)),
        file(settings::ENVIRONMENT_FILE, 0o644, &environment),
    ];
    let mut units = vec![json!({ "name": "fleet.service", "enabled": true })];
    match part.proof {
        Proof::Made { cert, key } => files.extend([
            file("/var/lib/fleet/tls/cert.pem", 0o644, cert),
            file("/var/lib/fleet/tls/key.pem", 0o600, key),
            // The certificate and key in one file, which fleetd renews when they are due.
            file("/var/lib/fleet/tls/identity.pem", 0o600, &format!("{cert}{key}")),
        ]),
        Proof::Invited { token } => {
            files.push(file(INVITATION, 0o600, &format!("FLEETCTL_JOIN_TOKEN={token}\n")));
            units.push(json!({ "name": JOIN_UNIT, "enabled": true, "contents": join_unit(part) }));
        }
    }
    if let Some(bootstrap) = part.bootstrap {
        files.push(file(settings::STORE_FILE, 0o644, &kv_environment(part, bootstrap)));
        files.push(file(STORE_RULES_FILE, 0o644, STORE_RULES));
        units.push(json!({ "name": "kv.service", "enabled": true }));
    }
    if let Some(authority) = part.authority {
        files.push(file("/var/lib/fleet/tls/ca-key.pem", 0o600, authority.key));
        files.push(file("/var/lib/fleet/tls/crl.pem", 0o644, authority.revoked));
        let setting = "FLEET_AUTHORITY_KEY_FILE=/var/lib/fleet/tls/ca-key.pem\n";
        files.push(file("/etc/fleet.env", 0o644, setting));
    }
    json!({
        "ignition": { "version": SPEC_VERSION },
        "storage": { "files": files },
        "systemd": { "units": units },
    })
}

/// Removes the member's and the CA's private keys and a request to join from an Ignition config, and returns whether
/// the config had any.
pub fn remove_private_keys(config: &mut Value) -> bool {
    let Some(files) = config.pointer_mut("/storage/files").and_then(Value::as_array_mut) else {
        return false;
    };
    let paths = ["key.pem", "identity.pem", "ca-key.pem"].map(|name| format!("/var/lib/fleet/tls/{name}"));
    let count = files.len();
    let has_request = files.iter().any(|file| file["path"] == REQUEST_FILE);
    files.retain(|file| file["path"] != REQUEST_FILE && !paths.iter().any(|path| file["path"] == **path));
    let is_changed = files.len() < count;
    if has_request && let Some(units) = config.pointer_mut("/systemd/units").and_then(Value::as_array_mut) {
        // After a reset of the machine, the daemons would have no settings, and would start a store of their own.
        let daemons = units.iter_mut().filter(|unit| DAEMONS.iter().any(|name| unit["name"] == *name));
        daemons.for_each(|unit| unit["enabled"] = false.into());
    }
    is_changed
}

/// The units of a manager. A worker has only the first.
const DAEMONS: [&str; 2] = ["fleet.service", "kv.service"];

/// The access rules that restrict workers in the store. kvd selects a client's rules by the organisational unit in its
/// certificate. The rules name keys of fleet's registry, and the registry's tests check that the rules match those
/// keys.
const STORE_RULES: &str = include_str!("../store-rules.json");
const STORE_RULES_FILE: &str = "/etc/kv-client-cert-rules.json";

/// The file that holds an invited machine's join token until the token is used.
const INVITATION: &str = "/etc/fleet/invitation.env";
/// The unit that fetches an invited machine's certificate. Units that need the certificate are ordered after it.
pub const JOIN_UNIT: &str = "fleet-join.service";

fn join_unit(part: &Part<'_>) -> String {
    let members: Vec<String> = part.others.iter().map(|address| format!("{address}:49153")).collect();
    format!(
        "[Unit]\nDescription=Joining the cluster\nAfter=network-online.target\nWants=network-online.target\n\
         Before=fleet.service\nConditionPathExists=!/var/lib/fleet/tls/identity.pem\n\n\
         [Service]\nType=oneshot\nRemainAfterExit=yes\nEnvironmentFile={INVITATION}\n\
         ExecStart=/usr/bin/fleetctl join --keep-asking --timeout 600 --name {} --name {} {}\n\
         ExecStartPost=/bin/rm -f {INVITATION}\n\n[Install]\nWantedBy=multi-user.target\n",
        part.name,
        part.address,
        members.join(" "),
    )
}

/// Returns the kv endpoints for a machine, its own endpoint first.
fn servers(part: &Part<'_>) -> Vec<String> {
    let own = part.bootstrap.map(|_| "https://127.0.0.1:2379".to_owned());
    own.into_iter().chain(part.others.iter().map(|address| format!("https://{address}:2379"))).collect()
}

/// Returns kvd's settings as `ETCD_*` lines.
fn kv_environment(part: &Part<'_>, bootstrap: &Bootstrap) -> String {
    let list = |members: &[(String, Ipv4Addr)]| {
        let urls: Vec<String> =
            members.iter().map(|(name, at)| format!("{name}=https://{at}:2380")).collect();
        urls.join(",")
    };
    let own = (part.name.to_string(), part.address);
    let (state, found) = match bootstrap {
        Bootstrap::Founders(all) => ("new", format!("ETCD_INITIAL_CLUSTER={}", list(all))),
        Bootstrap::Discovery(url) => ("new", format!("ETCD_DISCOVERY={url}")),
        Bootstrap::Existing(others) => {
            let all = [others.as_slice(), std::slice::from_ref(&own)].concat();
            ("existing", format!("ETCD_INITIAL_CLUSTER={}", list(&all)))
        }
    };
    let mut lines = vec![
        found,
        format!("ETCD_INITIAL_CLUSTER_STATE={state}"),
        format!("ETCD_NAME={}", part.name),
        format!("ETCD_INITIAL_CLUSTER_TOKEN={}", part.token),
        format!("ETCD_CLIENT_CERT_RULES_FILE={STORE_RULES_FILE}"),
    ];
    lines.extend(settings::store(part.address.into(), part.heartbeat_ms, part.authority.is_some()));
    text(&lines)
}

fn fleet_conf(part: &Part<'_>, timeouts: &str) -> String {
    let pairs: Vec<&str> =
        part.metadata.iter().map(String::as_str).filter(|pair| pair.contains('=')).collect();
    let mut lines = settings::fleet(part.address.into(), &servers(part), timeouts);
    lines.push(format!("metadata = {}", pairs.join(",")));
    text(&lines)
}

fn text(lines: &[String]) -> String {
    lines.join("\n") + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &str) -> MachineName {
        text.parse().expect("a name")
    }

    #[test]
    fn all_private_keys_can_be_removed_from_a_managers_config() {
        let mut config = config(&Part {
            name: &name("a"),
            address: Ipv4Addr::LOCALHOST,
            bootstrap: Some(&Bootstrap::Existing(Vec::new())),
            token: "t",
            heartbeat_ms: 300,
            metadata: &[],
            others: &[],
            ca: "root",
            proof: Proof::Made { cert: "public", key: "PRIVATE-own" },
            authority: Some(Authority { key: "PRIVATE-ca", revoked: "" }),
        });
        assert!(remove_private_keys(&mut config));
        assert!(!config.to_string().contains("PRIVATE-"), "{config}");
        assert!(!remove_private_keys(&mut config));
    }

    #[test]
    fn no_port_of_a_member_is_without_tls_and_its_key_is_secret() {
        let bootstrap = Bootstrap::Existing(vec![("b".into(), Ipv4Addr::new(10, 66, 5, 11))]);
        let part = Part {
            name: &name("a"),
            address: Ipv4Addr::new(10, 66, 5, 10),
            bootstrap: Some(&bootstrap),
            token: "t",
            heartbeat_ms: 250,
            metadata: &["zone=a".into(), "odd".into()],
            others: &[Ipv4Addr::new(10, 66, 5, 11)],
            ca: "CA",
            proof: Proof::Made { cert: "CERT", key: "KEY" },
            authority: Some(Authority { key: "CA KEY", revoked: "LIST" }),
        };
        let env = kv_environment(&part, &bootstrap);
        assert!(env.contains("ETCD_INITIAL_CLUSTER=b=https://10.66.5.11:2380,a=https://10.66.5.10:2380\n"));
        assert!(env.contains("ETCD_INITIAL_CLUSTER_STATE=existing\n"), "{env}");
        assert!(!env.contains("http://"), "{env}");
        assert!(env.contains("ETCD_CLIENT_CRL_FILE=/var/lib/fleet/tls/crl.pem\n"), "{env}");
        assert!(fleet_conf(&part, "").contains("metadata = zone=a\n"));
        let config = config(&part);
        let files = config["storage"]["files"].as_array().expect("files");
        let rules = env.lines().find_map(|line| line.strip_prefix("ETCD_CLIENT_CERT_RULES_FILE="));
        assert!(files.iter().any(|file| Some(file["path"].as_str().expect("a path")) == rules), "{env}");
        for file in files {
            let path = file["path"].as_str().expect("a path");
            let is_secret = path.ends_with("key.pem") || path.ends_with("identity.pem");
            assert_eq!(file["mode"] == 0o600, is_secret, "{file}");
        }
    }

    #[test]
    fn an_invited_machine_receives_no_key() {
        let part = Part {
            name: &name("metal1"),
            address: Ipv4Addr::new(10, 66, 5, 20),
            bootstrap: None,
            token: "t",
            heartbeat_ms: 0,
            metadata: &[],
            others: &[Ipv4Addr::new(10, 66, 5, 10), Ipv4Addr::new(10, 66, 5, 11)],
            ca: "CA",
            proof: Proof::Invited { token: "SWMTKN-1-a-b" },
            authority: None,
        };
        let config = config(&part);
        let files = config["storage"]["files"].as_array().expect("files");
        let paths: Vec<&str> = files.iter().filter_map(|file| file["path"].as_str()).collect();
        assert!(paths.iter().all(|path| !path.ends_with("key.pem") && !path.ends_with("identity.pem")));
        let token = files.iter().find(|file| file["path"] == INVITATION).expect("the token");
        assert_eq!(token["mode"], 0o600);
        let unit = config["systemd"]["units"].as_array().and_then(|units| units.last()).expect("a unit");
        assert_eq!(unit["name"], JOIN_UNIT);
        let contents = unit["contents"].as_str().expect("contents");
        assert!(contents.contains(" --name metal1 --name 10.66.5.20 10.66.5.10:49153 10.66.5.11:49153\n"));
        assert!(!contents.contains("SWMTKN"), "a world-readable file holds no secret");
    }

    #[test]
    fn a_config_without_its_request_starts_no_daemon() {
        let mut config = request_config("PRIVATE-ca", Role::Manager, &["A=1".into()]);
        assert!(remove_private_keys(&mut config));
        assert!(
            !config.to_string().contains("PRIVATE-") && !config.to_string().contains(r#""enabled":true"#)
        );
    }
}
