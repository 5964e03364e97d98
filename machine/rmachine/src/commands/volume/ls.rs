//! `rmachine volume ls`: prints the managers' records, with the sizes that the machines' engines measure.

use clap::Args;
use machine_control::failure::Failure;
use replication_core::{CopySummary, Summary};
use serde_json::{Value, json};
use swarm_api::Timestamp;
use swarm_api::volumes::{Condition, Phase, VolumeStatus};
use volume_health::Listing;

use crate::commands::format::Format;
use crate::table::align;
use crate::volumes::{self, Volumes, after_loss};

/// Flags of `volume ls`.
#[derive(Debug, Args)]
pub(super) struct List {
    #[command(flatten)]
    format: Format,
}

pub(super) fn run(volumes: &Volumes<'_>, listing: &Listing, args: &List) -> Result<(), Failure> {
    let sizes = volumes.sizes(&listing.volumes)?;
    let size = |VolumeStatus { volume, .. }: &VolumeStatus| match (
        listing.copies_of(volume),
        volume.persistent_volume(),
    ) {
        (Some(copies), _) => Some(copies.size),
        // No engine measures a claim's directory.
        (_, Some(_)) => volume.last_backup.as_ref().map(|backup| backup.bytes),
        (None, None) => sizes.get(&volume.id).copied(),
    };
    let copies = |status: &VolumeStatus| listing.copies_of(&status.volume);
    let cluster = volumes.cluster.as_str();
    let now = volumes::now();
    if args.format.is_json() {
        say!("{:#}", Value::from_iter(listing.volumes.iter().map(|it| to_json(it, copies(it), size(it)))));
    } else {
        let mut lines =
            vec![["NAME", "MACHINE", "STATE", "SIZE", "USERS", "LAST BACKUP"].map(str::to_owned).to_vec()];
        lines.extend(listing.volumes.iter().map(|status| row(status, copies(status), size(status), now)));
        put!("{}", align(&lines));
    }
    for line in after_loss::on_former_members(volumes.context, &volumes.cluster, listing) {
        eprintln!("warning: {line}");
    }
    for status in &listing.volumes {
        for problem in listing.problems(status, cluster, now) {
            eprintln!("warning: volume {}: {}: {}", status.volume.title(), problem.reason, problem.remedy);
        }
    }
    listing.advice(cluster).iter().for_each(|advice| eprintln!("note: {advice}"));
    Ok(())
}

/// The row of a replicated volume shows the machines and the states of both copies, the primary first.
fn row(status: &VolumeStatus, copies: Option<&Summary>, size: Option<u64>, now: Timestamp) -> Vec<String> {
    let volume = &status.volume;
    let each =
        |part: fn(&CopySummary) -> &str| Some(Vec::from_iter(copies?.copies.iter().map(part)).join(","));
    let is_busy = matches!(state(status), "moving" | "restoring");
    vec![
        volume.title().to_owned(),
        each(|copy| &copy.hostname).unwrap_or_else(|| volume.hostname.clone()),
        match each(|copy| &copy.state) {
            Some(states) if !is_busy => states,
            _ => state(status).to_owned(),
        },
        size.map_or_else(|| "-".to_owned(), volumes::size),
        if volume.users.is_empty() { "-".to_owned() } else { volumes::users(volume).replace(", ", ",") },
        volumes::last_backup(volume, now),
    ]
}

fn to_json(status: &VolumeStatus, copies: Option<&Summary>, size: Option<u64>) -> Value {
    let volume = &status.volume;
    let mut object = json!({
        "Id": volume.id,
        "Name": volume.title(),
        "Machine": volume.hostname,
        "State": state(status),
        "Size": size,
        "Users": volume.users,
        "LastBackup": volume.last_backup.as_ref().map(|backup| backup.time),
        "Duplicates": status.duplicates,
    });
    if let Some(summary) = copies {
        let describe = |copy: &CopySummary| json!({ "Machine": copy.hostname, "State": copy.state });
        object["Copies"] = summary.copies.iter().map(describe).collect();
    }
    object
}

fn state(status: &VolumeStatus) -> &'static str {
    let transfer = status.volume.transfer.as_ref().filter(|transfer| transfer.phase != Phase::Failed);
    match (transfer, status.condition) {
        (Some(transfer), _) if transfer.backup.is_some() => "restoring",
        (Some(_), _) => "moving",
        (None, Condition::Available) => "available",
        (None, Condition::Missing) => "missing",
        (None, Condition::MachineRemoved) => "lost",
        (None, _) => "unreachable",
    }
}
