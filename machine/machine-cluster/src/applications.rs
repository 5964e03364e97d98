//! Records the certificates that were issued to applications, so that they can be listed and revoked.
//!
//! The record is stored in kv beside the machines' certificates: workers cannot read it, a restore does not roll it
//! back, and every manager's fleetd turns the revocations into its member's CRL. It holds no private key.

use std::collections::{BTreeMap, BTreeSet};

use fleet_join::Issued;
use machine_control::context::Context;
use machine_control::failure::{self, Failure};
use machine_control::machine::Machine;
use machine_pki::Certificate;
use machine_types::MachineName;
use scaled_timeout::scaled;
use serde::{Deserialize, Serialize};
use swarm_node::cluster::Cluster;
use time::{Duration, OffsetDateTime};

use crate::keyring::Keyring;
use crate::kv::Kv;

/// The file in the cluster's directory that lists the certificates which this workstation knows to be revoked.
const REMEMBERED: &str = "revoked-certificates.json";
/// The timeout for reading the record. `status` must not wait long for a member that has just failed.
const READ_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(8);
/// How early `status` warns that a certificate will expire. For a short-lived certificate, the warning is limited to
/// the last third of its lifetime.
const NOTICE: Duration = Duration::days(30);

/// One certificate, stored under its serial number.
#[derive(Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Record {
    pub name: String,
    pub prefix: String,
    #[serde(flatten)]
    pub issued: Issued,
    /// The certificate, in PEM.
    pub certificate: String,
}

impl Record {
    /// Creates the record for the application `name`, which may use the keys below `prefix`.
    pub fn new(name: String, prefix: String, issued: Issued, certificate: String) -> Self {
        Self { name, prefix, issued, certificate }
    }
}

/// Whether the members accept a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum State {
    Valid,
    Expiring,
    Expired,
    OtherCa,
    Revoked,
}

impl State {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Valid => "valid",
            Self::Expiring => "about to expire",
            Self::Expired => "expired",
            Self::OtherCa => "from a former CA",
            Self::Revoked => "revoked",
        }
    }

    fn of(certificate: &str, ca: &str, now: OffsetDateTime) -> Self {
        let certificate = Certificate::read(certificate, ca).ok().filter(|it| it.signed_by_authority);
        let Some(Certificate { not_before, not_after, .. }) = certificate else { return Self::OtherCa };
        match not_after - now {
            left if left.is_negative() => Self::Expired,
            left if left < NOTICE.min((not_after - not_before) / 3) => Self::Expiring,
            _ => Self::Valid,
        }
    }
}

/// A client for one cluster's application certificates, which uses the kv member on one machine.
pub struct Applications<'a> {
    pub context: &'a Context,
    pub cluster: &'a MachineName,
    pub(crate) member: &'a MachineName,
}

impl<'a> Applications<'a> {
    /// Creates a client. `member` is the machine whose kv is queried.
    pub fn new(context: &'a Context, cluster: &'a MachineName, member: &'a MachineName) -> Self {
        Self { context, cluster, member }
    }

    /// Lists the certificates, sorted by name and then from oldest to newest. This workstation remembers the
    /// revocations that it sees, and repeats those that a recovery or the replacement of all machines has lost.
    pub fn list(&self) -> Result<Vec<(Record, State)>, Failure> {
        let ca = machine_store::read(&self.context.store.cluster(self.cluster).join("ca.pem"))?;
        let ca = String::from_utf8_lossy(&ca);
        let now = OffsetDateTime::now_utc();
        let (stored, revoked) = self.call(async |store| {
            let read = async { Ok((store.applications::<Record>().await?, store.revoked_serials().await?)) };
            tokio::time::timeout(scaled(READ_TIMEOUT), read)
                .await
                .map_err(|_| kv_client::Error::Timeout(scaled(READ_TIMEOUT)))?
        })?;
        let revoked_here = remembered(self.context, self.cluster)?;
        // New machines have the old CA, but a store that has never heard of its certificates.
        let is_unknown = |issued: &&Issued| {
            !revoked.contains(&issued.serial) && stored.iter().all(|record| record.issued != **issued)
        };
        for issued in
            revoked_here.iter().filter(is_unknown).filter(|it| it.valid_until > now.unix_timestamp())
        {
            self.call(async |store| store.revoke_certificate(issued).await)?;
        }
        let mut listed = Vec::new();
        for record in stored {
            let mut is_revoked = revoked.contains(&record.issued.serial);
            if is_revoked && !revoked_here.contains(&record.issued) {
                failure::warn(self.remember(&record.issued));
            }
            if !is_revoked && revoked_here.contains(&record.issued) {
                self.call(async |store| store.revoke_certificate(&record.issued).await)?;
                eprintln!("note: the store had lost the revocation of `{}`, so it was repeated", record.name);
                is_revoked = true;
            }
            let state = if is_revoked { State::Revoked } else { State::of(&record.certificate, &ca, now) };
            listed.push((record, state));
        }
        listed.sort_by(|(a, _), (b, _)| a.name.cmp(&b.name));
        Ok(listed)
    }

    /// Records a certificate, and denies workers access to its key prefix. If the prefix already has an unrevoked
    /// certificate, this is a renewal, and the workers' access stays unchanged.
    pub fn add(&self, record: &Record) -> Result<(), Failure> {
        if !self
            .list()?
            .iter()
            .any(|(other, state)| other.prefix == record.prefix && *state != State::Revoked)
        {
            self.call(async |store| store.close_prefix(&record.prefix).await)?;
        }
        self.call(async |store| store.add_application(&record.issued.serial, record).await)
    }

