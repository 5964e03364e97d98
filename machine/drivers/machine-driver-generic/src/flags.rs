//! The flags of the `generic` driver, and the files that they refer to: the user's key and our programs.

use std::path::PathBuf;

use clap::Args;
use machine_core::driver::{Driver, DriverError};
use machine_driver::Arch;
use machine_driver::flags::invalid;
use machine_provision::Claim;
use machine_ssh::LoginKey;
use machine_types::MachineName;

use crate::{GenericDriver, named};

/// Flags of the driver generic.
#[derive(Debug, Args)]
#[command(next_help_heading = "Driver generic")]
pub(crate) struct Generic {
    /// Address or name of the host
    #[arg(long, value_name = "ADDRESS", env = "GENERIC_IP_ADDRESS", hide_env_values = true)]
    generic_ip_address: Option<String>,
    /// User to log in as: root, or a user with sudo rights
    #[arg(long, default_value = "root", value_name = "USER", env = "GENERIC_SSH_USER")]
    #[arg(hide_env_values = true)]
    generic_ssh_user: String,
    /// Private key to log in with [default: a key from ~/.ssh or ssh-agent]
    #[arg(long, value_name = "FILE", env = "GENERIC_SSH_KEY", hide_env_values = true)]
    generic_ssh_key: Option<PathBuf>,
    /// Port of the ssh server
    #[arg(long, default_value_t = 22, value_name = "PORT", env = "GENERIC_SSH_PORT")]
    #[arg(hide_env_values = true)]
    generic_ssh_port: u16,
    /// Port for the engine
    #[arg(long, default_value_t = 2376, value_name = "PORT", env = "GENERIC_ENGINE_PORT")]
    #[arg(hide_env_values = true)]
    generic_engine_port: u16,
    /// Take over the host even if it is already another machine or in a cluster
    #[arg(long)]
    pub(crate) generic_take_over: bool,
}

impl Generic {
    pub(crate) fn driver(
        &self,
        name: &MachineName,
        arch: Option<Arch>,
        hostbox: Option<PathBuf>,
    ) -> Result<Box<dyn Driver>, DriverError> {
        let address = self
            .generic_ip_address
            .as_deref()
            .ok_or_else(|| invalid("generic driver requires the --generic-ip-address option"))?;
        let driver = GenericDriver {
            ip_address: named::UNRESOLVED,
            machine_name: name.to_string(),
            ssh_user: self.generic_ssh_user.clone(),
            ssh_port: self.generic_ssh_port,
            ssh_key_path: format!("machines/{name}/id_ed25519"),
            engine_port: self.generic_engine_port,
            program: hostbox,
        };
        let claim = if self.generic_take_over { Claim::TakeOver } else { Claim::Adopt };
        named::at(address, arch, claim, driver)
    }

    /// Reads the user's private key. The result is empty if ssh-agent's keys are used instead.
    pub(crate) fn login_key(&self) -> Result<Vec<u8>, DriverError> {
        let has_agent = std::env::var_os("SSH_AUTH_SOCK").is_some_and(|path| !path.is_empty());
        let Some(source) = self.generic_ssh_key.clone().or_else(default_key) else {
            if has_agent {
                return Ok(Vec::new());
            }
            return Err(DriverError::check("there is no private key in ~/.ssh, and no ssh-agent")
                .hint("name the key to log in with: `--generic-ssh-key FILE`"));
        };
        let bytes = std::fs::read(&source).map_err(|error| {
            DriverError::check(format!("could not read {}", source.display()))
                .source(error)
                .hint("name the key to log in with: `--generic-ssh-key FILE`")
        })?;
        let unusable = || format!("{} is not a usable private key", source.display());
        let text =
            text_input::decode(&bytes).map_err(|error| DriverError::check(unusable()).source(error))?;
        if text.trim().is_empty() {
            return Err(DriverError::check(format!("{} is empty", source.display()))
                .hint("name the key to log in with: `--generic-ssh-key FILE`"));
        }
        let key = LoginKey::parse(&text).map_err(|error| {
            DriverError::check(unusable())
                .source(error)
                .hint("name the private half, not the file that ends in .pub")
        })?;
        if matches!(key, LoginKey::Locked(_)) && !has_agent {
            return Err(DriverError::check(format!(
                "{} has a passphrase, and there is no ssh-agent",
                source.display()
            ))
            .hint(format!(
                "start one and unlock the key: `eval $(ssh-agent); ssh-add {}`",
                source.display()
            )));
        }
        Ok(text.into_owned().into_bytes())
    }
}

/// The first key that `ssh` would try.
fn default_key() -> Option<PathBuf> {
    let dir = std::env::var_os("HOME").map(PathBuf::from)?.join(".ssh");
    ["id_ed25519", "id_ecdsa", "id_rsa"].map(|name| dir.join(name)).into_iter().find(|path| path.exists())
}
