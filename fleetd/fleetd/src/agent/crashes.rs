//! Detects services that keep crashing and restarting. Their state alone does not show this, because with the default
//! `RestartSec=` they are `active` nearly all the time.

use std::collections::BTreeMap;
use std::time::Duration;

use fleet_agent::UnitManager;
use fleet_registry::StateRecord;
use fleet_unit::UnitName;
use tokio::time::Instant;

/// How long a service's restart count is polled after a start or a crash. The time is limited because each poll costs a
/// request to the unit manager.
const PROBATION: Duration = Duration::from_secs(10);

/// The crash history of the launched services.
#[derive(Default)]
pub(super) struct Crashes {
    by_unit: BTreeMap<UnitName, Watched>,
}

struct Watched {
    hash: String,
    restarts: Option<u32>,
    unsettled_at: Instant,
    crashed_at: Option<Instant>,
}

impl Crashes {
    /// Sets the `reason` in the state of each active service that has crashed recently.
    pub(super) async fn mark(
        &mut self,
        states: &mut BTreeMap<UnitName, StateRecord>,
        manager: &mut impl UnitManager,
    ) {
        self.by_unit.retain(|name, watched| {
            states.get(name).is_some_and(|it| it.launched && it.hash == watched.hash)
        });
        for (name, state) in
            states.iter_mut().filter(|(name, it)| it.launched && name.unit_type() == "service")
        {
            let now = Instant::now();
            let new =
                || Watched { hash: state.hash.clone(), restarts: None, unsettled_at: now, crashed_at: None };
            let watched = self.by_unit.entry(name.clone()).or_insert_with(new);
            if state.active == "activating" {
                watched.unsettled_at = now;
            }
            if watched.unsettled_at.elapsed() < PROBATION
                && let Ok(restarts) = manager.restarts(name).await
                && watched.restarts.replace(restarts).is_some_and(|before| restarts > before)
            {
                watched.unsettled_at = now;
                watched.crashed_at = Some(now);
            }
            if state.active == "active" && watched.crashed_at.is_some_and(|time| time.elapsed() < PROBATION) {
                state.reason = "its process ended a moment ago".to_owned();
            }
        }
    }
}
