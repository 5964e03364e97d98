//! The command line of `hostos` for installations and updates.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::process::ExitCode;

use anyhow::{Context as _, Result, ensure};
use clap::{FromArgMatches as _, Subcommand, ValueEnum};

use crate::commands::{self, Apply};
use crate::daemon::Daemon;
use crate::host::Host;
use crate::install::{self, Install};
use crate::lock_server;
use crate::wipe::{self, Reset};

const SETTINGS: &str = "\
Settings, as KEY=value in /etc/rmachine/update.conf:
  SOURCE                URL or directory of releases [default: update by hand]
  CHANNEL               Channel to follow [default: stable]
  INTERVAL              Time between checks [default: 1h]
  REBOOT_STRATEGY       reboot, or off to wait for `apply` [default: reboot]
  REBOOT_WINDOW_START   When restarts may begin, such as \"Thu 04:00\"
  REBOOT_WINDOW_LENGTH  Length of the reboot window, such as 1h30m
  LOCK_GROUP            Group whose machines restart in turn [default: default]
  LOCK_URL              FleetLock server that must also allow a restart
  TRIES                 Boot attempts for a new release, 1 to 3 [default: 3]
  HEALTH_TIMEOUT        Time for a release to become healthy [default: 5min]
  HEALTH_SETTLE         Time a release must stay healthy [default: 30s]
  HEALTH_IGNORE         Units and containers that the health check ignores";

#[derive(Subcommand)]
enum Command {
    /// Show the computer's model, CPUs, memory, network cards and disks
    Hardware {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Install the host OS on a disk
    Install(Install),
    /// Restart as a fresh installation, keeping only the ssh host key
    Reset(Reset),
    /// Erase the whole boot disk, and power off
    Erase {
        /// Confirm that the system and its data will be erased
        #[arg(long)]
        yes: bool,
    },
    /// Remove the machine's identity and power off, so its disk can be copied
    Template {
        /// Confirm that the machine's name, ids and ssh host key will be removed
        #[arg(long)]
        yes: bool,
        /// Also remove the authorized ssh keys of all users
        #[arg(long)]
        remove_keys: bool,
        /// Keep the authorized ssh keys even in copies that get keys of their own
        #[arg(long, conflicts_with = "remove_keys")]
        keep_keys: bool,
    },
    /// Copy the system's time to the hardware clock, so that the next boot has it
    SaveClock,
    /// Update the host OS, or roll back to the previous release
    #[command(subcommand, after_help = SETTINGS)]
    Update(Update),
}

#[derive(Subcommand)]
enum Update {
    /// Show the release, a pending update and the last rollback
    Status {
        /// Output format
        #[arg(long, default_value = "text")]
        format: Format,
    },
    /// Show the release available on the update channel, without installing it
    Check,
    /// Install a release and restart, without waiting for the reboot window
    Apply(Apply),
    /// Drop the pending update
    Cancel,
    /// Restart into the previous release, and reject the running one
    Rollback,
    /// Add the boot menu to a disk that an earlier release installed
    BootMenu,
    /// Let this machine and its cluster try a rejected release again
    Allow {
        /// Version of the release, or its id as shown by `status`
        release: String,
    },
    /// Release the restart lock of a machine that will not return
    Unlock {
        /// Name or id of the machine
        machine: String,
    },
    /// Offer the cluster's restart lock to other FleetLock clients
    LockServer {
        /// Address to listen on; the protocol has no authentication
        #[arg(value_name = "IP:PORT")]
        address: SocketAddr,
    },
    /// Run the update daemon (used by hostos-update.service)
    #[command(hide = true)]
    Daemon,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Format {
    Text,
    Json,
}

/// Runs the program `hostos`. `base` defines its other subcommands, and `other` runs them.
pub fn run(args: Vec<OsString>, base: clap::Command, other: fn(Vec<OsString>) -> ExitCode) -> ExitCode {
    let matches = Command::augment_subcommands(base).get_matches_from(&args);
    let Ok(command) = Command::from_arg_matches(&matches) else { return other(args) };
    match dispatch(command) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn dispatch(command: Command) -> Result<()> {
    let needs_root = !matches!(command, Command::Update(Update::Status { .. } | Update::LockServer { .. }));
    ensure!(!needs_root || nix::unistd::geteuid().is_root(), "only root may do this; run it with sudo");
    let host = &Host::at("/")?;
    let message = match command {
        Command::Hardware { json: false } => hostos_hardware::describe().to_string(),
        Command::Hardware { json: true } => serde_json::to_string(&hostos_hardware::describe())?,
        Command::Install(args) => install::run(host, args)?,
        Command::Reset(args) => wipe::reset(host, &args)?,
        Command::Erase { yes } => wipe::erase(host, yes)?,
        Command::Template { yes, remove_keys, keep_keys } => {
            crate::template::run(host, yes, remove_keys, keep_keys)?
        }
        Command::SaveClock => {
            hostos_timesync::save_clock().context("cannot write the hardware clock")?;
            "the hardware clock is set".to_owned()
        }
        Command::Update(update) => match update {
            Update::Status { format: Format::Text } => host.status()?.to_string(),
            Update::Status { format: Format::Json } => serde_json::to_string(&host.status()?)?,
            Update::Check => commands::check(host)?,
            Update::Apply(args) => commands::apply(host, &args)?,
            Update::Cancel => commands::cancel(host)?,
            Update::Rollback => commands::rollback(host)?,
            Update::BootMenu => commands::boot_menu(host)?,
            Update::Allow { release } => commands::allow(host, &release)?,
            Update::Unlock { machine } => commands::unlock(host, &machine)?,
            Update::LockServer { address } => return lock_server::serve(host, address),
            Update::Daemon => return Daemon::new(host).run(),
        },
    };
    println!("{message}");
    Ok(())
}
