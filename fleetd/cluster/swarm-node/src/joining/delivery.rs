//! Gives a running machine its request, or takes the request back.

use std::fs;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use cluster_core::settings::{FLEET_FILE, STORE_FILE};
use fleet_join::{JoinToken, MemberRole};
use time::OffsetDateTime;

use super::{REQUEST_FILE, Request, Way, lock};
use crate::hosted::keys::Keys;
use crate::hosted::services;
use crate::hosted::settings::{self, Existing};
use crate::state::{erase, remove};

/// The file on a former member that has its cluster's CA certificate, and so says whose backups the machine has.
pub const FORMER_CA: &str = "/var/lib/fleet/former-ca.pem";
/// The start of the name of a directory with data that was in the way.
pub const SET_ASIDE: &str = "/var/lib/rmachine-former-";

/// Writes the daemons' settings, and stores the request. The caller starts the daemons, which perform it.
pub async fn store(request: &Request) -> Result<()> {
    let _lock = lock().await?;
    settings::configure(request, Existing::Replace)?;
    request.save()
}

/// Ends whatever membership the machine has, stores the request, and starts the daemons. Returns the directory that
/// has the machine's former store and backups, if there were any.
pub async fn receive(request: &Request) -> Result<Option<PathBuf>> {
    withdraw().await?;
    services::disable_both().await?;
    let former = set_aside(request)?;
    Keys::default().clear()?;
    for file in [FORMER_CA, STORE_FILE, FLEET_FILE] {
        remove(Path::new(file))?;
    }
    // A machine with this directory counts as a manager, even if the directory is empty.
    if request.role() == MemberRole::Worker {
        remove(Path::new(services::STORE))?;
    }
    store(request).await?;
    services::start_for(request.role()).await?;
    Ok(former)
}

/// Deletes the request. Afterwards the machine changes no member of the store.
pub async fn withdraw() -> Result<()> {
    let _lock = lock().await?;
    erase(Path::new(REQUEST_FILE))
}

/// Moves the store and the backups aside, since they may be a cluster's last copy. The backups stay on a manager that
/// returns to its cluster. Those of a new store would push them out, and a worker would delete them.
fn set_aside(request: &Request) -> Result<Option<PathBuf>> {
    let backups = (!is_returning_manager(request)).then_some(backup_core::DIRECTORY);
    let candidates = [services::STORE, crate::restore::DIRECTORY].into_iter().chain(backups).map(Path::new);
    let found: Vec<&Path> =
        candidates.filter(|path| path.read_dir().is_ok_and(|mut it| it.next().is_some())).collect();
    if found.is_empty() {
        return Ok(None);
    }
    let day = OffsetDateTime::now_utc().date().to_string().replace('-', "");
    let kept = PathBuf::from(format!("{SET_ASIDE}{day}-{:.6}", crate::new_id()));
    fs::DirBuilder::new()
        .mode(0o700)
        .create(&kept)
        .with_context(|| format!("could not create {}", kept.display()))?;
    for path in found {
        fs::rename(path, kept.join(path.file_name().unwrap_or_default()))
            .with_context(|| format!("could not move {} to {}", path.display(), kept.display()))?;
    }
    Ok(Some(kept))
}

fn is_returning_manager(request: &Request) -> bool {
    let Way::Join { token, role: MemberRole::Manager } = &request.way else { return false };
    let Ok(token) = token.parse::<JoinToken>() else { return false };
    let files = [Keys::default().path("ca.pem"), FORMER_CA.into()];
    let bundles = files.iter().filter_map(|file| fs::read_to_string(file).ok());
    bundles
        .flat_map(|bundle| crate::certificates_in(&bundle))
        .any(|root| fleet_join::digest_of(&root) == token.authority)
}
