//! Maintains the revocation list beside the CA certificate, on machines that hold the CA's key. The local store daemon
//! rejects the listed certificates.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use fleet_join::Authority;
use fleet_registry::Registry;
use time::OffsetDateTime;

use crate::api::Api;
use crate::config::Config;
use crate::signer::Signer;

const FILE: &str = "crl.pem";
const PAUSE: Duration = Duration::from_secs(2);
/// How often the list is refreshed to drop expired certificates.
const POLL_INTERVAL: Duration = Duration::from_secs(600);

/// Returns the path of the list, or `None` on a machine without a CA.
pub(crate) fn file_of(config: &Config) -> Option<PathBuf> {
    config.authority_key.as_ref()?;
    Some(config.tls[0].as_ref()?.with_file_name(FILE))
}

/// Rewrites the revocation list in `file` whenever the set of revoked certificates changes, until cancelled.
pub(crate) async fn keep(registry: Registry, api: Api, file: PathBuf) {
    loop {
        // Only a manager can sign the list or read the serial numbers.
        api.until_signer(Signer::signs).await;
        if let Err(error) = follow(&registry, &api, &file).await {
            tracing::debug!(error = %format!("{error:#}"), "revocations are not known; trying again");
        }
        tokio::time::sleep(PAUSE).await;
    }
}

async fn follow(registry: &Registry, api: &Api, file: &Path) -> Result<()> {
    let mut written = None;
    let (_, revision) = registry.revoked().await?;
    let mut watch = registry.watch_revoked(revision).await?;
    let mut roots_changed = api.node().map(|node| node.changed.subscribe());
    let mut users = api.access.users.subscribe();
    loop {
        let (mut serials, number) = serials(registry).await?;
        // A restore can drop the serial numbers of removed users from the registry's list, but not from this machine's
        // copy.
        serials.extend(users.borrow_and_update().removed.iter().cloned());
        serials.sort();
        serials.dedup();
        let authorities = authorities(api).await?;
        let content = (Vec::from_iter(authorities.iter().map(|it| it.pair().cert.clone())), serials.clone());
        if written.as_ref() != Some(&content) {
            let lists =
                authorities.iter().map(|it| it.revocation_list(&serials, number, OffsetDateTime::now_utc()));
            let list: String = lists.collect::<Result<_, _>>()?;
            fleet_join::write_durably(file, list.as_bytes(), 0o644)
                .with_context(|| format!("could not write {}", file.display()))?;
            tracing::info!(revoked = serials.len(), file = %file.display(), "revocation list written");
            written = Some(content);
        }
        tokio::select! {
            changed = watch.next() => drop(changed?),
            Some(()) = async { roots_changed.as_mut()?.changed().await.ok() } => {}
            Ok(()) = users.changed() => {}
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
    }
}

/// Returns the CAs that sign revocation lists: normally one, and two during a root rotation. If swarm mode cannot
/// provide them, falls back to the CA whose key this machine holds.
async fn authorities(api: &Api) -> Result<Vec<Arc<Authority>>> {
    if let Some(node) = api.node()
        && let Ok(authorities) = node.authorities().await
    {
        return Ok(authorities.into_iter().map(Arc::new).collect());
    }
    Ok(vec![api.signer().into_authority().context("this machine no longer holds the CA's key")?])
}

/// Returns the serial numbers of the revoked certificates that have not expired, and a revision that increases as the
/// list changes.
pub(crate) async fn serials(registry: &Registry) -> Result<(Vec<String>, u64)> {
    let (revoked, revision) = registry.revoked().await?;
    let now = OffsetDateTime::now_utc().unix_timestamp();
    Ok((
        revoked.into_iter().filter(|it| it.valid_until > now).map(|it| it.serial).collect(),
        revision.try_into()?,
    ))
}
