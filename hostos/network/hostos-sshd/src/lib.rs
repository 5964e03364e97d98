//! The ssh server of a machine. It authenticates only with keys, takes its accounts from /etc/passwd, and follows
//! `sshd_config`.
//!
//! [`run`] serves commands, interactive shells, sftp, agent forwarding, and port forwarding in both directions. It does
//! not support passwords, host certificates or X11. [`run_scp`] is the server side of the scp protocol that older
//! clients use.

mod accounts;
mod admission;
mod agent;
mod agent_relay;
mod certificate;
mod child;
mod config;
mod forward;
mod host_key;
mod identity;
mod keys;
mod listen;
mod listener;
mod login;
mod modes;
mod options;
mod output;
mod rights;
mod scp;
mod server;
mod session;
mod sftp;
mod stdin;
mod strict_modes;
mod terminal;

use std::ffi::OsString;
use std::process::ExitCode;

pub use agent_relay::run as run_agent_relay;
pub use host_key::fingerprint as host_key_fingerprint;
pub use options::command;
pub use scp::run as run_scp;
pub use sftp::run as run_sftp_server;

/// Runs the ssh server until it is stopped.
pub fn run(args: Vec<OsString>) -> ExitCode {
    let options = match options::parse(args) {
        Ok(options) => options,
        Err(usage) => {
            let _ = usage.print();
            return ExitCode::from(if usage.use_stderr() { 2 } else { 0 });
        }
    };
    if options.test {
        return config::test(&options.config);
    }
    let _ = tracing_subscriber::fmt()
        .with_ansi(false)
        .without_time()
        .with_target(false)
        .with_writer(std::io::stderr)
        .with_max_level(tracing::Level::INFO)
        .try_init();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let served = match runtime {
        Ok(runtime) => runtime.block_on(server::serve(options)),
        Err(error) => Err(server::ServeError::Runtime(error)),
    };
    match served {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("sshd: {}", error_causes::with_causes(&error));
            ExitCode::FAILURE
        }
    }
}