    pub fn revoke(&self, issued: &Issued) -> Result<(), Failure> {
        self.call(async |store| store.revoke_certificate(issued).await)?;
        self.remember(issued)
    }

    fn remember(&self, issued: &Issued) -> Result<(), Failure> {
        let mut all = remembered(self.context, self.cluster)?;
        all.push(issued.clone());
        let file = self.context.store.cluster(self.cluster).join(REMEMBERED);
        Ok(machine_store::write_atomic(&file, serde_json::json!(all).to_string().as_bytes(), 0o600)?)
    }

    /// Returns the contents of these swarm secrets, by their ids. Docker's API never shows them.
    pub fn read_secrets(&self, ids: &[&str]) -> Result<BTreeMap<String, Vec<u8>>, Failure> {
        let authority = Keyring::of(self.context, self.cluster)?.present;
        self.call(async |store| {
            let mut contents = BTreeMap::new();
            if store.record().await?.is_none() {
                return Ok(contents);
            }
            let keys = store.data_keys(&authority).await?;
            for id in ids {
                if let Some(sealed) = store.client().get(swarm_store::keys::data(id)).await? {
                    // A secret that cannot be opened is of no use to a service either.
                    contents.extend(keys.open(id, &sealed.value).ok().map(|plain| ((*id).to_owned(), plain)));
                }
            }
            Ok(contents)
        })
    }

    /// Returns the certificate problems for `status`. An unreachable store is not included, since `status` reports that
    /// itself.
    pub fn problems(&self) -> Vec<String> {
        problems(self.cluster, &self.list().unwrap_or_default())
    }

    /// Returns the endpoints at which applications reach the voting members.
    pub fn endpoints(&self) -> Result<Vec<String>, Failure> {
        let voters = self
            .call(async |store| Ok(store.client().members().await?))?
            .into_iter()
            .filter(|it| !it.is_learner);
        Ok(Vec::from_iter(voters.flat_map(|member| member.client_ur_ls).collect::<BTreeSet<_>>()))
    }

    fn call<T>(&self, work: impl AsyncFnOnce(Cluster) -> anyhow::Result<T>) -> Result<T, Failure> {
        let machine = Machine::load(self.context, self.member)?;
        Kv::call_member(self.context, self.cluster, &machine, async |client| {
            work(Cluster(client.clone())).await
        })
    }
}

/// Returns the certificates that this workstation knows to be revoked. A restore or a recovery keeps them revoked even if
/// every store that knew of it is lost.
pub(crate) fn remembered(context: &Context, cluster: &MachineName) -> Result<Vec<Issued>, Failure> {
    let file = context.store.cluster(cluster).join(REMEMBERED);
    if !machine_store::is_there(&file)? {
        return Ok(Vec::new());
    }
    serde_json::from_slice(&machine_store::read(&file)?)
        .map_err(|error| Failure::because(format!("{} is damaged", file.display()), &error))
}

/// Returns one line for each application that needs a new certificate.
fn problems(cluster: &MachineName, listed: &[(Record, State)]) -> Vec<String> {
    let applications = listed.chunk_by(|(a, _), (b, _)| a.name == b.name);
    let lacking = applications.filter(|all| all.iter().all(|(_, state)| *state != State::Valid));
    let newest = lacking.filter_map(|all| all.iter().rfind(|(_, state)| *state != State::Revoked));
    let problem = |(Record { name, .. }, state): &(Record, State)| {
        format!(
            "the certificate of application `{name}` is {}: `rmachine cluster cert renew --cluster {cluster} {name}`, \
             or `rmachine cluster cert revoke --cluster {cluster} {name}`",
            state.as_str()
        )
    };
    newest.map(problem).collect()
}

#[cfg(test)]
mod tests {
    use fleet_join::Authority;

    use super::*;

    #[test]
    fn the_state_follows_the_time_and_the_ca() {
        let now = OffsetDateTime::now_utc();
        let [ca, rotated] = ["a", "b"].map(|name| Authority::create(name, now).expect("a CA"));
        let prefix = "/a/".parse().expect("a prefix");
        for (life, age, trusted, expected) in [
            (365, 334, &ca, State::Valid),
            (365, 336, &ca, State::Expiring),
            (365, 366, &ca, State::Expired),
            (7, 1, &ca, State::Valid),
            (7, 1, &rotated, State::OtherCa),
        ] {
            let pair = ca.issue_to_application("a", &prefix, now, Duration::days(life)).expect("signed");
            assert_eq!(State::of(&pair.cert, &trusted.pair().cert, now + Duration::days(age)), expected);
        }
    }

    #[test]
    fn only_an_application_without_a_successor_is_a_problem() {
        let listed = [
            ("due", State::Expired),
            ("due", State::Expiring),
            ("gone", State::Revoked),
            ("renewed", State::OtherCa),
            ("renewed", State::Valid),
        ]
        .map(|(name, state)| {
            let issued = Issued { serial: String::new(), valid_until: 0 };
            (Record { name: name.into(), prefix: "/a/".into(), issued, certificate: String::new() }, state)
        });
        let found = problems(&"demo".parse().expect("a name"), &listed);
        assert!(found.len() == 1 && found[0].contains("`due` is about to expire"), "{found:?}");
    }
}
