//! Calls `fleetd --store` on a machine, over ssh.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_control::ssh;
use machine_types::MachineName;
use swarm_node::restore::{Request, Testimony};

use crate::older_images;

const PROGRAM: &str = "PATH=/opt/rmachine/bin:$PATH fleetd --store";

/// A machine that answers over ssh.
pub(crate) struct Manager {
    pub(crate) machine: Machine,
    pub(crate) testimony: Testimony,
    /// Whether its fleetd is too old to perform a request.
    pub(super) has_older_image: bool,
}

impl Manager {
    /// Logs in to a machine, and reads its testimony.
    pub(crate) fn query(machine: Machine) -> Result<Self, Failure> {
        let shell = ssh::shell(&machine)?;
        let name = &machine.record.name;
        let output = shell.root(&format!("{PROGRAM} describe"));
        let testimony: Testimony = match &output {
            Ok(output) => serde_json::from_str(last_line(output))
                .map_err(|error| Failure::because(format!("the answer of `{name}` is not valid"), &error))?,
            Err(_) => older_images::store::describe(&shell),
        };
        for file in &testimony.damaged {
            let cluster = machine.record.host_options.cluster.as_ref().map_or("CLUSTER", MachineName::as_str);
            eprintln!(
                "warning: /var/lib/fleet/tls/{} on `{name}` cannot be read, so what only that machine knew to be revoked \
                 becomes valid again; afterwards, check `rmachine cluster user ls --cluster {cluster}` and `rmachine cluster cert ls --cluster {cluster}`",
                file.escape_debug()
            );
        }
        Ok(Self { machine, testimony, has_older_image: output.is_err() })
    }

    pub(crate) fn name(&self) -> &MachineName {
        &self.machine.record.name
    }

    /// Returns a snapshot of the data on the machine's disk. Its kvd need not run.
    pub(super) fn export(&self) -> Result<Vec<u8>, Failure> {
        let command =
            if self.has_older_image { older_images::store::EXPORT } else { &format!("{PROGRAM} export") };
        let output = ssh::shell(&self.machine)?.root(command)?;
        BASE64_STANDARD.decode(last_line(&output)).map_err(|error| {
            Failure::because(format!("the answer of `{}` is not valid", self.name()), &error)
        })
    }

    pub(super) fn deliver(&self, request: &Request, snapshot: &[u8]) -> Result<(), Failure> {
        let mut input = serde_json::to_vec(request).expect("a request is plain JSON");
        input.push(b'\n');
        input.extend_from_slice(snapshot);
        let delivered = ssh::shell(&self.machine)?.root_with(&format!("{PROGRAM} replace"), &input);
        delivered
            .map(drop)
            .map_err(|error| Failure::from(error).within(&format!("machine `{}`", self.name())))
    }
}

/// Returns a command's answer without what login scripts have printed before it.
fn last_line(output: &str) -> &str {
    output.lines().next_back().unwrap_or_default()
}
