//! Replaces the key that seals the swarm's secrets, as `swarm_node::data_keys` describes. The journal has no entry for
//! this, since a repetition only replaces the key once more.

use fleet_join::Authority;
use machine_control::failure::Failure;
use machine_types::MachineName;

use super::Rotation;
use crate::{cluster, joined};

/// Replaces the key, and seals the secrets again. Returns false if a manager is too old for a new key.
pub(super) fn replace(rotation: &Rotation<'_>, ca: &Authority) -> Result<bool, Failure> {
    let Rotation { context, cluster, .. } = rotation;
    let older = rotation.in_store(async |store| store.managers_with_fixed_key().await)?;
    if older.is_empty() {
        rotation.in_store(async |store| store.replace_data_key(ca).await)?;
    } else {
        let members = cluster::load(context, cluster)?.members;
        let name = |id: &String| {
            let mut all = members.iter();
            let found =
                all.find(|(name, member)| joined::fleet_id(context, name, member).as_ref() == Some(id));
            found.map_or_else(|| id.clone(), |(name, _)| name.to_string())
        };
        warn_of_older(cluster, "the swarm's secrets", &Vec::from_iter(older.iter().map(name)));
    }
    rotation.in_store(async |store| store.reseal(ca).await)?;
    Ok(older.is_empty())
}

/// Removes from the store what the former keys open: a secret that was being created while the key changed, and the
/// history.
pub(super) fn finish(rotation: &Rotation<'_>, ca: &Authority) -> Result<(), Failure> {
    rotation.in_store(async |store| {
        store.reseal(ca).await?;
        store.drop_history().await
    })
}

pub(super) fn warn_of_older(cluster: &MachineName, secrets: &str, managers: &[String]) {
    eprintln!(
        "warning: the key of {secrets} stays, because the release on these managers cannot replace it: {}\n\
         hint: upgrade them with `rmachine upgrade`, and repeat `rmachine cluster rotate --cluster {cluster}`",
        managers.join(" ")
    );
}
