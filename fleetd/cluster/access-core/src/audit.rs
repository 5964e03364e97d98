//! The entries of the audit log, and its size limits.
//!
//! The log has six parts, each with its own limit, so that a flood of other entries cannot push out the record of what
//! administrators did. Such a flood may come from refused requests, a busy CI job, a worker, a script that logs in by
//! ssh, or an import of keys. Within a part, the caller with the most entries loses its oldest ones first, so that a
//! caller cannot push out the record of what others did.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};

use crate::Role;

/// The prefix of the audit log's keys in the store. Only administrators and managers may read these keys.
pub const PREFIX: &str = "/_rmachine/cluster/audit/";
/// The parts of the log. In a key, the part follows [`PREFIX`].
pub const PARTS: [&str; 6] = ["admin/", "user/", "refused/", "worker/", "ssh/", "store/"];
/// How many entries each part keeps.
pub const KEPT: i64 = 2500;
/// How many entries are written at once. The store allows 128 operations in a transaction.
pub const BATCH: usize = 100;
/// The maximum length of a text field, in bytes.
const LONGEST_TEXT: usize = 200;
const MAX_WAITING: usize = 2000;
const REFUSALS_PER_MINUTE: usize = 60;
const MINUTE: i64 = 60_000_000;

/// The record of one request. It omits the headers and the body, which may contain secrets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Entry {
    /// Microseconds since 1970.
    pub time: i64,
    /// The user's name. A caller that is not a user is named in parentheses.
    pub user: String,
    pub role: Option<Role>,
    /// The caller's address; empty for a socket of the machine.
    pub source: String,
    /// The id of the machine that got the request.
    pub machine: String,
    pub action: String,
    /// The reason for the refusal, if the request was refused.
    pub refusal: Option<String>,
    /// What the request asked for, such as a service's image and replicas. See [`crate::change`].
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub details: String,
    /// How the request ended. It is empty if the entry was written before the request was performed.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub outcome: String,
}

impl Entry {
    /// Truncates the text fields, and removes characters that could control a terminal.
    pub fn sanitize(&mut self) {
        let texts =
            [&mut self.user, &mut self.source, &mut self.action, &mut self.details, &mut self.outcome];
        for text in texts.into_iter().chain(&mut self.refusal) {
            let printable = text.chars().map(|it| if it == ' ' || it.is_ascii_graphic() { it } else { '?' });
            *text = printable.take(LONGEST_TEXT).collect();
        }
    }

    /// Returns the entry's key in the store. Within a part of the log, keys sort by time.
    pub fn key(&self, is_from_worker: bool) -> String {
        let [_, _, _, worker, ..] = PARTS;
        let part = if is_from_worker { worker } else { self.part() };
        format!("{PREFIX}{part}{:017}-{}", self.time, self.machine)
    }

    fn part(&self) -> &'static str {
        let [admin, user, refused, _, ssh, store] = PARTS;
        match self.role {
            _ if self.refusal.is_some() => refused,
            _ if self.action.starts_with("ssh: ") => ssh,
            _ if self.action.starts_with("store: ") => store,
            Some(Role::Admin) => admin,
            _ => user,
        }
    }
}

/// Chooses the entries to delete from a part, so that `kept` remain. `users` has the user of each entry, oldest first.
/// Returns the positions in `users`.
pub fn surplus(users: &[String], kept: usize) -> Vec<usize> {
    let mut counts = BTreeMap::<_, usize>::new();
    let mut ranked = Vec::new();
    for (index, user) in users.iter().enumerate().rev() {
        let newer_of_user = counts.entry(user).or_default();
        ranked.push((*newer_of_user, Reverse(index)));
        *newer_of_user += 1;
    }
    ranked.sort_unstable();
    ranked.into_iter().skip(kept).map(|(_, Reverse(index))| index).collect()
}

/// The entries of one machine that are not in the store yet.
#[derive(Debug, Default)]
pub struct Queue {
    waiting: VecDeque<Entry>,
    latest: i64,
    minute: i64,
    /// The number of refusals per user in the current minute.
    refusals: BTreeMap<String, usize>,
}

