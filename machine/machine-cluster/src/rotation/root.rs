//! Replaces the cluster's CA as `docker swarm ca --rotate` does. The new CA is created on this workstation, so the
//! workstation can reach the machines at every step without fetching that CA over ssh.

use fleet_join::{Authority, Holder};
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Method, Request};
use kv_client::Tls;
use machine_control::failure::{Failure, chain};
use machine_control::tasks::runtime;
use machine_core::ports::FLEET_PORT;
use serde_json::json;
use swarm_node::cluster::Cluster as Swarm;
use swarm_node::fingerprint;
use time::OffsetDateTime;

use super::{Journal, Rotation};
use crate::connection::{Connection, TIMEOUT};
use crate::kv::{self, Kv, eventually};
use crate::{authority, cluster, joined, keyring, keys, roles, users};

const OLD_ROOT: &str = "old-root";
const NEW_ROOT: &str = "new-root";

/// Returns the fingerprints of the old and the new CA, as far as the journal has them.
pub(super) fn fingerprints(journal: &Journal) -> impl Iterator<Item = String> {
    let new = journal.get::<[String; 2]>(NEW_ROOT).map(|[cert, _]| cert);
    let roots = journal.get::<String>(OLD_ROOT).into_iter().chain(new);
    roots.filter_map(|root| Some(fingerprint(&fleet_join::canonical_pem(&root).ok()?)))
}

/// Returns the new CA, once [`replace`] has succeeded.
pub(super) fn new_authority(journal: &Journal) -> Result<Authority, Failure> {
    let lost = || Err(Failure::new("the rotation's journal lacks the new CA"));
    let [cert, key]: [String; 2] = journal.value(NEW_ROOT, lost)?;
    Authority::load(&cert, &key).map_err(|error| Failure::because("the cluster's new CA is unusable", &error))
}

pub(super) fn replace(rotation: &Rotation<'_>) -> Result<(), Failure> {
    let Rotation { context, cluster, journal, .. } = rotation;
    let directory = context.store.cluster(cluster);
    let now = OffsetDateTime::now_utc();
    let failed = |error| Failure::because("could not create the cluster's new CA", &error);
    let old_root: String = journal.value(OLD_ROOT, || {
        let old = keys::authority_pair(context, cluster)?;
        keyring::keep(&directory, &old)?;
        Ok(old.cert)
    })?;
    let [cert, key]: [String; 2] = journal.value(NEW_ROOT, || {
        // The new root needs a unique subject, because revocation lists are matched to their root by subject.
        let new = Authority::create(&swarm_node::new_id(), now).map_err(failed)?;
        Ok([new.pair().cert.clone(), new.pair().key.clone()])
    })?;
    let new = Authority::load(&cert, &key).map_err(failed)?;
    let client = new.issue("rmachine client", Holder::Admin, now).map_err(failed)?;
    let roots = journal.file("roots.pem", &format!("{old_root}\n{cert}"))?;
    let client = journal.file("client.pem", &(client.cert + &client.key))?;
    let tls = Tls::from_files(&roots, Some(&client), Some(&client))
        .map_err(|error| Failure::because("the cluster's new keys are unusable", &error))?;
    let members = Kv::without_renewal(context, cluster)?.with_tls(tls);
    let connect = || members.connect(TIMEOUT);

    rotation.printer.step("replacing its CA");
    // If the store already accepts the new certificate, the rotation has begun and `begin` is skipped.
    eventually(context, TIMEOUT * 3, || connect().map(drop).or_else(|_| begin(rotation, &new)))?;
    eventually(context, rotation.limit, || check_followed(rotation, &connect()?, &cert))?;
    eventually(context, TIMEOUT * 3, || {
        connect()?.call(async |client| Swarm(client.clone()).delete_invitations().await)
    })?;
    if keys::is_login(&directory) {
        return eventually(context, TIMEOUT * 3, || users::enrol_again(context, cluster, &new));
    }
    authority::store(&directory, &new)
}

fn begin(rotation: &Rotation<'_>, new: &Authority) -> Result<(), Failure> {
    let Rotation { context, cluster, .. } = rotation;
    let store = Connection::open(context, cluster, TIMEOUT)?;
    let record = store.call(async |client| Swarm(client.clone()).record().await)?;
    let mut swarm =
        record.ok_or_else(|| Failure::new("its machines are too old for this; upgrade them"))?.swarm;
    swarm.spec.ca_config.signing_ca_cert.clone_from(&new.pair().cert);
    swarm.spec.ca_config.signing_ca_key.clone_from(&new.pair().key);
    let at = roles::confirmed_managers(context, cluster)?
        .first()
        .and_then(|it| cluster::endpoint(it, FLEET_PORT))
        .ok_or_else(|| Failure::new("no manager answers"))?;
    let url = format!("https://{at}/swarm/update?version={}", swarm.version.index);
    let mut request = Request::new(json!(swarm.spec).to_string());
    *request.method_mut() = Method::POST;
    request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    let tls = kv::tls(&context.store.cluster(cluster))?;
    match runtime()?.block_on(kv_client::fetch::send(&url, request, Some(&tls), TIMEOUT)) {
        Ok((200, ..)) => Ok(()),
        Ok((_, _, text)) => Err(Failure::new(format!("the swarm refuses a new CA: {}", text.trim()))),
        Err(error) => Err(Failure::new(chain(&error))),
    }
}

/// Returns an error unless every machine trusts only this root CA.
fn check_followed(rotation: &Rotation<'_>, store: &Connection, root: &str) -> Result<(), Failure> {
    let roots = store.call(async |client| Swarm(client.clone()).roots().await)?;
    let reports = store.call(async |client| Swarm(client.clone()).reports().await)?;
    let prints: Vec<String> = roots.iter().map(|root| fingerprint(root)).collect();
    for (name, member) in &cluster::load(rotation.context, rotation.cluster)?.members {
        let report = joined::fleet_id(rotation.context, name, member).and_then(|id| reports.get(&id));
        if report.is_none_or(|it| it.roots != prints || Some(&it.issuer) != prints.first()) {
            return Err(Failure::new(format!("`{name}` has not followed the change of the CA"))
                .hint(format!("start it, or look at `rmachine ssh {name} journalctl -u fleet.service`")));
        }
    }
    if roots != [root] {
        return Err(Failure::new("the change of the CA waits for a node")
            .hint("on a manager, remove the nodes that `docker node ls` shows as down"));
    }
    Ok(())
}
