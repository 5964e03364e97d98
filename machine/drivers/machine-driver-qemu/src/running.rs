//! A running QEMU as seen by the machine's companion, a background process that exits when QEMU does. The companion
//! opens and closes port forwards while rmachine commands may be working on the machine. It uses QEMU's query socket
//! instead of the control socket, so it does not block those commands.

use std::fs::File;
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use machine_core::driver::{DriverError, Forward, MachineDir, Protocol};

use crate::config::PortRange;
use crate::control::connect;
use crate::process::Process;
use crate::qmp::Qmp;
use crate::{backlog, files, forward};

/// A machine's current QEMU process. Each start creates a new process.
#[derive(Debug)]
pub struct RunningQemu {
    machine: MachineDir,
    process: OwnedFd,
    /// A file that is held only for its lock. Each start recreates the file.
    _claim: File,
}

impl RunningQemu {
    /// Claims the machine's QEMU for one companion. Returns `None` if QEMU is not running or is claimed already.
    pub fn claim(machine: &MachineDir) -> Result<Option<Self>, DriverError> {
        let failed = |error: std::io::Error| {
            DriverError::failed(format!("could not watch QEMU of machine `{}`", machine.name)).source(error)
        };
        let Some(process) = Process::find(&machine.dir, machine.id) else { return Ok(None) };
        let Some(handle) = workstation_os::watch_exit(process.pid()).map_err(failed)? else {
            return Ok(None);
        };
        // On NFS, an exclusive lock requires a file that is open for writing.
        let claim = match File::options().write(true).open(machine.dir.join(files::REPORT)) {
            Ok(report) => report,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(failed(error)),
        };
        match claim.try_lock() {
            Ok(()) => {}
            Err(std::fs::TryLockError::WouldBlock) => return Ok(None),
            Err(std::fs::TryLockError::Error(error)) => return Err(failed(error)),
        }
        // The pid may have been reused by another process before the handle was opened.
        Ok(process.is_alive().then(|| Self { machine: machine.clone(), process: handle, _claim: claim }))
    }

    /// Connects to QEMU to change its port forwards. Drop the connection soon, since other clients wait for it.
    pub fn ports(&self) -> Result<Ports, DriverError> {
        let ended = || DriverError::failed(format!("machine `{}` is not running", self.machine.name));
        Ok(Ports {
            qmp: connect(&self.machine, files::QUERY)?.ok_or_else(ended)?,
            machine: self.machine.clone(),
        })
    }
}

/// The descriptor becomes readable when QEMU exits.
impl AsFd for RunningQemu {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.process.as_fd()
    }
}

/// The port forwards of a running machine.
#[derive(Debug)]
pub struct Ports {
    qmp: Qmp,
    machine: MachineDir,
}

impl Ports {
    /// Lists the open port forwards.
    pub fn all(&mut self) -> Result<Vec<Forward>, DriverError> {
        forward::existing(&mut self.qmp)
    }

    /// Opens the forward on exactly its host port, and returns whether that port was free.
    pub fn open(&mut self, forward: &Forward) -> Result<bool, DriverError> {
        forward::bind(&mut self.qmp, forward)
    }

    /// Forwards a free loopback port in `range` to a port of the machine.
    pub fn open_anywhere(
        &mut self,
        protocol: Protocol,
        guest_port: u16,
        range: PortRange,
    ) -> Result<Forward, DriverError> {
        let host_address = IpAddr::V4(Ipv4Addr::LOCALHOST);
        let wanted = Forward { protocol, host_address, host_port: 0, guest_port };
        forward::choose(&mut self.qmp, self.machine.id, range, &wanted, false)
    }

    /// Gives all open TCP ports a full backlog; `false` if the kernel does not allow it.
    pub fn raise_backlogs(&mut self) -> bool {
        backlog::raise(&mut self.qmp)
    }

    /// Closes a port forward.
    pub fn close(&mut self, forward: &Forward) -> Result<(), DriverError> {
        forward::close(&mut self.qmp, forward)
    }
}
