//! The state machine of a path unit.

use units_api::JobMode;

use crate::config::conditions::ConditionKind;
use crate::config::general::Relation;
use crate::config::triggers::{PathConfig, PathEvent};
use crate::host::{Effect, Host};
use crate::ids::UnitId;
use crate::states::{ActiveState, JobKind, StartError};
use crate::unit::Detail;
use crate::units::Units;

#[derive(Debug)]
pub(crate) struct PathUnit {
    pub(crate) config: PathConfig,
}

impl PathUnit {
    pub(crate) fn new(config: PathConfig) -> Self {
        Self { config }
    }
}

impl<H: Host> Units<H> {
    fn path_config(&self, id: UnitId) -> PathConfig {
        match &self.unit(id).detail {
            Detail::Path(path) => path.config.clone(),
            _ => unreachable!("only called for path units"),
        }
    }

    pub(crate) fn path_start(&mut self, id: UnitId) -> Result<(), StartError> {
        self.new_invocation(id);
        let config = self.path_config(id);
        if config.make_directory {
            for (event, path) in &config.watches {
                if *event != PathEvent::Exists && *event != PathEvent::ExistsGlob {
                    self.host.perform(Effect::MakeDirectory(path));
                }
            }
        }
        self.set_state(id, ActiveState::Active, "waiting");
        self.host.perform(Effect::WatchPaths(id, &config));
        if self.path_holds(&config) {
            self.path_fire(id);
        }
        Ok(())
    }

    pub(crate) fn path_stop(&mut self, id: UnitId) {
        self.host.perform(Effect::UnwatchPaths(id));
        self.set_state(id, ActiveState::Inactive, "dead");
    }

    fn path_holds(&self, config: &PathConfig) -> bool {
        config.watches.iter().any(|(event, path)| match event {
            PathEvent::Exists => self.host.test(ConditionKind::PathExists, path),
            PathEvent::ExistsGlob => self.host.test(ConditionKind::PathExistsGlob, path),
            PathEvent::DirectoryNotEmpty => self.host.test(ConditionKind::DirectoryNotEmpty, path),
            PathEvent::Changed | PathEvent::Modified => false,
        })
    }

    /// Handles a change of a watched path or one of its ancestors. `triggers` is true if the change satisfies
    /// `PathChanged=` or `PathModified=`.
    pub fn path_changed(&mut self, id: UnitId, triggers: bool) {
        if self.unit(id).active != ActiveState::Active || self.unit(id).sub != "waiting" {
            return;
        }
        let config = self.path_config(id);
        self.host.perform(Effect::WatchPaths(id, &config));
        if triggers || self.path_holds(&config) {
            self.path_fire(id);
        }
    }

    fn path_fire(&mut self, id: UnitId) {
        if self.shutdown.is_some() {
            return;
        }
        self.set_state(id, ActiveState::Active, "running");
        let triggered: Vec<_> = self.unit(id).related(Relation::Triggers).collect();
        for other in triggered {
            if let Err(error) = self.enqueue(other, JobKind::Start, JobMode::Replace) {
                self.log_unit(id, 4, &format!("could not start {}: {error}", self.unit(other).name.clone()));
                self.set_state(id, ActiveState::Failed, "failed");
            }
        }
    }

    /// Handles the end of the triggered unit. If the path condition still holds, starts that unit again. Otherwise the
    /// path unit goes back to waiting.
    pub(crate) fn path_triggered_changed(&mut self, id: UnitId, triggered: UnitId) {
        if !self.unit(triggered).active.is_down() || self.unit(id).sub != "running" {
            return;
        }
        if self.unit(triggered).start_limit_hit {
            self.host.perform(Effect::UnwatchPaths(id));
            return self.set_state(id, ActiveState::Failed, "failed");
        }
        self.set_state(id, ActiveState::Active, "waiting");
        let config = self.path_config(id);
        self.host.perform(Effect::WatchPaths(id, &config));
        if self.path_holds(&config) {
            self.path_fire(id);
        }
    }
}
