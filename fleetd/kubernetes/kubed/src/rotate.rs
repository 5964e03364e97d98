//! Implements `kubed rotate`, which performs one stage of [`kube_core::rotation`] for `rmachine cluster rotate`.

use std::io::{Read as _, Write as _};

use anyhow::{Context as _, Result, anyhow};
use kube_core::Secrets;
use kube_core::rotation::Stage;
use kube_pki::Ca;

use crate::certificates::public_halves;
use crate::files;
use crate::install::LONGEST_INPUT;
use crate::member::Member;
use crate::store::Store;

/// Performs one stage of a key rotation, reading the stage and the new secrets from standard input. Prints the serial
/// number of the resulting settings, which all nodes must then adopt.
pub(crate) async fn rotate() -> Result<()> {
    let (stage, next): (Stage, Secrets) = serde_json::from_reader(std::io::stdin().take(LONGEST_INPUT))
        .context("standard input must have a stage and the new secrets as JSON")?;
    Ca::load(&next.ca, &next.ca_key).and(Ca::load(&next.front_proxy_ca, &next.front_proxy_ca_key))?;
    let present = files::load_secrets()?.context("this machine is not a manager of Kubernetes")?;
    let store = Store::of(&Member::load()?)?;
    let view = store.view().await?;
    let known = files::load_cluster()?.into_iter().chain(view.cluster.clone());
    let newest =
        known.max_by_key(|cluster| cluster.settings.serial).context("this cluster has no Kubernetes")?;
    let cluster = newest
        .rotated(stage, public_halves(&present)?, &public_halves(&next)?)
        .map_err(|reason| anyhow!(reason))?;
    if stage == Stage::Sign {
        files::save_secrets(&Secrets { encryption_key: present.encryption_key, ..next })?;
    } else {
        store.publish(&cluster, &view).await?;
    }
    Ok(writeln!(std::io::stdout(), "{}", cluster.settings.serial)?)
}
