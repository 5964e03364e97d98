//! Implements `kubed install`, `join` and `remove`. Each command is safe to repeat, and `install` checks everything
//! before it writes.

use std::io::Read as _;
use std::path::Path;

use anyhow::{Context as _, Result, anyhow, ensure};
use kube_core::layout::{DIRECTORY, Program, UNIT};
use kube_core::state::{Cluster, View};
use kube_core::{Installation, Settings, service};
use kube_pki::Ca;

use crate::files::{self, RUN};
use crate::member::Member;
use crate::store::Store;
use crate::units::{self, systemctl};
use crate::{pods, programs};

pub(crate) const LONGEST_INPUT: u64 = 256 * 1024;

pub(crate) async fn install() -> Result<()> {
    let mut input = Vec::new();
    std::io::stdin().take(LONGEST_INPUT).read_to_end(&mut input)?;
    let Installation { settings, secrets } = serde_json::from_slice(&input)
        .context("standard input must have Kubernetes' settings and secrets as JSON")?;
    let member = Member::load()?;
    ensure!(
        member.is_manager,
        "this machine is a worker: install Kubernetes on a manager, and workers join it"
    );
    settings
        .check()
        .and(member.node.check(&member.id, &member.certified, &settings))
        .map_err(|it| anyhow!(it))?;
    Ca::load(&secrets.ca, &secrets.ca_key)
        .and(Ca::load(&secrets.front_proxy_ca, &secrets.front_proxy_ca_key))?;
    for program in Program::ALL {
        let flags = settings.flags.get(program.name()).map_or(&[][..], Vec::as_slice);
        programs::check(program, settings.version, flags).await?;
    }
    let store = Store::of(&member)?;
    let view = store.view().await?;
    let own = files::load_cluster()?;
    let known: Vec<&Cluster> = own.iter().chain(&view.cluster).collect();
    ensure!(
        known.iter().all(|it| it.ca == secrets.ca) && files::load_secrets()?.is_none_or(|own| own == secrets),
        "this cluster has a Kubernetes with other secrets; only those can read its data"
    );
    let newest = known.into_iter().max_by_key(|it| it.settings.serial);
    let mut cluster = newest.cloned().unwrap_or_else(|| Cluster::new(settings.clone(), secrets.ca.clone()));
    cluster.settings = succeed(newest.map(|it| &it.settings), settings, &view).map_err(|it| anyhow!(it))?;
    files::save_secrets(&secrets)?;
    files::save_cluster(&cluster)?;
    store.publish(&cluster, &view).await?;
    join().await
}

/// Checks that the settings may change from `current` to `next`, and returns `next` with its serial number assigned.
fn succeed(current: Option<&Settings>, mut next: Settings, view: &View) -> Result<Settings, String> {
    next.serial = current.map_or(0, |current| current.serial);
    if current == Some(&next) {
        return Ok(next);
    }
    current.map_or(Ok(()), |current| current.check_change_to(&next))?;
    for (address, version) in &view.api_servers {
        let unfinished =
            |_| format!("the API server at {address} still runs {version}: let that upgrade finish first");
        version.check_change_to(next.version).map_err(unfinished)?;
    }
    next.serial += 1;
    Ok(next)
}

/// Returns the path of the link `kubed`, beside this executable or else in `/usr/bin`. The executable's own path would
/// not do, because it may be hostbox, a multi-call binary that selects the program by the name of the link.
pub(crate) fn own_program() -> Result<String> {
    let program = std::env::current_exe().context("could not find kubed's own file")?.with_file_name("kubed");
    let program = [program.as_path(), Path::new("/usr/bin/kubed")]
        .into_iter()
        .find(|it| it.exists())
        .map(|it| it.to_string_lossy().into_owned());
    program.context("there is no link `kubed` beside this program")
}

pub(crate) async fn join() -> Result<()> {
    Member::load()?;
    let text = service::kubed_unit(&own_program()?);
    if files::read(&unit_path())?.as_ref() != Some(&text) {
        units::write(&unit_path(), &text).await?;
    }
    systemctl(&["enable", UNIT]).await?;
    systemctl(&["start", "--no-block", UNIT]).await.map(drop)
}

pub(crate) async fn remove() -> Result<()> {
    if Path::new(&unit_path()).exists() {
        systemctl(&["stop", UNIT]).await?;
    }
    let erased = erase().await;
    // Deregister this API server, because the next upgrade would otherwise wait for it.
    if let Ok(member) = Member::load()
        && member.is_manager
        && let Err(error) = Store::of(&member)?.report(member.node.address, None).await
    {
        tracing::warn!(error = %format!("{error:#}"), "kv still lists this API server");
    }
    erased
}

/// Removes Kubernetes like [`remove`], but from inside the daemon, which then ends.
pub(crate) async fn remove_from_within() -> Result<()> {
    erase().await?;
    systemctl(&["stop", "--no-block", UNIT]).await.map(drop)
}

/// Deletes the node's Kubernetes state, except for volumes. The keys are deleted even if the engine does not remove the
/// pods.
async fn erase() -> Result<()> {
    units::remove(&Program::ALL).await?;
    // If the settings file is missing, any pods on this machine belong to another kubelet.
    let settings = format!("{DIRECTORY}/settings.json");
    let pods = if Path::new(&settings).exists() { pods::remove().await } else { Ok(()) };
    let private = format!("{DIRECTORY}/private");
    fleet_join::erase(Path::new(&private)).with_context(|| format!("could not erase {private}"))?;
    for path in [&format!("{DIRECTORY}/programs"), RUN] {
        files::remove(path)?;
    }
    if Path::new(&unit_path()).exists() {
        systemctl(&["disable", UNIT]).await?;
        files::remove(&unit_path())?;
        systemctl(&["daemon-reload"]).await?;
    }
    pods.and_then(|()| files::remove(&settings))
}

pub(crate) fn unit_path() -> String {
    format!("/etc/systemd/system/{UNIT}")
}
