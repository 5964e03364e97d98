//! Implements `kubed rotate`, which performs one stage of [`kube_core::rotation`] for `rmachine cluster rotate`, and
//! `kubed rewrite-secrets`, which follows the last stage.

use std::io::{Read as _, Write as _};

use anyhow::{Context as _, Result, anyhow};
use kube_core::Secrets;
use kube_core::layout::API_PORT;
use kube_core::rotation::Stage;
use kube_core::state::Cluster;
use kube_pki::Ca;
use serde_json::{Value, json};
use swarm_node::data_keys::{follow_links, link};
use swarm_node::fingerprint;

use crate::certificates::{self, public_halves};
use crate::files;
use crate::install::LONGEST_INPUT;
use crate::member::Member;
use crate::store::Store;

/// Performs one stage of a key rotation, reading the stage and the new secrets from standard input. Prints the serial
/// number of the resulting settings, which all nodes must then adopt.
///
/// `replaces_key` says whether the key of Secrets changes too, which every manager must support. It counts only in the
/// first stage.
pub(crate) async fn rotate(replaces_key: bool) -> Result<()> {
    let (stage, next): (Stage, Secrets) = serde_json::from_reader(std::io::stdin().take(LONGEST_INPUT))
        .context("standard input must have a stage and the new secrets as JSON")?;
    Ca::load(&next.ca, &next.ca_key).and(Ca::load(&next.front_proxy_ca, &next.front_proxy_ca_key))?;
    let present = files::load_secrets()?.context("this machine is not a manager of Kubernetes")?;
    let store = Store::of(&Member::load()?)?;
    let view = store.view().await?;
    let known = files::load_cluster()?.into_iter().chain(view.cluster.clone());
    let newest =
        known.max_by_key(|cluster| cluster.settings.serial).context("this cluster has no Kubernetes")?;
    let (cluster, secrets) = advance(&newest, stage, present, next, replaces_key)?;
    if stage == Stage::Sign {
        files::save_secrets(&secrets)?;
    } else {
        store.publish(&cluster, &view).await?;
    }
    Ok(writeln!(std::io::stdout(), "{}", cluster.settings.serial)?)
}

/// Returns the cluster's state after `stage`, and the secrets that a manager has after [`Stage::Sign`].
fn advance(
    before: &Cluster,
    stage: Stage,
    present: Secrets,
    mut next: Secrets,
    replaces_key: bool,
) -> Result<(Cluster, Secrets)> {
    let mut cluster = before
        .rotated(stage, public_halves(&present)?, &public_halves(&next)?)
        .map_err(|reason| anyhow!(reason))?;
    let begins = stage == Stage::Trust && cluster != *before;
    // After an abandoned replacement, the managers may have different keys, so it must be completed.
    if begins && (replaces_key || cluster.writing_key.is_some()) {
        cluster.former_keys.push(link(&next.encryption_key, &present.encryption_key));
        cluster.writing_key.get_or_insert_with(|| fingerprint(&present.encryption_key));
    }
    let is_linked = follow_links(&next.encryption_key, &cluster.former_keys).len() > 1;
    if !is_linked {
        next.encryption_key = present.encryption_key;
    }
    Ok((cluster, next))
}

/// Returns the keys with which a manager's API server decrypts Secrets. It encrypts with the first.
pub(crate) fn encryption_keys(cluster: &Cluster, secrets: &Secrets) -> Vec<String> {
    let mut keys = follow_links(&secrets.encryption_key, &cluster.former_keys);
    keys.sort_by_key(|key| cluster.writing_key != Some(fingerprint(key)));
    keys
}

/// Has the API server store each Secret under the key that now encrypts. An empty patch does that, and changes nothing
/// else.
pub(crate) async fn rewrite_secrets() -> Result<()> {
    let client = certificates::client(&format!("https://127.0.0.1:{API_PORT}"), "admin")?;
    let mut paths = Vec::new();
    let mut note = |secret: Value| {
        let field = |name: &str| secret["metadata"][name].as_str().unwrap_or_default();
        paths.push(format!("/api/v1/namespaces/{}/secrets/{}", field("namespace"), field("name")));
        Ok(())
    };
    client.each("/api/v1/secrets", &mut note).await?;
    let empty = json!({});
    for path in paths {
        match client.json("PATCH", &path, "application/merge-patch+json", Some(&empty)).await {
            Err(error) if !error.is_not_found() => return Err(error.into()),
            _ => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use kube_core::{Settings, Version};

    use super::*;

    #[test]
    fn no_manager_encrypts_with_a_key_that_another_lacks() {
        let [old, new] = ["old", "new"].map(|name| kube_pki::create_secrets(name).unwrap());
        let [old_key, new_key] = [&old, &new].map(|it| it.encryption_key.as_str());
        let first = Cluster::new(Settings::new("k", Version::DEFAULT), old.ca.clone());
        let run = |cluster: &Cluster, stage, own: &Secrets, replaces_key| {
            advance(cluster, stage, own.clone(), new.clone(), replaces_key).unwrap()
        };

        let (trusting, _) = run(&first, Stage::Trust, &old, true);
        assert_eq!(encryption_keys(&trusting, &old), [old_key]);
        let (_, signed) = run(&trusting, Stage::Sign, &old, false);
        assert_eq!(encryption_keys(&trusting, &signed), [old_key, new_key]);
        let (renewed, _) = run(&trusting, Stage::Renew, &signed, false);
        let (finished, _) = run(&renewed, Stage::Finish, &signed, false);
        assert_eq!(encryption_keys(&finished, &signed), [new_key, old_key]);
        for stage in [Stage::Trust, Stage::Sign, Stage::Renew, Stage::Finish] {
            assert_eq!(run(&finished, stage, &signed, true), (finished.clone(), new.clone()));
        }

        // A rotation that has begun without the key of Secrets keeps that key.
        let (trusting, _) = run(&first, Stage::Trust, &old, false);
        let (trusting, _) = run(&trusting, Stage::Trust, &old, true);
        assert_eq!(encryption_keys(&trusting, &run(&trusting, Stage::Sign, &old, true).1), [old_key]);
    }
}
