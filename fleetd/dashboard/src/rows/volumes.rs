//! Builds the rows for the volumes of services. `volume-health` decides which of them need attention.

use swarm_api::Timestamp;
use swarm_api::volumes::{Condition, Phase, VolumeStatus};
use volume_health::{Listing, ProblemKind};

use super::{Health, Kind, Row, Status, causes};
use crate::Millis;
use crate::observed::Observed;

pub(super) fn rows(observed: &Observed, now: Millis) -> Vec<Row> {
    let listing = &observed.volumes;
    let cluster = observed.topology.cluster.as_ref().map_or("", |cluster| &cluster.name);
    let now = Timestamp(now.saturating_mul(1_000_000));
    let row = |listed: &VolumeStatus| {
        let volume = &listed.volume;
        let mut row =
            Row::new(Kind::Volume, &volume.id, volume.title(), status(listing, listed, cluster, now));
        if listed.condition != Condition::MachineRemoved {
            row.on = vec![volume.machine.clone()];
            row.causes = vec![causes::machine(&volume.machine)];
        }
        if let Some(summary) = listing.copies_of(volume) {
            row.on = summary.copies.iter().map(|copy| copy.machine.clone()).collect();
            row.causes = row.on.iter().map(|machine| causes::machine(machine)).collect();
            row = row.fact("Copies", summary.describe_copies());
        }
        let backup = volume.last_backup.as_ref();
        let backup =
            backup.map_or("never".to_owned(), |it| format!("{} ago", volume_health::age(it.time, now)));
        let users = Vec::from_iter(volume.users.iter().map(String::as_str));
        row.fact("Last backup", backup).fact("Services", users.join(", "))
    };
    listing.volumes.iter().map(row).collect()
}

fn status(listing: &Listing, listed: &VolumeStatus, cluster: &str, now: Timestamp) -> Status {
    let volume = &listed.volume;
    if let Some(problem) = listing.problems(listed, cluster, now).into_iter().next() {
        let (health, state) = match problem.kind {
            ProblemKind::Lost => (Health::Failed, "lost"),
            ProblemKind::Duplicate => (Health::Warning, "duplicated"),
            ProblemKind::Transfer => (Health::Warning, "transfer failed"),
            ProblemKind::Waiting => (Health::Failed, "waiting"),
            ProblemKind::Copies => (Health::Warning, "one copy"),
            ProblemKind::Size => (Health::Warning, "wrong size"),
            _ => (Health::Warning, "not backed up"),
        };
        return Status::new(health, state)
            .because(sentence(&problem.reason))
            .remedy(sentence(&problem.remedy));
    }
    match volume.transfer.as_ref().filter(|transfer| transfer.phase != Phase::Failed) {
        Some(transfer) if transfer.backup.is_some() => Status::new(Health::Ok, "restoring"),
        Some(_) => Status::new(Health::Ok, "moving"),
        None if listed.condition == Condition::Unreachable => Status::new(Health::Stale, "unreachable"),
        None if listed.condition == Condition::MachineRemoved => Status::new(Health::Idle, "lost"),
        None if volume.users.is_empty() => Status::new(Health::Idle, "unused"),
        None => Status::new(Health::Ok, "in use"),
    }
}

fn sentence(clause: &str) -> String {
    let mut letters = clause.chars();
    letters.next().into_iter().flat_map(char::to_uppercase).chain(letters).chain(['.']).collect()
}
