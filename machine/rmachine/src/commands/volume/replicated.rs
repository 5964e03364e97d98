//! What the subcommands of `rmachine volume` do with a replicated volume.

use std::time::{Duration, Instant};

use machine_cluster::kv::eventually;
use machine_control::failure::Failure;
use replication_core::Summary;
use volume_health::{Listing, age};

use super::{Action, Promote, confirm_name, machine_id};
use crate::volumes::{Volumes, is_same_machine, now};

/// How long a volume may take to open on another machine. That includes the grace period of its tasks.
const SWITCH_TIMEOUT: Duration = Duration::from_secs(300);
/// How long to watch a move that makes no progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(900);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Performs the action if it names a replicated volume.
pub(super) fn run(volumes: &Volumes<'_>, listing: &Listing, action: &Action) -> Option<Result<(), Failure>> {
    let find = |word: &str| listing.replicated.iter().find(|volume| volume.is_named(word));
    let has_transfer = |volume: &Summary| {
        listing.volumes.iter().any(|status| status.volume.id == volume.id && status.volume.transfer.is_some())
    };
    match action {
        Action::Move(args) if args.cancel => {
            Some(cancel_move(volumes, find(&args.volume).filter(|it| !has_transfer(it))?))
        }
        Action::Move(args) => Some(move_to(volumes, find(&args.volume)?, args.machine.as_deref()?)),
        Action::Promote(args) => Some(promote(volumes, find(&args.volume)?, args)),
        Action::Rm(args) => Some(remove(volumes, find(&args.volume)?, args.destroy_volume.as_deref())),
        Action::Ls(_) | Action::Backup(_) | Action::Backups(_) | Action::Restore(_) => None,
    }
}

fn cancel_move(volumes: &Volumes<'_>, volume: &Summary) -> Result<(), Failure> {
    if volume.destination.is_empty() {
        return Err(Failure::new(format!("{} is neither being moved nor restored", volume.name))
            .hint(format!("its copies are {}", volume.describe_copies())));
    }
    volumes.cancel_transfer(&volume.id)?;
    eprintln!("Cancelled the move of {}", volume.name);
    Ok(())
}

fn move_to(volumes: &Volumes<'_>, volume: &Summary, machine: &str) -> Result<(), Failure> {
    volumes.start_move(&volume.id, &machine_id(volumes, machine)?)?;
    // A new copy can take hours, so only a move that makes no progress ends the wait.
    let mut shown = volume.describe_copies();
    let mut changed_at = Instant::now();
    while changed_at.elapsed() < STALL_TIMEOUT {
        let listing = eventually(volumes.context, SWITCH_TIMEOUT, || volumes.list())?;
        let Some(present) = listing.replicated.iter().find(|it| it.id == volume.id) else { break };
        if present.destination.is_empty() {
            if is_primary(volumes, present, machine)? {
                return await_primary(volumes, volume, machine);
            }
            return Err(Failure::new(format!("the move of {} to {machine} was given up", volume.name)).hint(
                format!("its copies are {}; the same command tries again", present.describe_copies()),
            ));
        }
        if shown != present.describe_copies() {
            shown = present.describe_copies();
            changed_at = Instant::now();
            eprintln!("move {} to {machine}: {shown}", volume.name);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Err(Failure::new(format!("the move of {} to {machine} makes no progress", volume.name)).hint(format!(
        "the cluster continues it, and {} cancels it",
        volumes.command(&format!("move {} --cancel", volume.name))
    )))
}

fn is_primary(volumes: &Volumes<'_>, volume: &Summary, machine: &str) -> Result<bool, Failure> {
    let id = machine_id(volumes, machine)?;
    Ok(volume.copies.first().is_some_and(|it| is_same_machine(&it.machine, &id) || it.hostname == machine))
}

fn promote(volumes: &Volumes<'_>, volume: &Summary, args: &Promote) -> Result<(), Failure> {
    let Promote { machine, destroy_volume, .. } = args;
    let id = machine_id(volumes, machine)?;
    let copy = volume.choices().find(|copy| is_same_machine(&copy.machine, &id) || copy.hostname == *machine);
    let Some(copy) = copy else {
        let hint = format!(
            "its copies are {}; only a complete copy can be promoted, while no current one is in contact",
            volume.describe_copies()
        );
        return Err(
            Failure::new(format!("volume {} has no copy to promote on {machine}", volume.name)).hint(hint)
        );
    };
    eprintln!(
        "About to continue volume {} with its copy on {machine}, because it {}",
        volume.name, volume.wait
    );
    if let Some(time) = copy.stale_since {
        eprintln!("The copy on {machine} became stale {} ago.", age(time, now()));
    }
    eprintln!("WARNING: {} If the other machine is only cut off, stop it first.", copy.cost_of_choice);
    confirm_name(&volume.name, destroy_volume.as_deref(), |word| volume.is_named(word))?;
    volumes.promote(&volume.id, &copy.machine)?;
    await_primary(volumes, volume, machine)
}

fn remove(volumes: &Volumes<'_>, volume: &Summary, confirmation: Option<&str>) -> Result<(), Failure> {
    eprintln!("About to delete the replicated volume {} on {}", volume.name, volume.describe_copies());
    if !volume.users.is_empty() {
        let users = Vec::from_iter(volume.users.iter().map(String::as_str)).join(", ");
        eprintln!("WARNING: These services start with an empty volume: {users}");
    }
    confirm_name(&volume.name, confirmation, |word| volume.is_named(word))?;
    volumes.forget(&volume.id)?;
    eprintln!("Removed {}; its machines delete their copies", volume.name);
    Ok(())
}

fn await_primary(volumes: &Volumes<'_>, volume: &Summary, machine: &str) -> Result<(), Failure> {
    eventually(volumes.context, SWITCH_TIMEOUT, || {
        let listing = volumes.list()?;
        if let Some(present) = listing.replicated.iter().find(|it| it.id == volume.id && it.wait.is_empty())
            && is_primary(volumes, present, machine)?
        {
            return Ok(());
        }
        Err(Failure::new(format!("volume {} has not switched to {machine}", volume.name))
            .hint(format!("{} shows its copies", volumes.command("ls"))))
    })?;
    eprintln!("{} is on {machine}", volume.name);
    Ok(())
}
