//! Tracks nodes while they start. Decides whether they are still making progress, and what to show to the user.
//!
//! Nodes wait for each other, so progress on any node counts for all nodes. A state counts as progress only the first
//! time it is reported, so a program that keeps crashing does not prolong the wait.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kube_core::Problem;

/// How long a failure is tolerated. A failed component is retried, and may have failed only because another component
/// was not ready yet.
const FAILURE_GRACE: Duration = Duration::from_secs(150);
/// The minimum interval between two progress lines about the same component of a node.
const REMINDER_INTERVAL: Duration = Duration::from_secs(45);
const LONGEST_REASON: usize = 100;

/// The progress of all nodes. All times count from the beginning of the wait.
#[derive(Default)]
pub(crate) struct Progress {
    nodes: BTreeMap<String, Node>,
    advanced: Duration,
}

#[derive(Default)]
struct Node {
    /// The problems that the node has reported so far, each as a component and a reason.
    states: BTreeSet<(String, String)>,
    program_bytes: u64,
    /// When the node last reported, if that was a failure.
    failed_at: Option<Duration>,
    /// How long the node has reported failures. It is a sum, because a program that keeps crashing runs in between.
    failed_for: Duration,
    shown: Duration,
}

impl Progress {
    /// Notes what a node waits for. Returns the line to show, if one is due.
    pub(crate) fn note(
        &mut self,
        name: &str,
        problem: &Problem,
        program_bytes: u64,
        now: Duration,
    ) -> Option<String> {
        let Problem { part, reason, failed } = problem;
        let node = self.nodes.entry(name.to_owned()).or_default();
        let is_new_part = node.states.iter().all(|(known, _)| known != part);
        // Ignore digits, because times, ports and counters change even when there is no progress.
        let is_new_state =
            node.states.insert((part.clone(), reason.replace(|c: char| c.is_ascii_digit(), "")));
        if (is_new_state && !failed) || program_bytes > node.program_bytes {
            self.advanced = now;
        }
        node.program_bytes = node.program_bytes.max(program_bytes);
        node.failed_for += node.failed_at.map_or(Duration::ZERO, |at| now - at);
        node.failed_at = failed.then_some(now);
        if self.advanced == now {
            node.failed_for = Duration::ZERO;
        }
        if !is_new_part && now < node.shown + REMINDER_INTERVAL {
            return None;
        }
        node.shown = now;
        let short: String = reason.chars().take(LONGEST_REASON).collect();
        Some(format!("waiting for {part}: {short}{}", if short == *reason { "" } else { "…" }))
    }

    pub(crate) fn note_ready(&mut self, now: Duration) {
        self.advanced = now;
    }

    /// Returns whether to give up on a node, because no node has made progress for `limit`. The limit is shorter while
    /// this node reports a failure.
    pub(crate) fn has_stalled(&self, name: &str, limit: Duration, now: Duration) -> bool {
        let idle = now - self.advanced;
        let has_failed = |node: &Node| node.failed_at.is_some() && node.failed_for.min(idle) > FAILURE_GRACE;
        idle > limit || self.nodes.get(name).is_some_and(has_failed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates two nodes, and returns the minute in which node `b` counts as stalled. Node `b` never makes progress.
    /// For each minute, `report` gives the reason and the byte count of node `a`.
    fn end(has_failed: bool, report: impl Fn(u64) -> (String, u64)) -> Option<u64> {
        let mut progress = Progress::default();
        let problem = |reason, failed| Problem { part: "kubed".into(), reason, failed };
        (0..100).find(|minute| {
            let now = Duration::from_secs(60 * minute);
            let (reason, bytes) = report(*minute);
            progress.note("a", &problem(reason, false), bytes, now);
            let line = progress.note("b", &problem("it waits".into(), has_failed), 0, now);
            assert_eq!(line.as_deref(), Some("waiting for kubed: it waits"));
            progress.has_stalled("b", Duration::from_secs(600), now)
        })
    }

    #[test]
    fn a_program_that_runs_between_its_crashes_has_failed() {
        let mut progress = Progress::default();
        let end = (0..600).step_by(10).find(|second| {
            let now = Duration::from_secs(*second);
            let problem = Problem { part: "kubelet".into(), reason: String::new(), failed: second % 40 != 0 };
            progress.note("a", &problem, 0, now);
            progress.has_stalled("a", Duration::from_secs(600), now)
        });
        assert_eq!(end, Some(220));
    }

    #[test]
    fn only_a_lack_of_progress_ends_the_wait() {
        assert_eq!(end(false, |minute| ("hook, ".repeat(20 - minute as usize / 9), 0)), None);
        assert_eq!(end(true, |minute| ("it copies".into(), minute.min(50))), Some(53));
        assert_eq!(end(false, |minute| (format!("last seen {minute} minutes ago"), 0)), Some(11));
        assert_eq!(
            end(false, |minute| (["it starts", "it has ended"][minute as usize % 2].into(), 0)),
            Some(12)
        );
    }
}
