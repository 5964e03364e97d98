//! Provides the workstation features that the dashboard needs: finding published ports, starting machines and accessing
//! Kubernetes.

use std::net::SocketAddr;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};

use dashboard::{Health, KubernetesProblem, PortAccess, PowerAction, Status, Workstation};
use machine_cluster::kubernetes;
use machine_control::context::Context;
use machine_control::machine::Machine;
use machine_core::driver::Protocol;
use machine_workstation::ports;

pub(super) struct Machines {
    pub(super) context: Context,
}

impl Machines {
    fn access(&self, name: &str) -> Option<PortAccess> {
        let machine = Machine::load(&self.context, &name.parse().ok()?).ok()?;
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

    fn kubernetes(&self, cluster: &str) -> Vec<KubernetesProblem> {
        let Ok(name) = cluster.parse() else { return Vec::new() };
        let Ok(Some(record)) = kubernetes::installed(&self.context, &name) else { return Vec::new() };
        match kubernetes::status::observe(&self.context, &name, record.settings.network) {
            Ok(health) => Vec::from_iter(health.findings.into_iter().map(|it| {
                let status = Status::new(Health::Failed, it.state).because(it.reason);
                KubernetesProblem { namespace: it.namespace, name: it.name, node: it.node, status }
            })),
            Err(failure) => {
                let status = Status::new(Health::Failed, "unreachable").because(failure.message);
                let status = status.next("The dashboard keeps trying.");
                vec![KubernetesProblem { namespace: None, name: String::new(), node: String::new(), status }]
            }
        }
    }

    /// Runs a power command in its own process group, so that quitting the dashboard does not interrupt the command.
    fn power(&self, machine: &str, action: PowerAction) -> Result<(), String> {
        let output = std::env::current_exe().and_then(|program| {
            let mut command = Command::new(program);
            command.arg("-s").arg(self.context.store.root()).args([action.verb(), machine]);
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
