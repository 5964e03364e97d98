//! The rules by which kvd restricts workers. This module upgrades the rules of an older cluster, and checks that a
//! store enforces them.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use fleet_join::{Authority, MemberRole, SigningRequest};
use kv_client::{Client, Config, Tls};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde::{Deserialize, Serialize};

/// The same rules that rmachine gives a new cluster.
pub const RULES: &str = include_str!("../../../../machine/machine-core/src/store-rules.json");
/// The name of a marker key in the store. If the key exists, units submitted by workers run only on workers.
pub const CONFINED_WORKERS: &str = "/_rmachine/cluster/confined-workers";
/// The key prefix under which closed prefixes are listed. kvd denies workers and readers access to each listed prefix.
pub const CLOSED_PREFIXES: &str = "/_rmachine/closed/";
/// The key prefix under which the prefixes are listed that workers can write once all other keys are closed.
pub(crate) const OPEN_PREFIXES: &str = "/_rmachine/open/";
/// A configuration line that only the store of an rmachine cluster has.
pub(crate) const OF_A_CLUSTER: &str = "ETCD_TRUSTED_CA_FILE=/var/lib/fleet/tls/ca.pem";
const RULES_VARIABLE: &str = "ETCD_CLIENT_CERT_RULES_FILE=";
const SWARM_KEYS: &str = "/_rmachine/swarm/*";
/// Additional key patterns that are closed to workers. The first release with swarm mode did not have rules for them.
/// They cover Kubernetes' keys, and all keys that rmachine may add in the future.
const LATER_KEYS: [&str; 3] = ["/registry/*", "compact_rev_key", "/_rmachine/*"];
/// The patterns of the keys that hold units. They are closed to workers because a worker could otherwise submit a unit
/// that runs as root on any machine and reads any secret.
const UNIT_KEYS: [&str; 3] =
    ["/_coreos.com/fleet/unit/*", "/_coreos.com/fleet/global/*", "/_coreos.com/fleet/previous/*"];
