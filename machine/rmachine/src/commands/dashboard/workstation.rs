//! What the dashboard needs from this workstation: where published ports are open, and starting machines.

use std::net::SocketAddr;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};

use dashboard::{PortAccess, PowerAction, Workstation};
use machine_core::driver::Protocol;
use machine_store::Store;

use crate::machine::Machine;
use crate::ports;

pub(super) struct Machines(pub(super) Store);

impl Machines {
    fn access(&self, name: &str) -> Option<PortAccess> {
        let machine = Machine::in_store(&self.0, self.0.load(&name.parse().ok()?).ok()?).ok()?;
        if machine.kind.hypervisor().is_none() {
            let url: http::Uri = machine.driver.engine_url()?.parse().ok()?;
            return Some(PortAccess::Direct(url.host()?.to_owned()));
        }
        let all = ports::known(&machine).into_iter().map(|it| it.forward).chain(machine.driver.forwards());
        let open = all.filter(|it| it.protocol == Protocol::Tcp && it.host_port != 0);
        Some(PortAccess::Forwarded(
            open.map(|it| (it.guest_port, SocketAddr::new(it.host_address, it.host_port))).collect(),
        ))
    }
}

impl Workstation for Machines {
    fn ports(&self, machine: &str) -> PortAccess {
        self.access(machine).unwrap_or(PortAccess::Forwarded(Vec::new()))
    }

    /// In a process and a group of its own, so that the end of the dashboard does not interrupt it.
    fn power(&self, machine: &str, action: PowerAction) -> Result<(), String> {
        let output = std::env::current_exe().and_then(|program| {
            let mut command = Command::new(program);
            command.arg("-s").arg(self.0.root()).args([action.verb(), machine]);
            command.process_group(0).stdin(Stdio::null()).stdout(Stdio::null()).output()
        });
        let output = output.map_err(|error| format!("rmachine does not run: {error}"))?;
        if output.status.success() {
            return Ok(());
        }
        let printed = String::from_utf8_lossy(&output.stderr);
        Err(printed.split_once("error: ").map_or(&*printed, |(_, message)| message).trim().to_owned())
    }
}
