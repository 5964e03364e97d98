//! The state that a repeated command needs to resume a takeover. It is first stored just before the kexec, and holds no
//! secret.

use std::path::PathBuf;

use install_api::takeover::Drivers;
use machine_core::driver::{DriverError, MachineDir};
use machine_core::files::KNOWN_HOSTS;
use machine_ssh::HostKey;
use machine_store::write_atomic;
use serde::{Deserialize, Serialize};
use takeover_core::Stage;
use takeover_core::disk::Disk;

use crate::config::Kept;

#[derive(Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) stage: Stage,
    /// The seconds after which the installer resets the server.
    pub(crate) deadline: u64,
    /// The old system's boot id when the kexec was requested.
    pub(crate) old_boot: String,
    /// The public ssh key of the installer and of the installed system.
    pub(crate) host_key: String,
    pub(crate) disk: Disk,
    /// The values of `--hostos-disk` and `--hostos-image`, if the user gave them.
    pub(crate) named: [Option<String>; 2],
    /// The digest of the Ignition config that was last sent to the installer for the disk.
    pub(crate) config_digest: String,
    pub(crate) drivers: Drivers,
    pub(crate) kept: Kept,
}

impl Record {
    pub(crate) fn path(machine: &MachineDir) -> PathBuf {
        machine.dir.join("takeover.json")
    }

    pub(crate) fn load(machine: &MachineDir) -> Result<Option<Self>, DriverError> {
        if !crate::has_begun(machine) {
            return Ok(None);
        }
        let bytes = machine_store::read(&Self::path(machine))
            .map_err(|error| failed("read", machine).source(error))?;
        serde_json::from_slice(&bytes).map_err(|error| failed("read", machine).source(error))
    }

    pub(crate) fn remove(machine: &MachineDir) -> Result<(), DriverError> {
        std::fs::remove_file(Self::path(machine)).map_err(|error| failed("remove", machine).source(error))
    }

    pub(crate) fn save(&mut self, stage: Stage, machine: &MachineDir) -> Result<(), DriverError> {
        self.stage = stage;
        let bytes = serde_json::to_vec(self).expect("a record is plain JSON");
        write_atomic(&Self::path(machine), &bytes, 0o600)
            .map_err(|error| failed("write", machine).source(error))
    }

    pub(crate) fn host_key(&self) -> Result<HostKey, DriverError> {
        HostKey::from_public(&self.host_key)
            .map_err(|error| DriverError::failed("the recorded ssh host key is damaged").source(error))
    }

    /// Pins the new system's ssh host key in place of the old system's key.
    pub(crate) fn finish(&mut self, machine: &MachineDir) -> Result<(), DriverError> {
        self.save(Stage::Installed, machine)?;
        let line = format!("{},* {}\n", machine.name, self.host_key.trim());
        write_atomic(&machine.dir.join(KNOWN_HOSTS), line.as_bytes(), 0o600)
            .map_err(|error| DriverError::failed("could not pin the ssh host key").source(error))?;
        machine_provision::mark_our_image(machine)
    }
}

fn failed(verb: &str, machine: &MachineDir) -> DriverError {
    DriverError::failed(format!("could not {verb} {}", Record::path(machine).display()))
}
