//! An ssh session that runs short commands on a host, as the login user or as root.

use std::fs;
use std::net::SocketAddr;
use std::time::Duration;

use machine_core::driver::{DriverError, MachineDir};
use machine_core::files;
use machine_ssh::{HostKey, Session, SshError, Target};
use machine_store::{write_atomic, write_unsynced};
use scaled_timeout::scaled;
use stall_timeout::StallTimeout;
use tokio::runtime::{Builder, Runtime};

use crate::login::login_key;

const CONNECT: Duration = Duration::from_secs(20);
/// The timeout of a command, counted from the last input that it consumed.
const COMMAND: Duration = Duration::from_secs(600);
/// The words between a failed command and its stderr in an error message.
pub(crate) const STDERR_PREFIX: &str = "failed on the host: ";

/// A logged-in session.
pub struct Shell {
    runtime: Runtime,
    session: Session,
    is_root: bool,
}

impl Shell {
    /// Logs in. The first time, the host's key is trusted and pinned.
    pub fn connect(place: &MachineDir, address: SocketAddr, user: &str) -> Result<Self, DriverError> {
        let known_hosts = place.dir.join(files::KNOWN_HOSTS);
        let pinned =
            fs::read_to_string(&known_hosts).ok().and_then(|text| HostKey::from_known_hosts(&text).ok());
        let shell = Self::log_in(place, address, user, pinned.clone())?;
        if let (None, Some(key)) = (pinned, shell.session.host_key()) {
            pin(&known_hosts, &key, address)?;
        }
        Ok(shell)
    }

    /// Logs in to a host, and verifies it against `host_key` instead of the pinned host key.
    pub fn connect_with_key(
        place: &MachineDir,
        address: SocketAddr,
        user: &str,
        host_key: HostKey,
    ) -> Result<Self, DriverError> {
        Self::log_in(place, address, user, Some(host_key))
    }

    fn log_in(
        place: &MachineDir,
        address: SocketAddr,
        user: &str,
        host_key: Option<HostKey>,
    ) -> Result<Self, DriverError> {
        let failed = |what: &str| {
            let message = format!("{what} for the host at {address}");
            move |error: std::io::Error| DriverError::failed(message).source(error)
        };
        let key = fs::read_to_string(login_key(place)).map_err(failed("no ssh key"))?;
        let target =
            Target { address, user: user.to_owned(), private_key: key, host_key, limit: scaled(CONNECT) };
        let runtime = Builder::new_current_thread().enable_all().build().map_err(failed("no runtime"))?;
        let session = runtime.block_on(Session::connect(&target)).map_err(|error| {
            let hint = match &error {
                SshError::Locked => "unlock it with `ssh-add FILE`, or name a key without a passphrase",
                SshError::NoKey => "add a key with `ssh-add FILE`, or name one with the driver's flags",
                SshError::Agent(_) => "is `SSH_AUTH_SOCK` the socket of a running ssh-agent?",
                _ => "check the driver's flags for the ssh user, port and key",
            };
            DriverError::failed(format!("could not log in at {address}")).source(error).hint(hint)
        })?;
        Ok(Self { runtime, session, is_root: user == "root" })
    }

    /// Runs a command and returns its output. An error includes its stderr.
    pub fn run(&self, command: &str) -> Result<String, DriverError> {
        self.run_with(command, &[])
    }

    /// Fails unless [`Self::root`] works.
    pub fn check_root(&self) -> Result<(), DriverError> {
        self.root("true").map(drop).map_err(|error| {
            let hint = if self.is_root {
                "cloud images often refuse root: name their user, such as `ubuntu`, with the driver's flags"
            } else {
                "log in as root, or let the user `sudo` without a password"
            };
            DriverError::failed("the user may not become root on the host").source(error).hint(hint)
        })
    }

    /// Runs a command as root.
    pub fn root(&self, command: &str) -> Result<String, DriverError> {
        self.root_with(command, &[])
    }

    /// Runs a command as root, with this input.
    pub fn root_with(&self, command: &str, input: &[u8]) -> Result<String, DriverError> {
        if self.is_root {
            return self.run_with(command, input);
        }
        self.run_with(&format!("sudo -n sh -c {}", quote(command)), input)
    }

    /// Returns whether a command succeeds as root. A broken session is an error, and not the answer "no".
    pub fn succeeds(&self, command: &str) -> Result<bool, DriverError> {
        let output =
            self.root(&format!("if {{ {command}; }} > /dev/null 2>&1; then echo yes; else echo no; fi"))?;
        // Login scripts may have printed other lines first.
        Ok(output.ends_with("yes"))
    }

    /// Replaces a file on the host atomically.
    pub fn write(&self, path: &str, mode: u32, contents: &[u8]) -> Result<(), DriverError> {
        let dir = quote(path.rsplit_once('/').map_or("/", |(dir, _)| dir));
        let new = quote(&format!("{path}.new"));
        let path = quote(path);
        let command = format!(
            "mkdir -p {dir} && umask 077 && cat > {new} && chmod {mode:o} {new} && mv -f {new} {path}"
        );
        self.root_with(&command, contents).map(drop)
    }

    fn run_with(&self, command: &str, input: &[u8]) -> Result<String, DriverError> {
        let timeout = StallTimeout::new(scaled(COMMAND));
        let mut input = timeout.watch(input);
        let work = self.session.output_from(command, &mut input);
        let late =
            || DriverError::failed(format!("`{command}` took more than {} s", scaled(COMMAND).as_secs()));
        let outcome = self.runtime.block_on(timeout.run(work));
        let (exit, output, errors) = outcome
            .map_err(|_| late())?
            .map_err(|error| DriverError::failed("the ssh session broke").source(error))?;
        // The command is left out, because it may contain a secret.
        tracing::debug!(target: "step", code = exit.code(), "command ran over ssh");
        if exit.code() == 0 {
            return Ok(String::from_utf8_lossy(&output).trim().to_owned());
        }
        let stderr = String::from_utf8_lossy(&errors).trim().to_owned();
        Err(DriverError::failed(format!("`{command}` {STDERR_PREFIX}{stderr}")))
    }
}

fn pin(path: &std::path::Path, key: &HostKey, address: SocketAddr) -> Result<(), DriverError> {
    let name = if address.port() == 22 {
        address.ip().to_string()
    } else {
        format!("[{}]:{}", address.ip(), address.port())
    };
    let line = key
        .to_known_hosts(&[name])
        .map_err(|error| DriverError::failed("could not pin the ssh host key").source(error))?;
    // The first pin is synced to disk, because a host key may be trusted without verification only once.
    let write = if path.exists() { write_unsynced } else { write_atomic };
    write(path, line.as_bytes(), 0o600)
        .map_err(|error| DriverError::failed("could not pin the ssh host key").source(error))
}

/// Quotes a text as one word for a POSIX shell.
#[must_use]
pub fn quote(text: &str) -> String {
    format!("'{}'", text.replace('\'', "'\\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quoted_text_is_one_word() {
        assert_eq!(quote("it's $HOME"), "'it'\\''s $HOME'");
    }
}
