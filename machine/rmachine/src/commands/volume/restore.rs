//! `rmachine volume restore` and `volume backups`. Both also find a volume that only the bucket still knows.

use std::path::{Path, PathBuf};

use clap::Args;
use machine_cluster::backups::source::read_key;
use machine_control::confirm::ask;
use machine_control::failure::Failure;
use serde_json::{Value, json};
use swarm_api::Timestamp;
use swarm_api::volumes::{Condition, Phase, RestoreRequest, Volume, VolumeStatus};
use volume_health::{Listing, age};

use crate::commands::format::Format;
use crate::table::align;
use crate::volumes::{self, Volumes, after_loss, history, now, select, watch};

/// Flags of `volume restore`.
#[derive(Debug, Args)]
pub(super) struct Restore {
    /// Volume to restore: NAME, NAME@MACHINE or its id
    volume: String,
    /// Use the newest backup up to this time, such as 2027-01-04T09:30:00Z, or
    /// up to this age, such as 36h [default: now]
    #[arg(long, value_name = "TIME", value_parser = |text: &str| select::parse_time(text, now()))]
    at: Option<Timestamp>,
    /// Restore into a new volume of this name, or into the claim NAMESPACE/NAME,
    /// and leave the original alone
    #[arg(long = "as", value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    new_name: Option<String>,
    /// Machine to restore on [default: the volume's own, if it still exists]
    #[arg(long, value_name = "MACHINE")]
    to: Option<String>,
    /// File with the private key, for a backup that another cluster took
    #[arg(long, value_name = "FILE")]
    key: Option<PathBuf>,
    /// Do not prompt for confirmation
    #[arg(long, short)]
    yes: bool,
    /// Cancel the restore that is under way
    #[arg(long, conflicts_with_all = ["at", "new_name", "to", "key"])]
    cancel: bool,
}

/// Flags of `volume backups`.
#[derive(Debug, Args)]
pub(super) struct Backups {
    /// Volume whose backups to list: NAME, NAME@MACHINE or its id
    volume: Option<String>,
    #[command(flatten)]
    format: Format,
}

pub(super) fn run(volumes: &Volumes<'_>, listing: &Listing, args: &Restore) -> Result<(), Failure> {
    if args.cancel {
        return super::cancel(volumes, super::named(volumes, listing, &args.volume)?);
    }
    let present = super::find(listing, &args.volume)?;
    let mut request = RestoreRequest::default();
    let volume = match present {
        Some(status) => status.volume.clone(),
        None => request.saved.insert(in_bucket(volumes, &args.volume)?).clone(),
    };
    if args.new_name.is_none() {
        after_loss::check_former_holder(volumes, &volume)?;
    }
    let keys = args.key.as_deref();
    // A wrong file is an error even if no backup needs the key.
    keys.map(read_key).transpose()?;
    let history =
        history::of(volumes, listing, &volume, &args.volume, |it| unlock(volumes, it, &args.volume, keys))?;
    let backups = Vec::from_iter(history.iter().map(|entry| entry.backup.clone()));
    request.backup = select::backup(&backups, args.at).cloned().ok_or_else(|| match backups.first() {
        Some(oldest) => Failure::new(format!("{} has no backup that is so old", volume.title()))
            .hint(format!("its oldest backup is from {}", select::format_time(oldest.time))),
        None => Failure::new(format!("{} has no backup", volume.title()))
            .hint(format!("{} lists all volumes in the bucket", volumes.command("backups"))),
    })?;
    let mut earlier = history.iter().filter(|entry| entry.volume_id != volume.id);
    if let Some(entry) = earlier.clone().find(|entry| entry.backup == request.backup) {
        request.source_id.clone_from(&entry.volume_id);
    }
    request.new_name = args.new_name.clone().unwrap_or_default();
    request.to = args.to.as_ref().map(|to| super::machine_id(volumes, to)).transpose()?.unwrap_or_default();
    if let Some(running) = under_way(listing, &volume, &request) {
        return watch::transfer(volumes, std::slice::from_ref(running));
    }
    let time = request.backup.time;
    eprintln!(
        "About to restore {} from its backup of {} ({} ago, {})",
        volume.title(),
        select::format_time(time),
        age(time, now()),
        volumes::size(request.backup.bytes)
    );
    match listing.volumes.iter().find(|it| Some(&it.volume.claim) == args.new_name.as_ref()) {
        Some(claim) => eprintln!("{}", consequence(&claim.volume, Some(claim), "")),
        None => eprintln!("{}", consequence(&volume, present, &request.new_name)),
    }
    if !request.source_id.is_empty() {
        eprintln!("That backup is of an earlier volume of this name.");
    } else if let (Some(history::Entry { backup, .. }), None) = (earlier.next_back(), args.at) {
        eprintln!(
            "WARNING: This volume replaced another of its name {} ago. `--at {}` restores that one's last backup ({}) instead.",
            age(volume.created_at, now()),
            select::format_time(backup.time),
            volumes::size(backup.bytes)
        );
    }
    if listing.copies_of(&volume).is_some() && request.new_name.is_empty() {
        eprintln!("WARNING: Both of its copies are deleted, and are built again from the restored data.");
    }
    if present.is_some_and(|status| status.condition == Condition::MachineRemoved) {
        let saved = Vec::from_iter(volumes.saved()?.into_iter().map(|saved| saved.volume));
        if let Some(newer) = select::successor(&volume, &saved) {
            let command = volumes.command(&format!("restore {}", newer.id));
            eprintln!(
                "WARNING: A volume of this name was created later, and {command} restores that one instead."
            );
        }
    }
    if !args.yes && !ask("Are you sure?")? {
        return Err(Failure::new("nothing was restored").hint("`--yes` skips the question"));
    }
    watch::transfer(volumes, &volumes.start_restore(&volume.id, &request)?)
}

