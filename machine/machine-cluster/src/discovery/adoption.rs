//! Adopts a cluster that formed by itself from a shared config. The cluster is imported into the storage path that
//! wrote that config.
//!
//! The shared secret authenticates the machines' responses, which contain their CA and their ssh host keys. The
//! workstation authenticates with its ssh key, so the secret alone gives no access to the CA's key. All members must
//! report the same CA. Once the secret has expired it is no longer trusted, and the user supplies the CA's fingerprint
//! from a machine's console.

use std::net::Ipv4Addr;
use std::path::Path;
use std::time::Duration;

use fleet_discover::survey::{self, Answer};
use fleet_discover::{Settings, agreed_cluster};
use fleet_join::Authority;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::tasks::runtime;
use machine_ssh::{HostKey, Session, SshError, Target};
use machine_store::write_atomic;
use machine_types::MachineName;

use super::config::{LOGIN_KEY, SETTINGS, URL, directory, pending};
use super::hints::call;
use crate::{cluster, joined, keys};

const MEMBERS_TIMEOUT: Duration = Duration::from_secs(10);
const SSH_TIMEOUT: Duration = Duration::from_secs(30);

/// Adopts each cluster that has formed since its config was written. If `only` is given, considers only that cluster.
/// Prints the reason if a cluster cannot be adopted.
pub fn adopt_formed(context: &Context, only: Option<&MachineName>) {
    let entries = std::fs::read_dir(context.store.root().join("clusters")).into_iter().flatten().flatten();
    let names = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<MachineName>().ok());
    for name in names.filter(|name| only.is_none_or(|only| only == name)) {
        if let Err(failure) = adopt(context, &name, &[], None) {
            eprintln!("note: {}", failure.message);
        }
    }
}

/// Adopts a cluster. Returns false if the cluster has no config that awaits adoption. `addresses` replace the config's
/// list or token. With a `fingerprint`, only members that have the matching CA are considered.
pub fn adopt(
    context: &Context,
    name: &MachineName,
    addresses: &[Ipv4Addr],
    fingerprint: Option<&str>,
) -> Result<bool, Failure> {
    let Some(settings) = pending(context, name)? else { return Ok(false) };
    let failed = |failure: Failure| failure.within(&format!("cluster `{name}` has not been adopted"));
    let addresses = match (addresses, &settings.token) {
        ([], Some(token)) => call(token.addresses()).map_err(failed)?,
        ([], None) => settings.addresses.clone(),
        (given, _) => given.to_vec(),
    };
    let answers = runtime()?.block_on(survey::machines(&settings, &addresses));
    let managers = trusted_managers(name, &settings, answers, fingerprint).map_err(failed)?;
    let key = directory(context, name).join(LOGIN_KEY);
    let mut failure = Failure::new("none of its managers answers yet").hint(format!(
        "boot its machines, whose consoles say what they wait for; `rmachine cluster rm --cluster {name}` discards the config"
    ));
    for manager in &managers {
        match fetch_authority(manager, &key) {
            Ok(authority) => return save(context, name, &authority, manager).map(|()| true),
            Err(error) => failure = error,
        }
    }
    Err(failed(failure))
}

/// Returns the fingerprint of the CA of a cluster in the storage path.
pub fn fingerprint(context: &Context, name: &MachineName) -> Result<String, Failure> {
    cluster::load(context, name)?;
    let certificate = machine_store::read(&context.store.cluster(name).join("ca.pem"))?;
    Ok(swarm_node::fingerprint(&String::from_utf8_lossy(&certificate)))
}

fn trusted_managers(
    name: &MachineName,
    settings: &Settings,
    mut answers: Vec<Answer>,
    fingerprint: Option<&str>,
) -> Result<Vec<Answer>, Failure> {
    let unconfirmed = |reason: &str| {
        Failure::new(format!(
            "{reason}; run `rmachine discovery adopt --cluster {name} --fingerprint HEX` with the fingerprint on a \
             manager's console"
        ))
    };
    if let Some(fingerprint) = fingerprint {
        answers.retain(|answer| answer.peer.cluster.as_deref() == Some(fingerprint));
        if answers.is_empty() {
            return Err(Failure::new("no machine with that fingerprint answers")
                .hint("compare it with a manager's console"));
        }
    } else if settings.is_expired() {
        return Err(unconfirmed("its config has expired"));
    }
    let peers: Vec<_> = answers.iter().map(|answer| answer.peer.clone()).collect();
    agreed_cluster(&peers).map_err(|conflict| unconfirmed(&conflict))?;
    answers.retain(|answer| answer.is_manager);
    Ok(answers)
}

