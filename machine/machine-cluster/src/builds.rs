//! Records which build of a tag all machines of a cluster have received, so that the next deploy of that tag replaces its tasks.

use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_control::tasks::runtime;
use machine_types::MachineName;

use crate::quorum::{no_majority, require_majority};
use crate::{backup, cluster};

/// Each build is an image's name, its architecture and its id.
pub fn record(context: &Context, name: &MachineName, builds: &[[&str; 3]]) -> Result<(), Failure> {
    let observation = require_majority(context, &cluster::load(context, name)?)?;
    let (manager, _) = observation.newest().ok_or_else(|| no_majority(&observation.quorum))?;
    let machine = Machine::load(context, manager)?;
    runtime()?.block_on(async {
        let client = backup::client(context, name, &machine)?;
        for &[image, architecture, id] in builds {
            let Some(prefix) = swarm_store::keys::builds_of(image) else { continue };
            let written = client.put(prefix + architecture, id.to_owned()).await;
            written.map_err(|error| Failure::because(format!("the kv of `{manager}` failed"), &error))?;
        }
        Ok(())
    })
}
