//! Implements `fleetd --join`, through which a request of [`swarm_node::joining`] is delivered over ssh, and performed
//! before a unit that needs its result.

use anyhow::{Context as _, Result};
use swarm_node::joining::{Request, delivery, steps};

/// The values of `--join`.
#[derive(clap::ValueEnum, Clone, Copy, Debug)]
pub(crate) enum Action {
    /// Read a request, set aside what is in its way, and start the daemons
    Receive,
    /// Perform the stored request until the daemons can start
    Prepare,
    /// Delete the stored request
    Withdraw,
}

pub(crate) async fn run(action: Action) -> Result<()> {
    match action {
        Action::Receive => {
            let text = std::io::read_to_string(std::io::stdin())?;
            let request = Request::parse(&text).context("the request is not valid")?;
            if let Some(directory) = delivery::receive(&request).await? {
                println!("{}", directory.display());
            }
        }
        Action::Prepare => steps::prepare().await,
        Action::Withdraw => delivery::withdraw().await?,
    }
    Ok(())
}
