//! `rmachine prune`: frees disk space without touching anyone's data. It removes the host images that no machine boots,
//! and trims the disks of running machines.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use machine_control::confirm::ask;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_control::ssh::output_as_root;
use machine_core::files;
use machine_store::Image;
use machine_types::{MachineName, State};

use super::df::{allocated, human, with_disks};
use crate::commands::force::DryRun;
use crate::commands::printout::Printout;
use crate::image;

const STATE_LIMIT: Duration = Duration::from_secs(5);
const TRIM_LIMIT: Duration = Duration::from_secs(300);
/// The command that trims a disk. It syncs first, since freed blocks can be trimmed only after the journal's commit.
const TRIM: &str = "if command -v fstrim >/dev/null; then sync -f /var && fstrim /var; else echo missing; fi";

/// Flags of `prune`.
#[derive(Debug, Args)]
pub(crate) struct Prune {
    #[command(flatten)]
    dry_run: DryRun,
    /// Do not prompt before removing host images
    #[arg(long, short, alias = "force", short_alias = 'f')]
    yes: bool,
}

pub(crate) fn run(context: &Context, args: &Prune) -> Result<ExitCode, Failure> {
    let out = &Printout::new(args.dry_run);
    let mut results = vec![remove_images(context, args, out)];
    results.extend(with_disks(context)?.iter().map(|name| trim(context, name, args.dry_run.is_set(), out)));
    if !args.dry_run.is_set() {
        say!("Freed {}", human(results.iter().flatten().sum()));
        eprintln!(
            "hint: `rmachine df` shows what is left; `docker system prune` frees space inside a machine"
        );
    }
    let failure = Failure::join(results.into_iter().filter_map(Result::err).collect());
    out.finish(failure.map_or(Ok(ExitCode::SUCCESS), Err))
}

/// Returns the path of the boot disk that was built from an image for a remote hypervisor.
pub(super) fn cached_disk(context: &Context, image: &Image) -> PathBuf {
    context.store.cache().join(format!("{}.qcow2", image.id))
}

/// Removes unused images, and returns the number of bytes freed.
fn remove_images(context: &Context, args: &Prune, out: &Printout) -> Result<u64, Failure> {
    let size = |image: &Image| allocated(&image.dir) + allocated(&cached_disk(context, image));
    let mut images = unused_images(context)?;
    if args.dry_run.is_set() {
        images
            .iter()
            .for_each(|it| out.item(format_args!("Would remove host image {} ({})", it.id, human(size(it)))));
        return Ok(0);
    }
    if !images.is_empty() && !args.yes {
        let ids: Vec<&str> = images.iter().map(|it| it.id.as_str()).collect();
        if !ask(&format!("Remove the unused host images {}?", ids.join(", ")))? {
            return Ok(0);
        }
        // Check again, because the user may have taken a long time to answer.
        let still_unused = unused_images(context)?;
        images.retain(|image| still_unused.iter().any(|it| it.id == image.id));
    }
    let mut freed = 0;
    for image in images {
        let id = image.id.clone();
        let size = size(&image);
        let disk = cached_disk(context, &image);
        image.remove(&context.store)?;
        // Most images have no cached disk.
        let _ = std::fs::remove_file(disk);
        say!("Removed host image {id} ({})", human(size));
        freed += size;
    }
    Ok(freed)
}

/// Returns the images that no machine needs. Fails if a record is unreadable: that machine's image would look unused.
fn unused_images(context: &Context) -> Result<Vec<Image>, Failure> {
    let mut images = Image::list(&context.store)?;
    let needed = image::only_copies_for_new_machines(&images);
    images.retain(|it| !needed.contains(&it.id) && !image::is_held(it));
    for name in context.store.names()?.iter().filter(|name| !context.store.is_unrecorded(name)) {
        let unknown = |failure: Failure| failure.within("cannot determine which host images are in use");
        let record = context.store.load(name).map_err(|error| unknown(error.into()))?;
        images.retain(|it| record.driver["Image"] != it.id.as_str());
    }
    // An upgrade in progress may still roll its machine back to the previous image.
    if !images.is_empty()
        && let Some(name) = with_disks(context)?.into_iter().find(|name| context.store.is_locked(name))
    {
        eprintln!("note: no host image is removed while another rmachine works on `{name}`");
        images.clear();
    }
    Ok(images)
}

/// Trims a machine's disk, and returns the number of bytes freed.
fn trim(context: &Context, name: &MachineName, dry_run: bool, out: &Printout) -> Result<u64, Failure> {
    let machine = Machine::load(context, name)?;
    if machine.state(STATE_LIMIT)? != State::Running {
        eprintln!("note: `{name}` is not running, so its disk is not trimmed");
        return Ok(0);
    }
    if dry_run {
        out.item(format_args!("Would trim the disk of {name}"));
        return Ok(0);
    }
    let disk = machine.place.dir.join(files::DISK);
    let before = allocated(&disk);
    let output = output_as_root(&machine, TRIM, TRIM_LIMIT)
        .map_err(|failure| failure.within(&format!("the disk of `{name}` is not trimmed")).code(1))?;
    if output.trim() == "missing" {
        eprintln!("note: the image of `{name}` is too old to trim its disk; see `rmachine upgrade {name}`");
        return Ok(0);
    }
    let freed = before.saturating_sub(allocated(&disk));
    say!("Trimmed the disk of {name} ({})", human(freed));
    Ok(freed)
}
