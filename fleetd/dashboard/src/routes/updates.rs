//! Streams row updates to a browser. Each update is the difference from the last board that this browser received, so a
//! slow browser skips intermediate states and needs no queue.

use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;

use super::{Access, Dashboard};
use crate::board::{Board, Event};
use crate::rows::{Kind, Row, Summary};
use crate::{Millis, Reply, now, reply};

/// The heartbeat interval. After three missed heartbeats, the page considers the connection lost.
const HEARTBEAT: Duration = Duration::from_secs(3);

#[derive(Serialize)]
struct Update<'a> {
    now: Millis,
    access: Access,
    summary: &'a Summary,
    rows: Vec<&'a Row>,
    removed: Vec<&'a str>,
    events: Vec<&'a Event>,
}

impl<'a> Update<'a> {
    fn between(old: &'a Board, new: &'a Board, access: Access) -> Self {
        let (rows, removed, events) = Default::default();
        let mut update = Self { now: now(), access, summary: &new.summary, rows, removed, events };
        if std::ptr::eq(old, new) {
            return update;
        }
        let shows = |kind| {
            access != Access::Fleet || matches!(kind, Kind::Machine | Kind::Unit | Kind::Member | Kind::Store)
        };
        let changed =
            new.rows.values().filter(|row| old.rows.get(&row.id).is_none_or(|it| !Arc::ptr_eq(it, row)));
        update.rows.extend(changed.filter(|row| shows(row.kind)).map(Arc::as_ref));
        let removed = old.rows.values().filter(|row| shows(row.kind) && !new.rows.contains_key(&row.id));
        update.removed.extend(removed.map(|row| row.id.as_str()));
        let events = new.events.iter().filter(|event| event.number > old.last_event() && shows(event.kind));
        update.events.extend(events.map(Arc::as_ref));
        update
    }
}

impl Dashboard {
    pub(super) fn updates(&self, access: Access) -> Reply {
        let mut boards = self.board.clone();
        let activity = Arc::clone(&self.activity);
        reply::stream(|browser| async move {
            let mut sent = Arc::default();
            loop {
                let board = Arc::clone(&boards.borrow_and_update());
                browser.send(reply::json_line(&Update::between(&sent, &board, access))).await.ok()?;
                sent = board;
                activity.notify_one();
                tokio::time::timeout(HEARTBEAT, boards.changed()).await.unwrap_or(Ok(())).ok()?;
            }
        })
    }
}
