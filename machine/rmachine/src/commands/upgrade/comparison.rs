//! Determines what an upgrade to the `release` in a cluster file would change on a running machine.

use std::sync::{Mutex, PoisonError};

use hostos_api::manifest::Flavor;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_control::ssh::shell;
use update_core::Version;

use super::{boots_from_disk, daemons, diskless, own_disk};
use crate::image;

/// The lock that ensures that an image is fetched only once, although machines are examined in parallel.
static TURN: Mutex<()> = Mutex::new(());

/// The current and the desired release, as image ids or as digests of the daemons.
pub(crate) struct Comparison {
    pub(crate) running: String,
    pub(crate) wanted: String,
    pub(crate) is_unfinished: bool,
}

/// Compares a machine's release with the file's release. Returns `None` for a computer that runs whatever its boot
/// server offers.
pub(crate) fn compare(
    context: &Context,
    machine: &Machine,
    release: &str,
) -> Result<Option<Comparison>, Failure> {
    if let Some(program) = daemons::program_for(context, machine)? {
        if release != image::CURRENT {
            return Err(has_no_image(machine.record.name.as_str()));
        }
        let (running, is_unfinished) = machine_provision::installed_daemons(&shell(machine)?)?;
        let wanted = daemons::digest(&program)?;
        let [running, wanted] = [running, wanted].map(|digest| format!("daemons {digest:.12}"));
        return Ok(Some(Comparison { running, wanted, is_unfinished }));
    }
    if diskless::is_diskless(machine)? {
        return Ok(None);
    }
    let (running, is_unfinished) = if boots_from_disk(machine) {
        let status = own_disk::status(machine)?;
        (status.release.to_string(), status.on_trial)
    } else {
        (machine.driver.image().unwrap_or_default(), false)
    };
    if is_of(&running, release) {
        return Ok(Some(Comparison { wanted: running.clone(), running, is_unfinished }));
    }
    let is_metal = machine.driver.image().is_none() && own_disk::is_metal(machine)?;
    let flavor = if is_metal { Flavor::Metal } else { Flavor::Vm };
    let _turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
    let wanted = image::of_release(context, release, flavor, Some(machine.driver.arch()))?.id;
    Ok(Some(Comparison { running, wanted, is_unfinished }))
}

/// Returns whether going from one image to the other would undo an update that the machine has fetched by itself.
pub(crate) fn undoes_own_update(machine: &Machine, from: &str, to: &str) -> Result<bool, Failure> {
    if !is_downgrade(from, to) {
        return Ok(false);
    }
    let of_cluster = swarm_node::hosted::updates::FILE;
    let command =
        format!("grep -s '^ *SOURCE=.' /etc/rmachine/update.conf || ls {of_cluster} 2> /dev/null || true");
    Ok(!shell(machine)?.root(&command)?.is_empty())
}

/// Returns whether the image with this id would take a replicated volume for a local one.
pub(super) fn predates_copies(id: &str) -> bool {
    is_downgrade("0.6.0-dev-0", id)
}

fn is_downgrade(from: &str, to: &str) -> bool {
    let version = |id: &str| id.rsplit_once('-')?.0.parse::<Version>().ok();
    version(from).zip(version(to)).is_some_and(|(from, to)| to < from)
}

pub(crate) fn has_no_image(name: &str) -> Failure {
    Failure::new(format!("`{name}` has a Linux of its own, and cannot run this image"))
        .hint("give its entry `release: current`, for the daemons of this rmachine")
}

/// Returns whether `release` refers to the image with this id. It may be the whole id, or the image's version with or
/// without the kernel suffix.
fn is_of(id: &str, release: &str) -> bool {
    let version = id.rsplit_once('-').map_or(id, |(version, _)| version);
    id == release || version == release || version.split('+').next() == Some(release)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_older_version_or_kernel_is_a_downgrade() {
        assert!(is_downgrade("0.10.0-aaaaaaaa", "0.9.0-bbbbbbbb"));
        assert!(is_downgrade("0.6.0+linux.6.12.10-aaaaaaaa", "0.6.0+linux.6.12.9-bbbbbbbb"));
        assert!(!is_downgrade("0.6.0-dev-bbbbbbbb", "0.6.0-aaaaaaaa"));
        assert!(!is_downgrade("0.6.0-bbbbbbbb", "0.6.0-aaaaaaaa"));
        assert!(!is_downgrade("daemons b", "daemons a"));
        let ids = ["0.5.0+linux.6.12.9-aaaaaaaa", "0.6.0-dev+linux.6.1.9-aaaaaaaa", "0.6.0-aaaaaaaa"];
        assert_eq!(ids.map(predates_copies), [true, false, false]);
    }
}
