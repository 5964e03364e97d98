//! The runtime behaviour of device units. There is no udev: a device unit becomes active once its device is found, and
//! stays active.

use crate::config::conditions::ConditionKind;
use crate::host::{Host, Task};
use crate::ids::UnitId;
use crate::states::{ActiveState, JobResult, StartError};
use crate::unit::Detail;
use crate::units::Units;
use crate::work::{Work, WorkResult};

#[derive(Debug)]
pub(crate) struct DeviceUnit {
    /// The path that the unit's name encodes, such as `/dev/vdb` or `/sys/class/net/eth0`.
    path: String,
    pub(crate) work: Work,
}

impl DeviceUnit {
    pub(crate) fn new(unit: &unit_file::UnitName) -> Self {
        let path = unit_file::unescape_path(unit.stem());
        // udev's names for network interfaces are not the kernel's.
        let link =
            path.strip_prefix("/sys/subsystem/net/devices/").map(|link| format!("/sys/class/net/{link}"));
        Self { path: link.unwrap_or(path), work: Work::default() }
    }
}

impl<H: Host> Units<H> {
    pub(crate) fn device_start(&mut self, id: UnitId) -> Result<(), StartError> {
        let path = match &self.unit(id).detail {
            Detail::Device(device) => device.path.clone(),
            _ => unreachable!("only called for devices"),
        };
        // Nothing to wait for, and no disk to read.
        if self.host.test(ConditionKind::PathExists, &path) {
            self.set_state(id, ActiveState::Active, "plugged");
            return Ok(());
        }
        let limit = Some(self.options.timeout_start);
        if !self.start_work(id, limit, Task::AwaitDevice(path)) {
            return Err(StartError::Ends(JobResult::Failed));
        }
        self.set_state(id, ActiveState::Activating, "tentative");
        Ok(())
    }

    pub(crate) fn device_stop(&mut self, id: UnitId) {
        self.cancel_work(id);
        self.set_state(id, ActiveState::Inactive, "dead");
    }

    pub(crate) fn device_work_ended(&mut self, id: UnitId, result: WorkResult) {
        match result {
            WorkResult::Done => self.set_state(id, ActiveState::Active, "plugged"),
            _ => self.set_state(id, ActiveState::Inactive, "dead"),
        }
    }
}