impl Queue {
    /// Queues an entry. Returns false, without queuing it, if the entry records a refusal and its user has had too many
    /// refusals in the current minute. If the queue has no room, the user with the most entries loses one, and the
    /// result is still true.
    pub fn push(&mut self, mut entry: Entry) -> bool {
        if entry.time / MINUTE != self.minute {
            self.minute = entry.time / MINUTE;
            self.refusals.clear();
        }
        let mut room = MAX_WAITING;
        if entry.refusal.is_some() {
            let count = self.refusals.entry(entry.user.clone()).or_default();
            *count += 1;
            if *count > REFUSALS_PER_MINUTE {
                return false;
            }
            room /= 2;
        } else if entry.action.starts_with("store: ") {
            room /= 2;
        }
        // Two entries must not share a key, so keep the times increasing. If the clock was set back by a minute or
        // more, accept the earlier time.
        if (0..MINUTE).contains(&(self.latest - entry.time)) {
            entry.time = self.latest + 1;
        }
        self.latest = entry.time;
        if self.waiting.len() < room || self.make_room(&entry, room) {
            self.waiting.push_back(entry);
        }
        true
    }

    /// Drops the newest entry of the user who has the most, unless that user would then have fewer than the user of
    /// `entry`. An entry that has only part of the queue's `room` replaces only an entry of its own kind.
    fn make_room(&mut self, entry: &Entry, room: usize) -> bool {
        let is_rival = |other: &Entry| room == MAX_WAITING || other.part() == entry.part();
        let mut counts = BTreeMap::<&str, usize>::new();
        for other in self.waiting.iter().filter(|other| is_rival(other)) {
            *counts.entry(&other.user).or_default() += 1;
        }
        let own = counts.get(entry.user.as_str()).copied().unwrap_or_default();
        let busiest =
            counts.into_iter().max_by_key(|(_, count)| *count).filter(|(_, count)| *count > own + 1);
        let newest =
            busiest.and_then(|(user, _)| self.waiting.iter().rposition(|it| it.user == user && is_rival(it)));
        newest.and_then(|index| self.waiting.remove(index)).is_some()
    }

    /// The oldest entries. They stay until they are [confirmed](Self::confirm).
    pub fn batch(&self) -> Vec<Entry> {
        self.waiting.iter().take(BATCH).cloned().collect()
    }

    /// Removes the entries of a batch that has been stored.
    pub fn confirm(&mut self, batch: &[Entry]) {
        self.waiting.retain(|entry| !batch.contains(entry));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_refusals_hides_neither_changes_nor_other_users() {
        let refusal = |user: &str, time| Entry {
            time,
            user: user.into(),
            refusal: Some("no".into()),
            ..Entry::default()
        };
        let mut queue = Queue::default();
        let mut accepted = 0;
        for _ in 0..500 {
            accepted += usize::from(queue.push(refusal("a", 1)));
        }
        assert_eq!(accepted, REFUSALS_PER_MINUTE);
        assert!(queue.push(refusal("b", 1)));
        assert!(queue.batch().is_sorted_by(|a, b| a.key(false) < b.key(false)));
        assert!((1..5000).all(|minute| queue.push(refusal("a", minute * MINUTE))));
        queue.push(Entry::default());
        assert_eq!(queue.waiting.len(), MAX_WAITING / 2 + 1);
    }

    #[test]
    fn the_user_with_the_most_entries_loses_the_oldest() {
        let users = ["ann", "ci", "bob", "ci", "ann", "ci", "ci"].map(str::to_owned);
        assert!(surplus(&users, 7).is_empty());
        assert_eq!(surplus(&users, 5), [3, 1]);
        assert_eq!(surplus(&users, 3), [5, 0, 3, 1]);
    }

    #[test]
    fn a_request_cannot_add_a_line() {
        let mut entry = Entry { action: "a\n\u{1b}é".repeat(100), ..Entry::default() };
        entry.sanitize();
        assert_eq!(entry.action, "a???".repeat(50));
    }

    #[test]
    fn a_user_who_fills_the_queue_keeps_no_other_user_out() {
        let change = |user: &str| Entry { user: user.into(), ..Entry::default() };
        let mut queue = Queue::default();
        for user in ["ann"].into_iter().chain(["ci"; MAX_WAITING + 5]).chain(["bob", "ci", "ann", "ci"]) {
            queue.push(change(user));
        }
        let count = |user: &str| queue.waiting.iter().filter(|it| it.user == user).count();
        assert_eq!([count("ann"), count("bob"), count("ci")], [2, 1, MAX_WAITING - 3]);
    }
}
