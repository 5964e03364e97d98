//! `rmachine volume`: lists, moves, backs up and restores the volumes of a cluster's services.

mod ls;
mod replicated;
mod restore;

use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use machine_cluster::moved;
use machine_control::confirm::prompt;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_types::MachineName;
use swarm_api::volumes::{Condition, VolumeStatus};
use volume_health::Listing;

use crate::current::named_or_current;
use crate::volumes::{self, Volumes, backup, is_same_machine, select, watch};

/// Arguments of `volume`.
#[derive(Debug, Args)]
pub(crate) struct VolumeArgs {
    /// Name of the cluster [default: the current one]
    #[arg(long, global = true, value_name = "NAME")]
    cluster: Option<MachineName>,
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// List volumes with their machines, sizes, services and last backups
    Ls(ls::List),
    /// Move a volume, with its data and its services, to another machine
    Move(Move),
    /// Continue a replicated volume with a copy that may lack writes
    Promote(Promote),
    /// Back up a volume now
    Backup(Backup),
    /// List the backups of a volume, or all volumes that the bucket has
    Backups(restore::Backups),
    /// Restore a volume from a backup
    Restore(restore::Restore),
    /// Give up a lost volume, or delete both copies of a replicated volume
    Rm(Remove),
}

#[derive(Debug, Args)]
struct Move {
    /// Volume to move: NAME, NAME@MACHINE or its id
    volume: String,
    /// Machine to move it to
    #[arg(required_unless_present = "cancel")]
    machine: Option<String>,
    /// Cancel the move that is under way
    #[arg(long)]
    cancel: bool,
}

#[derive(Debug, Args)]
struct Promote {
    /// Replicated volume whose current copy is out of reach
    volume: String,
    /// Machine that has the copy to continue with
    machine: String,
    /// The volume's name again, instead of typing it at the prompt
    #[arg(long, value_name = "VOLUME")]
    destroy_volume: Option<String>,
}

#[derive(Debug, Args)]
struct Backup {
    /// Volume to back up: NAME, NAME@MACHINE or its id
    volume: String,
    /// Seconds to wait for the backup
    #[arg(long, default_value_t = 3600, value_name = "SECONDS")]
    timeout: u64,
}

#[derive(Debug, Args)]
struct Remove {
    /// Volume to remove: NAME, NAME@MACHINE or its id
    volume: String,
    /// The volume's name again, instead of typing it at the prompt
    #[arg(long, value_name = "VOLUME")]
    destroy_volume: Option<String>,
}

pub(crate) fn run(context: &Context, args: &VolumeArgs) -> Result<ExitCode, Failure> {
    let cluster = named_or_current(context, args.cluster.as_ref())?;
    moved::follow_cluster(context, &cluster);
    let volumes = &Volumes::of(context, &cluster)?;
    let listing = &volumes.list()?;
    if let Some(outcome) = replicated::run(volumes, listing, &args.action) {
        return outcome.map(|()| ExitCode::SUCCESS);
    }
    match &args.action {
        Action::Promote(args) => {
            Err(Failure::new(format!("cluster `{cluster}` has no replicated volume `{}`", args.volume)))
        }
        Action::Ls(args) => ls::run(volumes, listing, args),
        Action::Move(args) => start_move(volumes, named(volumes, listing, &args.volume)?, args),
        Action::Backup(args) => backup::take(
            volumes,
            &[&named(volumes, listing, &args.volume)?.volume],
            Duration::from_secs(args.timeout),
        ),
        Action::Backups(args) => restore::list(volumes, listing, args),
        Action::Restore(args) => restore::run(volumes, listing, args),
        Action::Rm(args) => remove(volumes, named(volumes, listing, &args.volume)?, args),
    }?;
    Ok(ExitCode::SUCCESS)
}

/// Returns the volume that `word` names, if it has a record.
fn find<'a>(listing: &'a Listing, word: &str) -> Result<Option<&'a VolumeStatus>, Failure> {
    let found = select::find(listing.volumes.iter().map(|status| &status.volume), word)?;
    Ok(found.and_then(|volume| listing.volumes.iter().find(|status| status.volume.id == volume.id)))
}

