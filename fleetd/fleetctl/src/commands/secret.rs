//! `secret`: prints a swarm secret, for a unit that names it.

use std::io::Write as _;

use crate::cli::OneSecret;
use crate::client::Client;
use crate::error::CliError;

pub(crate) async fn run(client: &Client, args: &OneSecret) -> Result<u8, CliError> {
    let name = &args.secret;
    if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte)) {
        return Err(CliError::Plain(format!(
            "`{name}` is not a secret's name; `docker secret ls` lists them"
        )));
    }
    let content = client.secret(name).await?;
    let mut output = std::io::stdout().lock();
    let written = output.write_all(&content).and_then(|()| output.flush());
    written.map_err(|error| CliError::Plain(format!("could not print the secret: {error}")))?;
    Ok(0)
}
