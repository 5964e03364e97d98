//! `rmachine cluster cert renew`: replaces an application's certificate in the swarm secrets that hold it.
//!
//! A secret keeps its name, so that stack files stay valid. Secrets cannot be changed, so the services move to an interim
//! secret and back. A certificate is revoked only when no service has it any more, and before its secret is removed. The
//! secrets are recognised by their contents, so a repeated command finds whatever an interrupted one has left.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use clap::Args;
use engine_client::Request;
use machine_cluster::applications::{Applications, Record, State};
use machine_cluster::quorum::Observation;
use machine_control::failure::Failure;
use machine_pki::Certificate;
use machine_types::MachineName;
use serde_json::{Value, json};
use uuid::Uuid;

use super::issue::{self, BUNDLE_START, Issue};
use crate::deploy::secrets;
use crate::deploy::swarm::{Swarm, id_of, name_of};

/// The label in which an interim secret names the secret that it stands in for.
const INTERIM_LABEL: &str = "rmachine.renews";

/// Flags of `cluster cert renew`.
#[derive(Debug, Args)]
pub(super) struct Renew {
    /// Name of the cluster [default: the current one]
    #[arg(long, value_name = "NAME", required = false)]
    pub(super) cluster: MachineName,
    /// Name of the application
    name: String,
    /// Seconds to wait for each update of a service
    #[arg(long, default_value_t = 600, value_name = "SECONDS")]
    timeout: u64,
}

pub(super) fn renew(
    applications: &Applications<'_>,
    observation: &Observation,
    args: &Renew,
) -> Result<(), Failure> {
    let Renew { cluster, name, .. } = args;
    let swarm = Swarm::connect(applications.context, cluster)?;
    let mut listed = applications.list()?;
    listed.retain(|(record, _)| record.name == *name);
    let mut found = swarm.list(&Request::get("/secrets"))?;
    let mut contents = applications.read_secrets(&Vec::from_iter(found.iter().map(id_of)))?;
    contents.retain(|_, content| listed.iter().any(|(record, _)| holds(content, record)));
    listed.retain(|(record, _)| contents.values().any(|content| holds(content, record)));
    found.retain(|secret| contents.contains_key(id_of(secret)));

    let by_hand = format!(
        "replace it by hand, with `rmachine cluster cert issue --cluster {cluster} {name} --prefix PREFIX`"
    );
    let Some((newest, _)) = listed.last() else {
        return Err(Failure::new(format!("no swarm secret has a certificate of `{name}`")).hint(by_hand));
    };
    if !contents.values().all(|content| content.starts_with(BUNDLE_START.as_bytes())) {
        return Err(Failure::new(format!("a secret has a certificate of `{name}` in a format of its own"))
            .hint(by_hand));
    }
    if listed.iter().any(|(record, _)| record.prefix != newest.prefix) {
        return Err(Failure::new(format!("the secrets of `{name}` open different prefixes")).hint(by_hand));
    }
    let texts = issue::create(applications, observation, &successor(cluster, newest)?)?;
    let data = BASE64_STANDARD.encode(format!("{BUNDLE_START}{}", texts.concat()));
    let revoke = || {
        for (record, _) in listed.iter().filter(|(_, state)| *state != State::Revoked) {
            applications.revoke(&record.issued)?;
            eprintln!("certificate {} of `{name}` is revoked", record.issued.serial);
        }
        Ok(())
    };
    replace(&swarm, &found, &data, Duration::from_secs(args.timeout), revoke).map_err(|failure| {
        failure.hint("the renewal is unfinished: repeat this command before you deploy those services again")
    })
}

fn holds(content: &[u8], record: &Record) -> bool {
    String::from_utf8_lossy(content).contains(record.certificate.trim())
}

/// Returns the request for a certificate with the same prefix and lifetime.
fn successor(cluster: &MachineName, record: &Record) -> Result<Issue, Failure> {
    let damaged = || Failure::new(format!("the record of certificate {} is damaged", record.issued.serial));
    // Only the dates are needed, so the certificate stands in for its CA, which may have been replaced.
    let old = Certificate::read(&record.certificate, &record.certificate).map_err(|_| damaged())?;
    Ok(Issue {
        cluster: cluster.clone(),
        name: record.name.clone(),
        prefix: record.prefix.parse().map_err(|_| damaged())?,
        days: (old.not_after - old.not_before).whole_days().max(1).try_into().map_err(|_| damaged())?,
        output: None,
    })
}

/// Gives the secrets the content `data`, and calls `revoke` once no service has their old contents.
fn replace(
    swarm: &Swarm<'_>,
    found: &[Value],
    data: &str,
    limit: Duration,
    revoke: impl FnOnce() -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut interims = Vec::new();
    for (name, old) in by_lasting_name(found) {
        let interim_name = format!("renewal-{:.13}", Uuid::new_v4().to_string());
        let mut spec = json!({ "Name": interim_name, "Labels": old[0]["Spec"]["Labels"], "Data": data });
        spec["Labels"][INTERIM_LABEL] = name.into();
        let ids = Vec::from_iter(old.into_iter().map(id_of));
        interims.push((name, secrets::supersede(swarm, &ids, &spec, limit)?, spec));
    }
    revoke()?;
    for secret in found {
        swarm.remove("secret", name_of(secret), id_of(secret))?;
    }
    for (name, id, interim) in interims {
        let mut labels = interim["Labels"].as_object().cloned().unwrap_or_default();
        labels.remove(INTERIM_LABEL);
        secrets::supersede(swarm, &[&id], &json!({ "Name": name, "Labels": labels, "Data": data }), limit)?;
        swarm.remove("secret", name_of(&interim), &id)?;
    }
    Ok(())
}

fn by_lasting_name(secrets: &[Value]) -> BTreeMap<&str, Vec<&Value>> {
    let mut groups: BTreeMap<&str, Vec<&Value>> = BTreeMap::new();
    for secret in secrets {
        let name = secret["Spec"]["Labels"][INTERIM_LABEL].as_str().unwrap_or(name_of(secret));
        groups.entry(name).or_default().push(secret);
    }
    groups
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interrupted_renewal_ends_under_the_secrets_own_name() {
        let interim = json!({ "Spec": { "Name": "renewal-1", "Labels": { INTERIM_LABEL: "store" } } });
        let secrets = [json!({ "Spec": { "Name": "store" } }), interim];
        assert_eq!(by_lasting_name(&secrets), [("store", Vec::from_iter(&secrets))].into());
        assert_eq!(Vec::from_iter(by_lasting_name(&secrets[1..]).into_keys()), ["store"]);
    }
}