/// The pattern of the keys of rolling updates, which hold units too. Readers are denied these keys and [`UNIT_KEYS`],
/// because a unit's variables may be passwords.
const ROLLOUT_KEYS: &str = "/_coreos.com/fleet/update/rollout/*";
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Rule {
    organizational_unit: String,
    read: Keys,
    write: Keys,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Keys {
    closed: Vec<String>,
    open: Vec<String>,
}

impl Keys {
    fn add(&mut self, more: Self) {
        for (own, mut more) in [(&mut self.closed, more.closed), (&mut self.open, more.open)] {
            more.retain(|key| !own.contains(key));
            own.append(&mut more);
        }
    }
}

/// Upgrades kvd's access rules in the directory `etc` by adding the rules that newer releases introduced, unless they
/// are already present. Rules that an administrator added are preserved.
///
/// # Errors
/// Fails if a file cannot be read or written.
pub fn upgrade(etc: &Path) -> Result<()> {
    let environment = text_input::read(etc.join("kv.env")).unwrap_or_default();
    if !environment.lines().any(|line| line == OF_A_CLUSTER) {
        return Ok(());
    }
    let Some(file) = environment.lines().rev().find_map(|line| line.strip_prefix(RULES_VARIABLE)) else {
        let file = etc.join("kv-client-cert-rules.json");
        write(&file, RULES)?;
        return append(&etc.join("kv.env"), &format!("{RULES_VARIABLE}{}", file.display()));
    };
    let text = text_input::read(Path::new(file)).with_context(|| format!("could not read {file}"))?;
    let has_swarm_rules = text.contains(SWARM_KEYS);
    if has_swarm_rules && LATER_KEYS.iter().chain(&[ROLLOUT_KEYS]).all(|key| text.contains(key)) {
        return Ok(());
    }
    let mut rules: Vec<Rule> =
        serde_json::from_str(&text).with_context(|| format!("invalid rules in {file}"))?;
    if !has_swarm_rules && !text.contains(UNIT_KEYS[0]) {
        // The administrator had closed units to workers; managers must not submit them on their behalf.
        append(&etc.join("fleet.env"), "FLEET_NO_WORKER_UNITS=true")?;
    }
    for new in serde_json::from_str::<Vec<Rule>>(RULES)? {
        match rules.iter_mut().find(|rule| rule.organizational_unit == new.organizational_unit) {
            Some(rule) if has_swarm_rules => {
                let later = || Keys { closed: LATER_KEYS.map(str::to_owned).into(), open: Vec::new() };
                rule.read.add(later());
                rule.write.add(later());
                if rule.organizational_unit == fleet_join::READ_ONLY {
                    let closed = UNIT_KEYS.into_iter().chain([ROLLOUT_KEYS]).map(str::to_owned).collect();
                    rule.read.add(Keys { closed, open: Vec::new() });
                }
            }
            Some(rule) => {
                rule.read.add(new.read);
                rule.write.add(new.write);
                rule.write.open.retain(|key| !UNIT_KEYS.contains(&key.as_str()));
            }
            None => rules.push(new),
        }
    }
    write(Path::new(file), &serde_json::to_string_pretty(&rules)?)
}

fn append(path: &Path, line: &str) -> Result<()> {
    let text = if path.exists() { text_input::read(path)? } else { String::new() };
    write(path, &format!("{}\n{line}\n", text.trim_end()))
}

pub(crate) fn write(path: &Path, text: &str) -> Result<()> {
    let mode = path.metadata().map_or(0o644, |it| std::os::unix::fs::MetadataExt::mode(&it));
    fleet_join::write_durably(path, text.as_bytes(), mode)
        .with_context(|| format!("could not write {}", path.display()))
}

/// Checks that every member of the store restricts workers, by trying to delete nonexistent keys with a worker's
/// certificate.
///
/// # Errors
/// Fails if a member allows the deletion. A member that does not answer passes the check.
pub async fn verify(client: &Client, authority: &Authority) -> Result<()> {
    let tls = worker_tls(authority)?;
    for url in client.members().await?.into_iter().flat_map(|member| member.client_ur_ls) {
        let config = Config { request_timeout: PROBE_TIMEOUT, ..Config::new([&url]).with_tls(tls.clone()) };
        let worker = Client::new(config)?;
        let (tasks, units) = tokio::join!(worker.delete(SWARM_KEYS), worker.delete(UNIT_KEYS[0]));
        if tasks.is_ok() || units.is_ok() {
            bail!(
                "the store at {url} lets workers write tasks or units, so any worker could obtain this secret: \
                 run `rmachine upgrade` for that machine, or give its kvd the rules in `rmachine manual reference/security`"
            );
        }
    }
    Ok(())
}

fn worker_tls(authority: &Authority) -> Result<Tls> {
    let id = "rules-check";
    let now = time::OffsetDateTime::now_utc();
    let request = SigningRequest::create(id)?;
    let certificate =
        authority.sign(&request.request, id, &[], MemberRole::Worker, now, time::Duration::HOUR)?;
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(authority.pair().cert.as_bytes())?)?;
    let chain = vec![CertificateDer::from_pem_slice(certificate.as_bytes())?];
    let config = net_tls::client(net_tls::ServerCheck::Roots(roots.into()))
        .with_client_auth_cert(chain, PrivateKeyDer::from_pem_slice(request.key.as_bytes())?)?;
    Ok(Tls::from_rustls(Arc::new(config)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn older_clusters_get_the_rules_and_keep_their_own() {
        let etc = tempfile::tempdir().unwrap();
        let read = |name| std::fs::read_to_string(etc.path().join(name)).unwrap_or_default();
        let upgrade_with = |name, text: &str| {
            std::fs::write(etc.path().join(name), text).unwrap();
            (0..2).for_each(|_| upgrade(etc.path()).unwrap());
            read("kv-client-cert-rules.json")
        };
        assert_eq!(upgrade_with("kv.env", "ETCD_NAME=own\n"), "");
        assert_eq!(upgrade_with("kv.env", OF_A_CLUSTER), RULES);
        assert_eq!(read("kv.env").matches(RULES_VARIABLE).count(), 1);
        for (open, settings) in [(UNIT_KEYS[0], ""), ("/mine/a", "FLEET_NO_WORKER_UNITS=true")] {
            let old = format!(
                r#"[{{"organizational_unit":"swarm-worker","write":{{"closed":["/mine/*"],"open":["{open}"]}}}}]"#
            );
            let new = upgrade_with("kv-client-cert-rules.json", &old);
            assert!(new.contains("/mine/*") && new.contains(SWARM_KEYS), "{new}");
            let rules: Vec<Rule> = serde_json::from_str(&new).unwrap();
            assert!(!rules[0].write.open.contains(&UNIT_KEYS[0].to_owned()), "{new}");
            assert_eq!(read("fleet.env").trim(), settings);
        }
        std::fs::remove_file(etc.path().join("fleet.env")).unwrap();
        let of_swarm_mode = RULES.replace("/registry/*", "/mine/*").replace("compact_rev_key", "mine");
        let new: Vec<Rule> =
            serde_json::from_str(&upgrade_with("kv-client-cert-rules.json", &of_swarm_mode)).unwrap();
        for keys in [&new[0].read, &new[0].write, &new[1].read] {
            assert!(LATER_KEYS.iter().chain(&["/mine/*"]).all(|key| keys.closed.contains(&key.to_string())));
        }
        assert_eq!(read("fleet.env"), "");

        let mut with_readable_units: Vec<Rule> = serde_json::from_str(RULES).unwrap();
        let closed = with_readable_units[1].read.closed.clone();
        with_readable_units[1]
            .read
            .closed
            .retain(|key| !UNIT_KEYS.contains(&key.as_str()) && key != ROLLOUT_KEYS);
        let old = serde_json::to_string(&with_readable_units).unwrap();
        let new: Vec<Rule> = serde_json::from_str(&upgrade_with("kv-client-cert-rules.json", &old)).unwrap();
        assert_eq!(new[1].read.closed, closed);
        assert!(!new[0].read.closed.contains(&UNIT_KEYS[0].to_owned()), "workers must read their units");
    }
}
