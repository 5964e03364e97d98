//! `secret`: prints a swarm secret, for a unit that names it.

use std::io::Write as _;
use std::time::{Duration, Instant};

use crate::cli::OneSecret;
use crate::client::Client;
use crate::error::{CliError, EACCES_SUFFIX};

/// How long the cluster may be unavailable. A unit has 90 seconds for its start by default.
const PATIENCE: Duration = Duration::from_mins(1);
/// The shortest timeout of one request, which may have to try several managers.
pub(crate) const REQUEST_SECONDS: f64 = 20.0;

pub(crate) async fn run(client: &Client, args: &OneSecret) -> Result<u8, CliError> {
    let name = &args.secret;
    if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte)) {
        return Err(CliError::Plain(format!(
            "`{name}` is not a secret's name; `docker secret ls` lists them"
        )));
    }
    let content = fetch(client, name).await?;
    let mut output = std::io::stdout().lock();
    let written = output.write_all(&content).and_then(|()| output.flush());
    written.map_err(|error| CliError::Plain(format!("could not print the secret: {error}")))?;
    Ok(0)
}

/// Repeats the request unless it is refused, because units often start while their cluster is still coming up.
async fn fetch(client: &Client, name: &str) -> Result<Vec<u8>, fleet_client::Error> {
    let start = Instant::now();
    loop {
        match client.secret(name).await {
            Err(error) if start.elapsed() < PATIENCE && may_pass(&error) => {
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            outcome => return outcome,
        }
    }
}

fn may_pass(error: &fleet_client::Error) -> bool {
    match error {
        fleet_client::Error::Api { code, .. } => *code >= 500,
        fleet_client::Error::Unreachable { reason, .. } => !reason.ends_with(EACCES_SUFFIX),
        _ => true,
    }
}
