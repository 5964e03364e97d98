//! The state machine of a mount unit.

use crate::config::conditions::ConditionKind;
use crate::config::mounts::MountConfig;
use crate::host::{Effect, Host, Task};
use crate::ids::UnitId;
use crate::states::{ActiveState, JobResult, StartError};
use crate::unit::Detail;
use crate::units::Units;
use crate::work::{Work, WorkResult};

#[derive(Debug)]
pub(crate) struct MountUnit {
    pub(crate) config: MountConfig,
    pub(crate) work: Work,
}

impl MountUnit {
    pub(crate) fn new(config: MountConfig) -> Self {
        Self { config, work: Work::default() }
    }
}

impl<H: Host> Units<H> {
    fn mount_config(&self, id: UnitId) -> MountConfig {
        match &self.unit(id).detail {
            Detail::Mount(mount) => mount.config.clone(),
            _ => unreachable!("only called for mounts"),
        }
    }

    pub(crate) fn mount_start(&mut self, id: UnitId) -> Result<(), StartError> {
        if self.unit(id).active == ActiveState::Deactivating {
            return Err(StartError::Wait);
        }
        self.new_invocation(id);
        let config = self.mount_config(id);
        if self.host.test(ConditionKind::PathIsMountPoint, &config.mount_point) {
            self.set_state(id, ActiveState::Active, "mounted");
            return Ok(());
        }
        if !self.start_work(id, config.limit, Task::Mount(config)) {
            self.set_state(id, ActiveState::Failed, "failed");
            return Err(StartError::Ends(JobResult::Failed));
        }
        self.set_state(id, ActiveState::Activating, "mounting");
        Ok(())
    }

    pub(crate) fn mount_stop(&mut self, id: UnitId) {
        let config = self.mount_config(id);
        self.cancel_work(id);
        if self.host.test(ConditionKind::PathIsMountPoint, &config.mount_point)
            && self.start_work(id, config.limit, Task::Unmount(config.mount_point))
        {
            return self.set_state(id, ActiveState::Deactivating, "unmounting");
        }
        self.set_state(id, ActiveState::Inactive, "dead");
    }

    pub(crate) fn mount_work_ended(&mut self, id: UnitId, result: WorkResult) {
        let MountConfig { mount_point, lazy_unmount, .. } = self.mount_config(id);
        let mounted = self.host.test(ConditionKind::PathIsMountPoint, &mount_point);
        match (self.unit(id).active, mounted) {
            (ActiveState::Activating, true) => self.set_state(id, ActiveState::Active, "mounted"),
            (ActiveState::Activating, false) => self.set_state(id, ActiveState::Failed, "failed"),
            (_, false) => self.set_state(id, ActiveState::Inactive, "dead"),
            (_, true) if result == WorkResult::TimedOut => {
                // A detached filesystem stays available only to the processes that already use it.
                self.host.perform(Effect::Detach(&mount_point));
                self.set_state(id, ActiveState::Failed, "failed");
            }
            (_, true) if lazy_unmount || self.shutdown.is_some() => {
                self.host.perform(Effect::Detach(&mount_point));
                self.set_state(id, ActiveState::Inactive, "dead");
            }
            // The filesystem is busy. If it were detached, later writes to its paths would go to the underlying disk.
            (_, true) => self.set_state(id, ActiveState::Active, "mounted"),
        }
    }
}
