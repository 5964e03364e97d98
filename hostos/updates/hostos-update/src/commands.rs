//! The subcommands of `hostos update`. Each returns the line to print.

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use hostos_api::update::{Rejection, ReleaseId};
use reqwest::Method;

use crate::cluster;
use crate::host::Host;
use crate::record::Urgency;
use crate::source::{self, Lookup, Offer};
use crate::updater::Updater;

/// The subdirectory of the updater's directory to which `rmachine upgrade` uploads a release. `apply` removes it.
const UPLOAD: &str = "upload";

#[derive(Args, Default)]
pub(crate) struct Apply {
    /// URL or directory of a release [default: the channel's newest release]
    pub(crate) release: Option<String>,
    /// Trust the manifest with this digest, regardless of who signed it
    #[arg(long, value_name = "SHA256", requires = "release")]
    pub(crate) digest: Option<String>,
    /// Accept a version older than the running one
    #[arg(long, requires = "release")]
    pub(crate) allow_downgrade: bool,
    /// Restart immediately, skipping the restart lock, draining and the quorum check
    #[arg(long)]
    pub(crate) force: bool,
}

pub(crate) fn check(host: &Host) -> Result<String> {
    let mut updater = Updater::open_steady(host)?;
    let rejected = cluster::rejections(&updater)?;
    Ok(match source::look_up(&mut updater, &host.settings()?, &rejected, Urgency::Automatic)? {
        Lookup::UpToDate => up_to_date(&updater),
        Lookup::Available(offer) => format!("{} is available", offer.release.id()),
        Lookup::HeldBack(reason) => reason,
    })
}

pub(crate) fn apply(host: &Host, args: &Apply) -> Result<String> {
    let mut updater = Updater::open_steady(host)?;
    let result = stage(&mut updater, args);
    // Remove the upload while the updater is still open, which keeps the daemon from restarting the machine.
    let _ = std::fs::remove_dir_all(host.state_file(UPLOAD));
    result
}

fn stage(updater: &mut Updater<'_>, args: &Apply) -> Result<String> {
    let host = updater.host;
    let settings = updater.host.settings()?;
    let urgency = if args.force { Urgency::Forced } else { Urgency::Requested };
    let rejected = match cluster::rejections(updater) {
        Err(_) if args.force => updater.record().rejected.clone(),
        result => result?,
    };
    let offer = match &args.release {
        Some(address) => Offer::open(host, address, args.digest.as_deref())?,
        None => match source::look_up(updater, &settings, &rejected, urgency)? {
            Lookup::UpToDate => return Ok(up_to_date(updater)),
            Lookup::Available(offer) => *offer,
            Lookup::HeldBack(reason) => bail!(reason),
        },
    };
    let new = offer.release.id();
    let running = updater.running.id();
    if new == running {
        return Ok(format!("{running} is running already"));
    }
    refuse_rejected(&rejected, &new)?;
    let is_older = offer.release.version() < updater.running.version();
    ensure!(
        args.allow_downgrade || !is_older,
        "{new} is older than the running {running}; --allow-downgrade installs it"
    );
    offer.stage(updater, urgency)?;
    requested(updater, &new)
}

pub(crate) fn rollback(host: &Host) -> Result<String> {
    if let Some(kept) = Updater::open(host)?.keep_chosen()? {
        return Ok(format!("{kept} stays in use, and the release in the other slot is rejected"));
    }
    let mut updater = Updater::open_steady(host)?;
    let previous = updater.previous()?;
    refuse_rejected(&cluster::rejections(&updater)?, &previous.id())?;
    updater.stage_previous(&previous)?;
    requested(&updater, &previous.id())
}

pub(crate) fn boot_menu(host: &Host) -> Result<String> {
    let changed = Updater::open_steady(host)?.renew_loader_script()?;
    Ok(if changed { "the disk has the boot menu now" } else { "the disk has the boot menu already" }.into())
}

pub(crate) fn cancel(host: &Host) -> Result<String> {
    let mut updater = Updater::open_steady(host)?;
    let pending = updater.pending().context("no update is pending")?;
    updater.change(|record| record.pending = None)?;
    host.set_status(&updater.status(None)?)?;
    Ok(format!("the update to {pending} is dropped; it returns if the channel still offers it"))
}

pub(crate) fn allow(host: &Host, name: &str) -> Result<String> {
    let mut updater = Updater::open_steady(host)?;
    let mut meant = cluster::rejections(&updater)?;
    meant.retain(|Rejection { release, .. }| {
        // A version without the `+` suffix for the kernel matches all builds of that version.
        release.version == name
            || release.version.split('+').next() == Some(name)
            || release.to_string() == name
    });
    ensure!(!meant.is_empty(), "`{name}` is not a rejected release; see `hostos update status`");
    if let Some(fleet) = cluster::fleet(host)? {
        for rejection in &meant {
            fleet.send(Method::DELETE, &format!("/rejected/{}", rejection.release.digest), &())?;
        }
    }
    updater.change(|record| record.rejected.retain(|rejection| !meant.contains(rejection)))?;
    host.set_status(&updater.status(None)?)?;
    Ok(format!("{name} may be tried again"))
}

pub(crate) fn unlock(host: &Host, machine: &str) -> Result<String> {
    let fleet = cluster::fleet(host)?.context("this machine is not in a cluster")?;
    fleet.send(Method::DELETE, &format!("/lock/{machine}"), &())?;
    Ok(format!("the restart lock of {machine} is released"))
}

fn refuse_rejected(rejected: &[Rejection], release: &ReleaseId) -> Result<()> {
    match rejected.iter().find(|rejection| rejection.release == *release) {
        Some(rejection) => {
            bail!("{rejection}; `hostos update allow {}` permits another try", release.version)
        }
        None => Ok(()),
    }
}

fn up_to_date(updater: &Updater<'_>) -> String {
    format!("{} is up to date", updater.running.id())
}

fn requested(updater: &Updater<'_>, release: &ReleaseId) -> Result<String> {
    updater.host.set_status(&updater.status(None)?)?;
    Ok(format!("the machine restarts into {release} as soon as it may; see `hostos update status`"))
}
