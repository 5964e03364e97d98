//! The workstation's part of a restore or a recovery, which [`swarm_node::restore`] describes: it corrects the
//! snapshot, delivers it to the managers, and then only watches. It keeps no state that a repetition would need.

mod copies;
mod manager;

use std::collections::BTreeSet;
use std::time::Duration;

use fleet_join::{Authority, Issued};
use kv_snapshot::Snapshot;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::progress::Printer;
use machine_core::cluster::Cluster;
use machine_types::MachineName;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use swarm_node::record::Record;
use swarm_node::restore::corrections::{Admissions, Present};
use swarm_node::restore::{Origin, Request, Testimony};
use time::OffsetDateTime;
use uuid::Uuid;

use crate::keyring::Keyring;
use crate::kv::{Kv, eventually};
use crate::unfinished::{Command, Note};
use crate::{applications, joined, older_images, turn, users};
pub(crate) use copies::{StoreCopy, keep_earlier, open as open_snapshot};
pub(crate) use manager::Manager;

/// How long to wait for the members to read the snapshot and elect a leader.
const SERVE_TIMEOUT: Duration = Duration::from_secs(600);

/// What a new store is made of.
pub(crate) struct Sources<'a> {
    pub(crate) cluster: &'a Cluster,
    /// The snapshot that has the new store's data.
    pub(crate) data: &'a [u8],
    /// The newest copy of the store that is replaced, if any could be read.
    pub(crate) present: Option<&'a StoreCopy>,
    pub(crate) testimonies: Vec<Testimony>,
    pub(crate) keyring: &'a Keyring,
    /// The machines that the operation removes from the cluster.
    pub(crate) lost: &'a [MachineName],
    /// The prefixes whose keys are taken from `present`.
    pub(crate) kept_prefixes: &'a [String],
    /// The command that replaces the store, and what it still has to do once the new store serves.
    pub(crate) remainder: (Command, Option<&'a Note>),
}

/// A corrected snapshot that no manager has got yet.
pub(crate) struct Replacement<'a> {
    context: &'a Context,
    cluster: &'a MachineName,
    managers: &'a [Manager],
    snapshot: Vec<u8>,
    /// The request without the fields that differ between the managers.
    request: Request,
}

impl<'a> Replacement<'a> {
    /// Prepares a new store for these managers, and warns of what it cannot keep. Changes nothing.
    pub(crate) fn prepare(
        context: &'a Context,
        sources: Sources<'a>,
        managers: &'a [Manager],
    ) -> Result<Self, Failure> {
        let cluster = sources.cluster;
        let damaged = |error: std::io::Error| Failure::because("could not read the snapshot", &error);
        let mut snapshot = copies::open(context, sources.data)?;
        let backup = Admissions::of(&snapshot).map_err(damaged)?;
        let present = describe_present(context, &sources)?;
        let corrected = backup.corrected(&present);
        let mut next = corrected.admissions;
        for manager in managers {
            reject_removed(context, cluster, &next, manager.name())?;
        }
        let links = next.key_links();
        let record = sources.keyring.choose(backup.record(), present.admissions.record(), &links);
        if !record.opens_secrets {
            eprintln!(
                "warning: this storage path lacks the CA under which the backup was taken: unless these machines once had that CA, \
                 its secrets and configs cannot be read and must be created again"
            );
        }
        next.set_record(record.record.as_ref());
        warn_of_credentials(&cluster.name, &corrected.suspended_users, &backup, &present);

        let mut request = Request::default();
        request.id = Uuid::new_v4().simple().to_string();
        let mut origin = Origin::default();
        origin.id.clone_from(&request.id);
        origin.source = checksum(sources.data);
        next.set_origin(&origin);
        // Clients may have seen newer revisions than any copy has. The bump overtakes them all, which ends their
        // watches, so that they read their keys again.
        let newest = snapshot.revision().max(sources.present.map_or(0, |copy| copy.revision));
        let revision = newest + kv_api::restored::REVISION_BUMP;
        let edit = |snapshot: &mut Snapshot| {
            next.write(snapshot, &backup)?;
            // The command that held the lock when the snapshot was taken may be long gone.
            snapshot.delete(turn::KEY.into())?;
            match &sources.remainder {
                (command, Some(note)) => snapshot.put(command.key(), note.text()),
                (command, None) => snapshot.delete(command.key()),
            }
        };
        edit(&mut snapshot).map_err(damaged)?;
        if let Some(keys) = record.record.as_ref().and_then(|it| sources.keyring.data_keys(it, &links)) {
            keys.reseal_snapshot(&mut snapshot).map_err(damaged)?;
        }
        if let Some(present) = sources.present
            && !sources.kept_prefixes.is_empty()
        {
            let present = copies::open(context, &present.bytes)?;
            for prefix in sources.kept_prefixes {
                snapshot.copy_prefix(&present, prefix).map_err(damaged)?;
            }
        }
        snapshot.raise_revision(revision);

        let address =
            |manager: &Manager| (manager.name().to_string(), cluster.members[manager.name()].address);
        request.members = managers.iter().map(address).collect();
        request.is_copied = sources.present.is_some();
        request.users = next.users();
        let serials = next.revoked_serials(present.now);
        request.revocations = sign(&serials, revision, record.record.as_ref(), &sources.keyring.present)?;
        let snapshot = snapshot.encode().map_err(damaged)?;
        Ok(Self { context, cluster: &cluster.name, managers, snapshot, request })
    }

    /// Returns the new store's token.
    pub(crate) fn token(&self) -> &str {
        &self.request.id
    }