/// Returns the volume that an earlier run of the same command is still filling.
fn under_way<'a>(listing: &'a Listing, source: &Volume, request: &RestoreRequest) -> Option<&'a Volume> {
    let name = if request.new_name.is_empty() { source.title() } else { &request.new_name };
    listing.volumes.iter().map(|status| &status.volume).find(|volume| {
        let Some(transfer) = volume.transfer.as_ref().filter(|it| it.phase != Phase::Failed) else {
            return false;
        };
        let has_backup =
            transfer.backup.as_ref().is_some_and(|it| it.backup.snapshot == request.backup.snapshot);
        let has_target = request.to.is_empty() || volumes::is_same_machine(&request.to, &transfer.to);
        volume.title() == name && has_backup && has_target
    })
}

/// Says what a restore replaces.
fn consequence(volume: &Volume, present: Option<&VolumeStatus>, new_name: &str) -> String {
    if !new_name.is_empty() {
        return format!("It becomes the new volume {new_name}, and nothing is replaced.");
    }
    let has_data =
        |status: &VolumeStatus| matches!(status.condition, Condition::Available | Condition::Unreachable);
    if !present.is_some_and(has_data) {
        return "The cluster no longer has its data, so all changes since that backup stay lost.".to_owned();
    }
    let replaced = match volume.persistent_volume() {
        Some(_) => {
            format!("WARNING: This replaces the data of the claim {} on {}", volume.title(), volume.hostname)
        }
        None => format!("WARNING: This replaces its present data on {}", volume.hostname),
    };
    if volume.users.is_empty() {
        format!("{replaced}.")
    } else {
        format!("{replaced}, and restarts {}.", volumes::users(volume))
    }
}

pub(super) fn list(volumes: &Volumes<'_>, listing: &Listing, args: &Backups) -> Result<(), Failure> {
    let mut lines = Vec::new();
    if let Some(word) = &args.volume {
        let volume = match super::find(listing, word)? {
            Some(status) => status.volume.clone(),
            None => in_bucket(volumes, word)?,
        };
        let history = history::of(volumes, listing, &volume, word, |it| unlock(volumes, it, word, None))?;
        if args.format.is_json() {
            let rows = history.iter().map(|history::Entry { volume_id, backup }| {
                json!({ "Time": backup.time, "Size": backup.bytes, "Snapshot": backup.snapshot, "VolumeId": volume_id })
            });
            say!("{:#}", Value::from_iter(rows));
            return Ok(());
        }
        lines.push(["TIME", "AGE", "SIZE", "SNAPSHOT"].map(str::to_owned).to_vec());
        lines.extend(history.iter().map(|history::Entry { volume_id, backup }| {
            let origin = if *volume_id == volume.id { "" } else { " (earlier volume)" };
            let snapshot = format!("{:.8}{origin}", backup.snapshot);
            vec![
                select::format_time(backup.time),
                age(backup.time, now()),
                volumes::size(backup.bytes),
                snapshot,
            ]
        }));
    } else {
        let mut saved = Vec::from_iter(volumes.saved()?.into_iter().map(|saved| saved.volume));
        saved.sort_by(|one, other| one.title().cmp(other.title()));
        if args.format.is_json() {
            let rows = saved.iter().map(|volume| {
                let time = volume.last_backup.as_ref().map(|backup| backup.time);
                json!({ "Id": volume.id, "Name": volume.title(), "Machine": volume.hostname, "LastBackup": time })
            });
            say!("{:#}", Value::from_iter(rows));
            return Ok(());
        }
        lines.push(["NAME", "MACHINE", "ID", "LAST BACKUP"].map(str::to_owned).to_vec());
        lines.extend(saved.iter().map(|volume| {
            vec![
                volume.title().to_owned(),
                volume.hostname.clone(),
                volume.id.clone(),
                volumes::last_backup(volume, now()),
            ]
        }));
    }
    put!("{}", align(&lines));
    Ok(())
}

/// Returns the bucket's record of the volume that `word` names.
fn in_bucket(volumes: &Volumes<'_>, word: &str) -> Result<Volume, Failure> {
    let missing = format!("cluster `{}` has no volume `{word}`", volumes.cluster);
    let saved = volumes
        .saved()
        .map_err(|failure| failure.within(&format!("{missing}, and no bucket could be read")))?;
    let found = select::find(saved.iter().map(|saved| &saved.volume), word)?.ok_or_else(|| {
        Failure::new(format!("{missing}, and neither has its bucket")).hint(format!(
            "see {} and {}",
            volumes.command("ls"),
            volumes.command("backups")
        ))
    })?;
    Ok(found.clone())
}

/// Decrypts the password of a volume's backups on this workstation, which the private key never leaves.
fn unlock(volumes: &Volumes<'_>, volume: &Volume, word: &str, file: Option<&Path>) -> Result<(), Failure> {
    let file = file.ok_or_else(|| {
        Failure::new(format!("another cluster took the backups of {}", volume.title()))
            .hint(format!("{} opens them", volumes.command(&format!("restore {word} --key FILE"))))
    })?;
    let keys = read_key(file)?;
    volumes.unlock(&volume.id, |encrypted| {
        backup_store::volumes::decrypt_password(encrypted, &keys).map_err(|error| {
            Failure::new(format!(
                "could not open the backups of {} with {}: {error:#}",
                volume.name,
                file.display()
            ))
        })
    })
}
