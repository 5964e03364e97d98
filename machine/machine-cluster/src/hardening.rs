//! Gives a new cluster its safe settings, and removes the access that releases up to 0.4.0 gave to workers. An older
//! cluster may rely on that access, and keeps it until `rmachine cluster harden`. The settings that are newer than that
//! are planned by the command itself.

use std::collections::BTreeSet;

use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_control::ssh;
use machine_types::MachineName;

use crate::applications::{Applications, State};
use crate::connection::{Connection, TIMEOUT};
use crate::kv::Kv;
use crate::{cluster, keys, quorum};

/// A command that succeeds only on a release that supports the hardening rules. `fleetctl create-key` was added in the
/// same release as those rules.
const CHECK_RELEASE: &str = "PATH=/opt/rmachine/bin:$PATH; fleetctl create-key --help";

/// Gives a new cluster the safe settings that no script can depend on lacking. Failures are printed as warnings.
pub fn apply_defaults(context: &Context, cluster: &MachineName) {
    let apply = || {
        in_store(context, cluster, async |store| {
            store.confine_workers().await?;
            store.set_machine_defaults().await
        })
    };
    if let Err(failure) = crate::kv::retry(TIMEOUT, apply) {
        eprintln!(
            "warning: the cluster lacks its safe settings until `rmachine cluster harden --cluster {cluster}`: {}",
            failure.message
        );
    }
}

/// Reads or changes the settings in a cluster's store.
pub fn in_store<T>(
    context: &Context,
    cluster: &MachineName,
    work: impl AsyncFnOnce(swarm_node::cluster::Cluster) -> anyhow::Result<T>,
) -> Result<T, Failure> {
    Connection::open(context, cluster, TIMEOUT)?.membership(work)
}

/// Returns those of the `running` machines whose release is 0.5.0 or older. They ignore the settings that came later.
pub fn older_machines(kv: &Kv, running: &BTreeSet<MachineName>) -> Vec<MachineName> {
    let answers = kv.get_from_each("/access/features", |name| running.contains(name));
    answers.into_iter().filter(|(_, answer)| answer.is_err()).map(|(name, _)| name).collect()
}

/// Returns what workers can do until [`harden`], each as the end of a sentence that begins with "workers can". Returns
/// `None` if this workstation is not an administrator's, and so cannot see the settings.
pub fn openings(
    context: &Context,
    cluster: &MachineName,
    member: &MachineName,
) -> Result<Option<Vec<String>>, Failure> {
    if !keys::is_administrator(&context.store.cluster(cluster)) {
        return Ok(None);
    }
    let store = Connection::open(context, cluster, TIMEOUT)?;
    let missing = missing(&store, &Applications::new(context, cluster, member))?;
    Ok(Some(missing.iter().map(Opening::to_string).collect()))
}

/// Returns the warning about one of the [`openings`].
pub fn warning(cluster: &MachineName, opening: &str) -> String {
    format!("workers can {opening}: `rmachine cluster harden --cluster {cluster}` ends that")
}

/// Restricts a new cluster so that units submitted by workers cannot run on managers. Failures are printed as warnings.
pub fn confine_workers(context: &Context, cluster: &MachineName) {
    let confine = || {
        Connection::open(context, cluster, TIMEOUT)?.membership(async |store| store.confine_workers().await)
    };
    if let Err(failure) = crate::kv::retry(TIMEOUT, confine) {
        eprintln!(
            "warning: workers can run units on managers until `rmachine cluster harden --cluster {cluster}`: {}",
            failure.message
        );
    }
}

/// Returns a warning for each kind of access that hardening would take from workers. Each warning names the command to
/// run. `member` must be a machine whose store member is serving.
pub fn warnings(context: &Context, cluster: &MachineName, member: &MachineName) -> Vec<String> {
    // Errors are ignored here, because `status` reports an unresponsive store separately.
    let openings = openings(context, cluster, member).ok().flatten().unwrap_or_default();
    openings.iter().map(|opening| warning(cluster, opening)).collect()
}

/// Applies all missing restrictions, and reports each of them.
pub fn harden(context: &Context, cluster: &MachineName) -> Result<(), Failure> {
    let observation = quorum::require_majority(context, &cluster::load(context, cluster)?)?;
    for name in observation.statuses.keys() {
        ssh::shell(&Machine::load(context, name)?)?.root(CHECK_RELEASE).map_err(|_| {
            Failure::new(format!("the release on manager `{name}` would ignore these rules"))
                .hint("upgrade all machines with `rmachine upgrade` first")
        })?;
    }
    let (member, _) = observation.newest().ok_or_else(|| quorum::no_majority(&observation.quorum))?;
    let store = Connection::open(context, cluster, TIMEOUT)?;
    let missing = missing(&store, &Applications::new(context, cluster, member))?;
    for opening in &missing {
        store.membership(async |store| match opening {
            Opening::Prefix(prefix) => store.close_prefix(prefix).await,
            Opening::Units => store.confine_workers().await,
        })?;
        eprintln!("workers can no longer {opening}");
    }
    if missing.contains(&Opening::Units) {
        eprintln!(
            "hint: existing units stay where they are; review them with `rmachine fleetctl list-units`"
        );
    } else if missing.is_empty() {
        eprintln!("cluster `{cluster}` is hardened already");
    }
    Ok(())
}

/// Something that workers can do, and that a hardened cluster denies them.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Opening {
    Prefix(String),
    Units,
}

impl std::fmt::Display for Opening {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Prefix(prefix) => write!(f, "read and write an application's keys below `{prefix}`"),
            Self::Units => f.write_str("run units on managers"),
        }
    }
}

/// Returns the openings that this cluster has not closed.
fn missing(store: &Connection, applications: &Applications<'_>) -> Result<BTreeSet<Opening>, Failure> {
    let closed = store.membership(async |store| store.closed_prefixes().await)?;
    let in_use = applications.list()?.into_iter().filter(|(_, state)| *state != State::Revoked);
    let open = in_use.map(|(record, _)| record.prefix).filter(|prefix| !closed.contains(prefix));
    let is_confined = store.membership(async |store| store.are_workers_confined().await)?;
    Ok(open.map(Opening::Prefix).chain((!is_confined).then_some(Opening::Units)).collect())
}