    /// Delivers the request to every manager. If this fails or is interrupted, the managers either all keep the old
    /// store or all replace it.
    pub(crate) fn deliver(&self, printer: &Printer) -> Result<(), Failure> {
        let requests = self.requests();
        if self.has_older_images() {
            return older_images::store::replace(self.context, &requests, &self.snapshot, printer);
        }
        for (manager, request) in requests.iter().rev() {
            self.context.cancel().check()?;
            if request.is_first {
                printer.step("replacing the store");
            }
            manager.deliver(request, &self.snapshot)?;
            tracing::debug!(target: "step", is_first = request.is_first, "request delivered");
        }
        Ok(())
    }

    /// Waits until every manager serves the new store.
    pub(crate) fn wait(&self) -> Result<(), Failure> {
        for manager in self.managers {
            let name = manager.name();
            eventually(self.context, SERVE_TIMEOUT, || {
                let origin =
                    crate::kv::Kv::call_member(self.context, self.cluster, &manager.machine, Origin::read);
                let is_new = origin.is_ok_and(|origin| origin.is_some_and(|it| it.id == self.request.id));
                if is_new && Kv::of(self.context, self.cluster)?.status(name)?.leader != 0 {
                    return Ok(());
                }
                Err(Failure::new(format!("the kv of `{name}` does not serve the new store"))
                    .hint(format!("look at `rmachine ssh {name} journalctl -u kv.service -u fleet.service`")))
            })?;
        }
        if self.has_older_images() {
            older_images::store::finish(&self.requests())?;
        }
        Ok(())
    }

    fn requests(&self) -> Vec<(&Manager, Request)> {
        let with_request = |(index, manager): (usize, &'a Manager)| {
            let mut request = self.request.clone();
            request.name = manager.name().to_string();
            request.is_first = index == 0;
            (manager, request)
        };
        self.managers.iter().enumerate().map(with_request).collect()
    }

    fn has_older_images(&self) -> bool {
        self.managers.iter().any(|manager| manager.has_older_image)
    }
}

/// Returns the checksum with which a snapshot ends, in hexadecimal digits.
pub(crate) fn checksum(snapshot: &[u8]) -> String {
    snapshot[snapshot.len().saturating_sub(32)..].iter().map(|byte| format!("{byte:02x}")).collect()
}

fn describe_present(context: &Context, sources: &Sources<'_>) -> Result<Present, Failure> {
    let cluster = sources.cluster;
    let id = |name: &MachineName| joined::fleet_id(context, name, cluster.members.get(name)?);
    let mut present = Present::default();
    present.admissions = sources.present.map(|copy| copy.admissions.clone()).unwrap_or_default();
    present.testimonies.clone_from(&sources.testimonies);
    present.removed_users = users::remembered(context, &cluster.name)?;
    present.revoked = applications::remembered(context, &cluster.name)?;
    present.machines = cluster.members.keys().filter_map(id).collect();
    present.lost = sources.lost.iter().filter_map(id).collect();
    present.ca.clone_from(&sources.keyring.present.pair().cert);
    present.now = OffsetDateTime::now_utc().unix_timestamp();
    Ok(present)
}

/// Fails if the new store would refuse one of its own members. The workstation's record is then out of date.
fn reject_removed(
    context: &Context,
    cluster: &Cluster,
    next: &Admissions,
    name: &MachineName,
) -> Result<(), Failure> {
    if joined::fleet_id(context, name, &cluster.members[name]).is_some_and(|id| next.is_removed(&id)) {
        return Err(Failure::new(format!("`{name}` was removed from the cluster, as another manager knows"))
            .hint(format!("remove it here too with `rmachine rm -f {name}`")));
    }
    Ok(())
}

fn warn_of_credentials(cluster: &MachineName, suspended: &[String], backup: &Admissions, present: &Present) {
    if !suspended.is_empty() {
        eprintln!(
            "warning: these users of the backup need a new token from `rmachine cluster user add --cluster {cluster} NAME`, because \
             they may have been removed since: {}",
            suspended.join(", ")
        );
    }
    if backup.has_applications() && !backup.is_same_swarm(&present.admissions) {
        eprintln!(
            "warning: a certificate that another workstation revoked may be valid again: see `rmachine cluster cert ls --cluster {cluster}`"
        );
    }
}

/// Signs a revocation list with each CA of the swarm's record, or with `own` if there is no record.
fn sign(
    serials: &[String],
    number: i64,
    record: Option<&Record>,
    own: &Authority,
) -> Result<String, Failure> {
    let list = |ca: &Authority| ca.revocation_list(serials, number.unsigned_abs(), OffsetDateTime::now_utc());
    let lists = match record.and_then(|record| record.authorities(own).ok()) {
        Some(authorities) => authorities.iter().map(list).collect(),
        None => list(own),
    };
    lists.map_err(|error| Failure::because("could not sign the list of revoked certificates", &error))
}

/// Returns the removals of users that a worker knows. A worker is trusted with nothing else, and cannot lock out the
/// administrator who runs the command.
pub(crate) fn removals_only(context: &Context, cluster: &MachineName, testimony: Testimony) -> Testimony {
    let own = CertificateDer::from_pem_file(context.store.cluster(cluster).join("cert.pem")).ok();
    let own: BTreeSet<String> =
        own.and_then(|der| Issued::of(&der)).map(|it| it.serial).into_iter().collect();
    let mut removals = Testimony::default();
    removals.users.removed = &testimony.users.removed - &own;
    removals
}
