//! Flags of the ssh server.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::PathBuf;

use clap::Parser;

/// Run an ssh server for users whose public keys are on this machine
#[derive(Clone, Debug, Parser)]
#[command(name = "sshd", version)]
pub(crate) struct Options {
    /// Configuration file; FILE.d/*.conf is read too
    #[arg(short = 'f', long, value_name = "FILE", default_value = etc_files::sshd::PATH)]
    pub(crate) config: String,
    /// Only check the configuration
    #[arg(short = 't', long)]
    pub(crate) test: bool,
    /// Address to listen on (repeatable) [default: from the configuration, or [::]:22]
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) listen: Vec<SocketAddr>,
    /// Host key file, created if it does not exist
    #[arg(long, value_name = "FILE", default_value = crate::host_key::PATH)]
    pub(crate) host_key: PathBuf,
    /// Directory that holds passwd, group and environment
    #[arg(long, value_name = "DIR", default_value = "/etc")]
    pub(crate) accounts: PathBuf,
    /// Program that serves sftp
    #[arg(long, value_name = "FILE", default_value = "/usr/bin/sftp-server")]
    pub(crate) sftp_server: PathBuf,
}

/// The definition of the command line.
#[must_use]
pub fn command() -> clap::Command {
    <Options as clap::CommandFactory>::command()
}

pub(crate) fn parse(args: Vec<OsString>) -> Result<Options, clap::Error> {
    Options::try_parse_from(args)
}
