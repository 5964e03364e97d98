//! The problems of replicated volumes, and what a plan says about new ones.

use replication_core::{Summary, growth, labels, requests};
use swarm_api::volumes::Volume;

use crate::{Listing, Problem, ProblemKind};

impl Listing {
    /// Returns the copies of a volume, if it is replicated.
    #[must_use]
    pub fn copies_of(&self, volume: &Volume) -> Option<&Summary> {
        self.replicated.iter().find(|summary| summary.id == volume.id)
    }

    /// Returns why the cluster cannot provide a replicated volume of this name and size, as a sentence.
    #[must_use]
    pub fn objection_to_copies(&self, name: &str, size: u64) -> Option<String> {
        if self.machines.is_empty() {
            return Some(format!(
                "volume {name} cannot be replicated by managers of this release; upgrade them"
            ));
        }
        let present = self.volumes.iter().map(|status| &status.volume).find(|volume| volume.name == name);
        let checked = match present.and_then(|volume| self.copies_of(volume)) {
            Some(copies) if !copies.wait.is_empty() && size < copies.size => Ok(()),
            Some(copies) => {
                growth::check(&self.machines, copies.copies.iter().map(|it| &it.machine), copies.size, size)
            }
            None => {
                requests::check_cluster(&self.machines, size, present.map(|volume| volume.machine.as_str()))
            }
        };
        checked.err().map(|error| format!("volume {name} {error}"))
    }

    /// Returns what is wrong with a volume's copies. The remedies name `cluster`, unless it is empty.
    pub(crate) fn problems_of_copies(&self, volume: &Volume, cluster: &str) -> Vec<Problem> {
        let Some(copies) = self.copies_of(volume) else { return Vec::from_iter(ignored_labels(volume)) };
        let size = (!copies.size_problem.is_empty()).then(|| Problem {
            kind: ProblemKind::Size,
            reason: format!("it {}", copies.size_problem),
            remedy: format!("change its label {}, or free some space", labels::SIZE),
        });
        lack_of_copy(copies, cluster).into_iter().chain(size).collect()
    }
}

fn lack_of_copy(volume: &Summary, cluster: &str) -> Option<Problem> {
    let flag = if cluster.is_empty() { String::new() } else { format!(" --cluster {cluster}") };
    let choice = volume.choices().next();
    let hindered = volume.copies.iter().find(|copy| !copy.error.is_empty());
    let cause = hindered.map(|copy| format!("; on {}, {}", copy.hostname, copy.error)).unwrap_or_default();
    let reason = match volume.wait.as_str() {
        "" if volume.is_redundant => return None,
        "" if volume.copies.iter().all(|copy| copy.percent == 100) => {
            format!("the link between its copies is ending: {}{cause}", volume.describe_copies())
        }
        "" => format!("it has only one current copy: {}{cause}", volume.describe_copies()),
        wait => format!("it {wait}"),
    };
    let remedy = match choice {
        Some(copy) => format!(
            "bring back the other machine, or accept a loss with `rmachine volume promote {} {}{flag}`",
            volume.name, copy.hostname
        ),
        None => format!("`rmachine volume ls{flag}` shows how its copies recover"),
    };
    let kind = if volume.wait.is_empty() { ProblemKind::Copies } else { ProblemKind::Waiting };
    Some(Problem { kind, reason, remedy })
}

/// Returns the problem of a local volume whose labels ask for copies, as after `docker volume create --label`.
fn ignored_labels(volume: &Volume) -> Option<Problem> {
    if !labels::asks_for_copies(&volume.labels) || volume.users.is_empty() || volume.transfer.is_some() {
        return None;
    }
    let remedy = match labels::size(&volume.labels) {
        Err(error) => error.to_string(),
        Ok(_) => "give its services' mounts the same labels, and the cluster says what is missing".to_owned(),
    };
    let reason = format!("it has the label {}, but is not replicated", labels::COPIES);
    Some(Problem { kind: ProblemKind::Copies, reason, remedy })
}