fn fetch_authority(manager: &Answer, login_key: &Path) -> Result<Authority, Failure> {
    let failed = format!("could not copy the CA from {}", manager.peer.address);
    let host_key = HostKey::from_public(&manager.host_key)
        .map_err(|_| Failure::new(format!("{failed}: it has no ssh host key yet")))?;
    let target = Target {
        address: (manager.peer.address, 22).into(),
        user: "root".into(),
        private_key: String::from_utf8_lossy(&machine_store::read(login_key)?).into_owned(),
        host_key: Some(host_key),
        limit: SSH_TIMEOUT,
    };
    let read = async {
        let session = Session::connect(&target).await?;
        let (_, certificate, _) = session.output("cat /var/lib/fleet/tls/ca.pem").await?;
        let (_, key, _) = session.output("cat /var/lib/fleet/tls/ca-key.pem").await?;
        session.close().await;
        Ok::<_, SshError>(Authority::load(
            &String::from_utf8_lossy(&certificate),
            &String::from_utf8_lossy(&key),
        ))
    };
    let authority = runtime()?
        .block_on(async { tokio::time::timeout(SSH_TIMEOUT, read).await })
        .map_err(|error| Failure::because(&failed, &error))?
        .map_err(|error| Failure::because(&failed, &error))?
        .map_err(|error| Failure::because(&failed, &error))?;
    if manager.peer.cluster != Some(swarm_node::fingerprint(&authority.pair().cert)) {
        return Err(Failure::new(format!("{failed}: it has another CA than the members named")));
    }
    Ok(authority)
}

/// Saves an adopted cluster. The adoption is complete once the cluster's record has a member, so an adoption that was
/// interrupted earlier runs again. If the interrupted attempt already wrote the record, its keys are kept.
fn save(
    context: &Context,
    name: &MachineName,
    authority: &Authority,
    manager: &Answer,
) -> Result<(), Failure> {
    let lock = cluster::lock(context, name)?;
    if pending(context, name)?.is_none() {
        return Ok(());
    }
    let pair = authority.pair();
    let directory = directory(context, name);
    if cluster::find(context, name)?.is_none() {
        write_atomic(&context.store.cluster(name).join("ca-key.pem"), pair.key.as_bytes(), 0o600)?;
        write_atomic(&context.store.cluster(name).join("ca.pem"), pair.cert.as_bytes(), 0o644)?;
        keys::cluster_keys(context, name)?;
        let mut record = cluster::new(name);
        record.network = Ipv4Addr::UNSPECIFIED;
        record.discovery = String::from_utf8_lossy(&machine_store::read(&directory.join(URL))?).into_owned();
        cluster::save(context, &record)?;
    } else if manager.peer.cluster != Some(fingerprint(context, name)?) {
        return Err(Failure::new(format!("an interrupted adoption of cluster `{name}` found another CA")));
    }
    drop(lock);
    joined::add_manager(context, name, &manager.peer.id, &manager.name, manager.peer.address)?;
    if pending(context, name)?.is_some() {
        return Err(Failure::new(format!(
            "could not record `{}` as a machine of cluster `{name}`",
            manager.name
        ))
        .hint("try again when no other command uses that name"));
    }
    if let Err(error) = std::fs::remove_file(directory.join(SETTINGS)) {
        tracing::debug!(%error, "the settings of an adopted cluster stay");
    }
    eprintln!("note: adopted cluster `{name}`, fingerprint {}", swarm_node::fingerprint(&pair.cert));
    joined::refresh_cluster(context, name, MEMBERS_TIMEOUT);
    crate::hardening::apply_defaults(context, name);
    joined::pin_managers(context, name);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_conflict_or_an_expired_secret_needs_the_fingerprint() {
        let answer = |cluster: &str, is_manager: bool| -> Answer {
            let peer =
                serde_json::json!({ "id": "a", "address": "10.0.0.1", "has_disk": true, "cluster": cluster });
            let answer =
                serde_json::json!({ "peer": peer, "name": "a", "is_manager": is_manager, "host_key": "" });
            serde_json::from_value(answer).expect("an answer")
        };
        for (expires, of_worker, fingerprint, expected) in [
            (i64::MAX, "x", None, Some(1)),
            (i64::MAX, "y", None, None),
            (i64::MAX, "y", Some("x"), Some(1)),
            (i64::MAX, "y", Some("y"), Some(0)),
            (i64::MAX, "x", Some("z"), None),
            (0, "x", None, None),
            (0, "x", Some("x"), Some(1)),
        ] {
            let settings = Settings::new("home".into(), 1, expires);
            let answers = vec![answer("x", true), answer(of_worker, false)];
            let managers =
                trusted_managers(&"home".parse().expect("a name"), &settings, answers, fingerprint);
            assert_eq!(managers.ok().map(|it| it.len()), expected, "{expires} {of_worker} {fingerprint:?}");
        }
    }
}
