//! Credentials that another program prints: a profile's `credential_process`, or the AWS CLI.

use std::process::{Command, Stdio};
use std::time::Duration;

use machine_cloud::Call;
use machine_core::driver::DriverError;

use super::Credentials;

const MAX_OUTPUT: u64 = 1 << 20;
/// The program's timeout, which is long enough to type a code at its prompt.
const TIMEOUT: Duration = Duration::from_secs(120);

pub(super) fn from_command(line: &str, call: &Call<'_>) -> Result<Credentials, DriverError> {
    run(Command::new("/bin/sh").args(["-c", line]), call)
        .map_err(|cause| DriverError::check("the profile's `credential_process` failed").source(cause))
}

pub(super) fn from_cli(profile: &str, call: &Call<'_>) -> Result<Credentials, DriverError> {
    let arguments = ["configure", "export-credentials", "--format", "process", "--profile", profile];
    run(Command::new("aws").args(arguments), call).map_err(|cause| {
        DriverError::check(format!("the AWS CLI gave no credentials for the profile `{profile}`"))
            .source(cause)
            .hint(format!(
                "SSO and MFA need the AWS CLI 2 on PATH, and a session: `aws sso login --profile {profile}`"
            ))
    })
}

/// Runs the program and parses its credentials. The program keeps the terminal, since it may prompt.
fn run(
    command: &mut Command,
    call: &Call<'_>,
) -> Result<Credentials, Box<dyn std::error::Error + Send + Sync>> {
    let mut child = command.stdout(Stdio::piped()).spawn()?;
    let output = std::io::Read::take(child.stdout.take().expect("it is piped"), MAX_OUTPUT);
    let reader = std::thread::spawn(|| std::io::read_to_string(output));
    let exit = call.poll(TIMEOUT, || match child.try_wait() {
        Ok(Some(status)) if reader.is_finished() => Ok(Some(status)),
        _ => Ok(None),
    });
    let Ok(Some(status)) = exit else {
        // The child may already have exited.
        let _ = child.kill();
        child.wait()?;
        return Err("it did not finish in time".into());
    };
    if !status.success() {
        return Err(status.to_string().into());
    }
    // The parser's message may quote a secret.
    let text = reader.join().map_err(|_| "its output could not be read")??;
    Ok(serde_json::from_str(&text)
        .map_err(|_| "it did not print JSON with AccessKeyId and SecretAccessKey")?)
}