fn named<'a>(volumes: &Volumes<'_>, listing: &'a Listing, word: &str) -> Result<&'a VolumeStatus, Failure> {
    find(listing, word)?.ok_or_else(|| {
        Failure::new(format!("cluster `{}` has no volume `{word}`", volumes.cluster))
            .hint(format!("{} lists the volumes of its services", volumes.command("ls")))
    })
}

/// Returns the fleet id of a machine. A name that this workstation does not know is passed on as a host name.
fn machine_id(volumes: &Volumes<'_>, word: &str) -> Result<String, Failure> {
    if word.is_empty() {
        return Err(Failure::new("the machine's name is empty").code(Failure::MISUSED));
    }
    let known = volumes.machines()?.into_iter().find(|(name, _)| name.as_str() == word);
    Ok(known.map_or_else(|| word.to_owned(), |(_, id)| id))
}

fn start_move(volumes: &Volumes<'_>, status: &VolumeStatus, args: &Move) -> Result<(), Failure> {
    let volume = &status.volume;
    let (Some(machine), false) = (&args.machine, args.cancel) else { return cancel(volumes, status) };
    let to = machine_id(volumes, machine)?;
    if is_same_machine(&volume.machine, &to) && volume.transfer.is_none() {
        eprintln!("{} is on {machine} already", volume.title());
        return Ok(());
    }
    let started = volumes.start_move(&volume.id, &to)?;
    if started.is_empty() {
        eprintln!("{} is the directory that {machine} has", volume.title());
    }
    watch::transfer(volumes, &started)
}

fn cancel(volumes: &Volumes<'_>, status: &VolumeStatus) -> Result<(), Failure> {
    let volume = &status.volume;
    let Some(transfer) = &volume.transfer else {
        return Err(Failure::new(format!("{} is neither being moved nor restored", volume.title()))
            .hint(format!("it is on {}", volume.hostname)));
    };
    volumes.cancel_transfer(&volume.id)?;
    eprintln!(
        "Cancelled the {} of {}",
        if transfer.backup.is_some() { "restore" } else { "move" },
        volume.title()
    );
    Ok(())
}

fn remove(volumes: &Volumes<'_>, status: &VolumeStatus, args: &Remove) -> Result<(), Failure> {
    let volume = &status.volume;
    let name = &volume.name;
    let machine = &volume.hostname;
    if let Some(command) = volume.kubectl_delete()
        && !volume.claim.is_empty()
    {
        return Err(Failure::new(format!("volume {} belongs to Kubernetes", volume.title()))
            .hint(format!("`{command}` gives it up")));
    }
    volumes::after_loss::check_former_holder(volumes, volume)?;
    eprintln!(
        "About to forget volume {name} of {machine} (last backup: {})",
        volumes::last_backup(volume, volumes::now())
    );
    if !volume.users.is_empty() {
        eprintln!("WARNING: These services start with an empty volume: {}", volumes::users(volume));
    }
    confirm_name(name, args.destroy_volume.as_deref(), |word| select::is_named(volume, word))?;
    volumes.forget(&volume.id)?;
    eprintln!("Forgot {name}; its backups stay in the bucket");
    if status.condition == Condition::Available && volume.users.is_empty() {
        let command = match volume.persistent_volume() {
            Some(directory) => format!("sudo rm -r /var/lib/kubernetes/volumes/{directory}"),
            None => format!("docker volume rm {name}"),
        };
        eprintln!("hint: `rmachine ssh {machine} {command}` deletes its files");
    }
    Ok(())
}

/// Fails unless the user has named the volume a second time, in `confirmation` or at the prompt.
fn confirm_name(
    name: &str,
    confirmation: Option<&str>,
    is_named: impl Fn(&str) -> bool,
) -> Result<(), Failure> {
    let typed = match confirmation {
        Some(word) => word.to_owned(),
        None => prompt("Type the volume's name to go ahead: ")?.trim().to_owned(),
    };
    if !is_named(&typed) {
        return Err(Failure::new(format!("volume {name} is unchanged, because its name was not confirmed"))
            .hint(format!("in a script, add `--destroy-volume {name}`")));
    }
    Ok(())
}
