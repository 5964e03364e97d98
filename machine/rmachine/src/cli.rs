//! Defines the global flags, which precede the command. The commands themselves are listed in `commands`.

use std::path::PathBuf;

use clap::{ArgAction, Args, Parser};
use machine_control::context::Context;
use machine_control::failure::Failure;

use crate::commands::Command;

/// Create and manage machines running Docker
#[derive(Debug, Parser)]
#[command(name = "rmachine", version = concat!("version ", env!("CARGO_PKG_VERSION")))]
#[command(arg_required_else_help = true, subcommand_required = true)]
#[command(max_term_width = 80, disable_help_subcommand = false, disable_version_flag = true)]
// If a flag is repeated, its last value wins, as in docker-machine.
#[command(args_override_self = true)]
#[command(after_help = "`rmachine COMMAND --help` explains a command, with examples.")]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// The global flags, which come before the command's name.
#[derive(Debug, Args)]
pub(crate) struct Global {
    /// Write debug logs to stderr
    #[arg(long, short = 'D', env = "MACHINE_DEBUG", value_parser = go_bool)]
    pub(crate) debug: bool,
    /// Directory in which machines and keys are stored
    /// [default: ~/.rmachine] [env: RMACHINE_STORAGE_PATH, MACHINE_STORAGE_PATH]
    #[arg(long, short = 's', value_name = "DIR")]
    pub(crate) storage_path: Option<PathBuf>,
    /// CA certificate
    #[arg(long, env = "MACHINE_TLS_CA_CERT", value_name = "FILE", hide_env_values = true)]
    pub(crate) tls_ca_cert: Option<PathBuf>,
    /// Private key of the CA
    #[arg(long, env = "MACHINE_TLS_CA_KEY", value_name = "FILE", hide_env_values = true)]
    pub(crate) tls_ca_key: Option<PathBuf>,
    /// Client certificate
    #[arg(long, env = "MACHINE_TLS_CLIENT_CERT", value_name = "FILE", hide_env_values = true)]
    pub(crate) tls_client_cert: Option<PathBuf>,
    /// Private key of the client
    #[arg(long, env = "MACHINE_TLS_CLIENT_KEY", value_name = "FILE", hide_env_values = true)]
    pub(crate) tls_client_key: Option<PathBuf>,
    /// Accepted for docker-machine compatibility; ssh is always built in
    #[arg(long, env = "MACHINE_NATIVE_SSH", hide = true, value_parser = go_bool)]
    pub(crate) native_ssh: bool,
    /// Accepted for docker-machine compatibility; no image is downloaded from GitHub
    #[arg(long, env = "MACHINE_GITHUB_API_TOKEN", hide = true, hide_env_values = true)]
    pub(crate) github_api_token: Option<String>,
    /// Accepted for docker-machine compatibility; no crash reports are sent
    #[arg(long, env = "MACHINE_BUGSNAG_API_TOKEN", hide = true, hide_env_values = true)]
    pub(crate) bugsnag_api_token: Option<String>,
    /// Print version
    #[arg(long, short = 'v', short_alias = 'V', action = ArgAction::Version)]
    pub(crate) version: Option<bool>,
}

impl Global {
    /// Returns the store and the keys that these flags select.
    pub(crate) fn context(self) -> Result<Context, Failure> {
        let mut context = Context::new(self.storage_path)?;
        context.certs.ca = self.tls_ca_cert.unwrap_or(context.certs.ca);
        context.certs.ca_key = self.tls_ca_key.unwrap_or(context.certs.ca_key);
        context.certs.client = self.tls_client_cert.unwrap_or(context.certs.client);
        context.certs.client_key = self.tls_client_key.unwrap_or(context.certs.client_key);
        Ok(context)
    }
}

/// Parses a boolean environment variable as docker-machine does. An empty value counts as unset.
pub(crate) fn go_bool(text: &str) -> Result<bool, String> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        "" | "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        _ => Err("use true or false".into()),
    }
}
