//! The state machine of a swap unit.

use crate::config::mounts::SwapConfig;
use crate::host::{Host, Task};
use crate::ids::UnitId;
use crate::states::{ActiveState, JobResult, StartError};
use crate::unit::Detail;
use crate::units::Units;
use crate::work::{Work, WorkResult};

#[derive(Debug)]
pub(crate) struct SwapUnit {
    pub(crate) config: SwapConfig,
    pub(crate) work: Work,
}

impl SwapUnit {
    pub(crate) fn new(config: SwapConfig) -> Self {
        Self { config, work: Work::default() }
    }
}

impl<H: Host> Units<H> {
    fn swap_config(&self, id: UnitId) -> SwapConfig {
        match &self.unit(id).detail {
            Detail::Swap(swap) => swap.config.clone(),
            _ => unreachable!("only called for swap units"),
        }
    }

    pub(crate) fn swap_start(&mut self, id: UnitId) -> Result<(), StartError> {
        if self.unit(id).active == ActiveState::Deactivating {
            return Err(StartError::Wait);
        }
        self.new_invocation(id);
        let config = self.swap_config(id);
        if !self.start_work(id, config.limit, Task::SwapOn(config)) {
            self.set_state(id, ActiveState::Failed, "failed");
            return Err(StartError::Ends(JobResult::Failed));
        }
        self.set_state(id, ActiveState::Activating, "activating");
        Ok(())
    }

    pub(crate) fn swap_stop(&mut self, id: UnitId) {
        let config = self.swap_config(id);
        self.cancel_work(id);
        // When the machine shuts down, swap stays on, since its pages need not be read back into memory.
        let leave = self.shutdown.is_some() && self.options.pid1;
        if !leave && self.start_work(id, config.limit, Task::SwapOff(config)) {
            return self.set_state(id, ActiveState::Deactivating, "deactivating");
        }
        self.set_state(id, ActiveState::Inactive, "dead");
    }

    pub(crate) fn swap_work_ended(&mut self, id: UnitId, result: WorkResult) {
        match (self.unit(id).active, result) {
            (ActiveState::Activating, WorkResult::Done) => self.set_state(id, ActiveState::Active, "active"),
            (_, WorkResult::Done) => self.set_state(id, ActiveState::Inactive, "dead"),
            _ => self.set_state(id, ActiveState::Failed, "failed"),
        }
    }
}
