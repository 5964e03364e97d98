//! Turns observations into a sequence of immutable boards, and their differences into events. A board is a snapshot of
//! everything that the page shows.
//!
//! All rows are derived again for each board, so no row can go stale. This work runs on its own thread, because on a
//! cluster member it must never delay the renewal of a lease.
//!
//! Each browser is sent the difference from the board that it last received, so a slow browser needs no queue.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde::Serialize;
use tokio::sync::{mpsc, watch};

use crate::observed::{Observation, Observed};
use crate::rows::{self, Health, Kind, Row, Status, Summary};
use crate::{Millis, now};

const MAX_EVENTS: usize = 1000;
const MIN_PAUSE: Duration = Duration::from_millis(15);

/// Everything that the page shows. An unchanged row is the same `Arc` as on the board before.
#[derive(Default)]
pub(crate) struct Board {
    pub(crate) summary: Summary,
    pub(crate) rows: BTreeMap<String, Arc<Row>>,
    pub(crate) events: VecDeque<Arc<Event>>,
}

/// A change of a row's state, at the time `status.since`.
#[derive(Serialize)]
pub(crate) struct Event {
    pub(crate) number: u64,
    pub(crate) kind: Kind,
    id: String,
    name: String,
    on: Vec<String>,
    #[serde(flatten)]
    status: Status,
}

/// Starts the thread that builds boards. It ends when all senders are dropped.
pub(crate) fn start() -> (mpsc::Sender<Observation>, watch::Receiver<Arc<Board>>) {
    let (sender, mut observations) = mpsc::channel(1024);
    let (boards, receiver) = watch::channel(Arc::<Board>::default());
    std::thread::spawn(move || {
        let mut observed = Observed::default();
        let mut batch = Vec::new();
        while observations.blocking_recv_many(&mut batch, usize::MAX) > 0 {
            let start = Instant::now();
            if batch.drain(..).fold(false, |changed, it| observed.apply(it, now()) | changed) {
                let (summary, rows) = rows::derive(&observed, now());
                let next = boards.borrow().next(summary, rows, now());
                boards.send_replace(Arc::new(next));
                std::thread::sleep(start.elapsed().max(MIN_PAUSE));
            }
        }
    });
    (sender, receiver)
}

impl Board {
    pub(crate) fn last_event(&self) -> u64 {
        self.events.back().map_or(0, |event| event.number)
    }

    fn next(&self, summary: Summary, rows: Vec<Row>, now: Millis) -> Self {
        let mut next = Self { summary, rows: BTreeMap::new(), events: self.events.clone() };
        next.summary.complete |= self.summary.complete;
        // Rows that are found while the dashboard starts did not change just now, so they are not given the current
        // time.
        let now = self.summary.complete.then_some(now);
        for mut row in rows {
            let old = self.rows.get(&row.id);
            next.record_changes(old.map(Arc::as_ref), &mut row, now);
            let row = old.filter(|old| ***old == row).map_or_else(|| Arc::new(row), Arc::clone);
            next.rows.insert(row.id.clone(), row);
        }
        for row in self.rows.values() {
            if !next.rows.contains_key(&row.id) {
                next.record(row, Status::new(Health::Idle, "removed").since(now));
            }
        }
        next
    }

    /// Records an event if a row has changed. Also fills in `status.since` if the row's source did not provide it,
    /// using the time at which the dashboard first saw the current state.
    fn record_changes(&mut self, old: Option<&Row>, row: &mut Row, now: Option<Millis>) {
        let status = &mut row.status;
        if let Some(old) =
            old.filter(|old| (old.status.health, &old.status.state) == (status.health, &status.state))
        {
            status.since = status.since.or(old.status.since);
            if old.on != row.on && row.kind == Kind::Unit {
                self.record(row, row.status.clone().since(now));
            }
        } else {
            status.since = status.since.or(now);
            // The loss of a source is one event, not one for each of its rows.
            let was_stale =
                old.is_some_and(|old| old.status.health == Health::Stale && old.status.state == status.state);
            if status.health != Health::Stale && !was_stale {
                self.record(row, row.status.clone().since(old.and(now).or(row.status.since)));
            }
        }
        for step in row.steps.iter().filter(|step| old.is_none_or(|old| !old.steps.contains(step))) {
            self.record(row, step.clone());
        }
    }

    fn record(&mut self, row: &Row, status: Status) {
        if status.since.is_none() {
            return;
        }
        let on = if row.on.len() == 1 { row.on.clone() } else { Vec::new() };
        let event = Event {
            number: self.last_event() + 1,
            kind: row.kind,
            id: row.id.clone(),
            name: row.name.clone(),
            on,
            status,
        };
        self.events.push_back(Arc::new(event));
        if self.events.len() > MAX_EVENTS {
            self.events.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(board: &Board, status: Status, now: Millis) -> Board {
        let summary = Summary { complete: true, ..Summary::default() };
        board.next(summary, vec![Row::new(Kind::Unit, "a", "a", status)], now)
    }

    #[test]
    fn only_a_change_is_an_event_and_has_a_time() {
        let first = after(&Board::default(), Status::new(Health::Ok, "running"), 1);
        assert_eq!((first.events.len(), first.rows["unit/a"].status.since), (0, None));
        let failed = after(&first, Status::new(Health::Failed, "failed"), 2);
        let same = after(&failed, Status::new(Health::Failed, "failed"), 3);
        assert_eq!((same.events.len(), same.rows["unit/a"].status.since), (1, Some(2)));
        assert!(Arc::ptr_eq(&failed.rows["unit/a"], &same.rows["unit/a"]));
    }

    #[test]
    fn old_events_are_dropped() {
        let flap = |board, time: Millis| after(&board, Status::new(Health::Ok, time.to_string()), time);
        let board = (0..=1200).fold(Board::default(), flap);
        assert_eq!((board.events.len(), board.last_event()), (MAX_EVENTS, 1200));
    }
}
