//! The command line: docker-machine's words, then ours.

use std::path::PathBuf;

use clap::{ArgAction, Args, Parser, Subcommand};

use crate::commands;

/// Create and manage machines running Docker, from nothing to gone
#[derive(Debug, Parser)]
#[command(name = "rmachine", version = concat!("version ", env!("CARGO_PKG_VERSION")))]
#[command(arg_required_else_help = true, subcommand_required = true)]
#[command(max_term_width = 80, disable_help_subcommand = false, disable_version_flag = true)]
// As docker-machine takes it: the last of two equal flags counts.
#[command(args_override_self = true)]
#[command(after_help = "`rmachine COMMAND --help` explains a command, with examples.")]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// Flags that stand before the command.
#[derive(Debug, Default, Args)]
pub(crate) struct Global {
    /// Log what happens, to stderr
    #[arg(long, short = 'D', env = "MACHINE_DEBUG", value_parser = go_bool)]
    pub(crate) debug: bool,
    /// Where machines are kept [default: ~/.rmachine] [env:
    /// RMACHINE_STORAGE_PATH, MACHINE_STORAGE_PATH]
    #[arg(long, short = 's', value_name = "DIR")]
    pub(crate) storage_path: Option<PathBuf>,
    /// Certificate of the authority
    #[arg(long, env = "MACHINE_TLS_CA_CERT", value_name = "FILE", hide_env_values = true)]
    pub(crate) tls_ca_cert: Option<PathBuf>,
    /// Key of the authority
    #[arg(long, env = "MACHINE_TLS_CA_KEY", value_name = "FILE", hide_env_values = true)]
    pub(crate) tls_ca_key: Option<PathBuf>,
    /// Certificate of the client
    #[arg(long, env = "MACHINE_TLS_CLIENT_CERT", value_name = "FILE", hide_env_values = true)]
    pub(crate) tls_client_cert: Option<PathBuf>,
    /// Key of the client
    #[arg(long, env = "MACHINE_TLS_CLIENT_KEY", value_name = "FILE", hide_env_values = true)]
    pub(crate) tls_client_key: Option<PathBuf>,
    /// Taken for docker-machine's sake: ssh is always built in
    #[arg(long, env = "MACHINE_NATIVE_SSH", hide = true, value_parser = go_bool)]
    pub(crate) native_ssh: bool,
    /// Taken for docker-machine's sake: no image comes from GitHub
    #[arg(long, env = "MACHINE_GITHUB_API_TOKEN", hide = true, hide_env_values = true)]
    pub(crate) github_api_token: Option<String>,
    /// Taken for docker-machine's sake: nothing is ever reported home
    #[arg(long, env = "MACHINE_BUGSNAG_API_TOKEN", hide = true, hide_env_values = true)]
    pub(crate) bugsnag_api_token: Option<String>,
    /// Print version
    #[arg(long, short = 'v', short_alias = 'V', action = ArgAction::Version)]
    pub(crate) version: Option<bool>,
}

/// What docker-machine takes for yes and no in the environment; empty counts as not set.
pub(crate) fn go_bool(text: &str) -> Result<bool, String> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        "" | "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        _ => Err("use true or false".into()),
    }
}

/// What to do.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Print the machine that docker talks to now
    Active(commands::active::Active),
    /// Make another machine with the same data
    Clone(commands::clone::Clone),
    /// Keep clusters: machines that share a network and services
    Cluster(commands::cluster::ClusterArgs),
    /// Print the words that may come next, for the scripts of `completion`
    #[command(hide = true, name = command_guide::complete::COMMAND, disable_help_flag = true)]
    CompleteWords(commands::completion::Words),
    /// Print a script that lets your shell complete commands
    Completion(commands::completion::Completion),
    /// Print the flags that point docker to a machine
    Config(commands::config::Config),
    /// Create machines, alone or as a cluster
    Create(Box<commands::create::Create>),
    /// Keep the places where machines find each other
    Discovery(commands::discovery::Discovery),
    /// List drivers, or test one
    Driver(commands::driver::DriverArgs),
    /// The same as kvctl, under etcd's name
    #[command(disable_help_flag = true)]
    Etcdctl(commands::tools::Tool),
    /// Print the shell commands that point docker to a machine
    Env(commands::env::Env),
    /// Write a machine into one file, for another workstation
    Export(commands::export::Export),
    /// Run and watch services on a cluster
    #[command(disable_help_flag = true)]
    Fleetctl(commands::tools::Tool),
    /// Remove what deleted machines left at their providers
    Gc(commands::gc::Gc),
    /// Keep the images that machines boot
    Image(commands::image::ImageArgs),
    /// Make a machine from a file that export wrote
    Import(commands::import::Import),
    /// Print all that is known of a machine
    Inspect(commands::inspect::Inspect),
    /// Print the addresses of machines
    Ip(commands::show::Many),
    /// Turn machines off as by pulling the plug
    Kill(commands::power::Stop),
    /// Read and write the key-value store of a cluster
    #[command(disable_help_flag = true)]
    Kvctl(commands::tools::Tool),
    /// Print what a machine said since its last start
    Logs(commands::logs::Logs),
    /// List machines
    Ls(commands::ls::Ls),
    /// Show a directory of this workstation to a machine
    Mount(commands::mount::Mount),
    /// Be the switch of a cluster
    #[command(hide = true)]
    NetworkSwitch(crate::switch::Switch),
    /// Let machines stand still, with their memory kept
    #[command(visible_alias = "suspend")]
    Pause(commands::pause::Pause),
    /// Open ports of a machine on this workstation
    Port(commands::port::Port),
    /// Be the process that opens what containers on a machine publish
    #[command(hide = true)]
    PortCompanion(crate::ports::Companion),
    /// Bring keys and settings into machines again
    Provision(commands::show::Many),
    /// Boot bare machines from the network into a cluster
    Pxe(commands::pxe::Pxe),
    /// Make new certificates for machines
    RegenerateCerts(commands::certs::Regenerate),
    /// Give a machine another name
    Rename(commands::rename::Rename),
    /// Restart machines
    Restart(commands::power::Restart),
    /// Bring a machine's disk back to a snapshot
    Restore(commands::snapshot::Restore),
    /// Let paused machines go on
    #[command(visible_alias = "unpause")]
    Resume(commands::show::Many),
    /// Remove machines
    Rm(commands::rm::Rm),
    /// Copy files from and to machines
    Scp(commands::scp::Scp),
    /// Change memory, processors or disk of a machine
    #[command(visible_alias = "edit")]
    Set(commands::set::Set),
    /// Keep what is on a machine's disk, list and remove what was kept
    Snapshot(commands::snapshot::SnapshotArgs),
    /// List snapshots
    Snapshots(commands::snapshot::List),
    /// Serve a directory to a machine
    #[command(hide = true)]
    ServeDirectory(crate::directories::Serve),
    /// Log in to a machine, or run a command on it
    Ssh(commands::ssh::Ssh),
    /// Turn machines on
    Start(commands::power::Power),
    /// Print the state of a machine, or of a cluster
    Status(commands::status::Status),
    /// Turn machines off in an orderly way
    Stop(commands::power::Stop),
    /// Change machines to another image, and back if that fails
    Upgrade(commands::upgrade::Upgrade),
    /// Print the URL of a machine's engine
    Url(commands::show::One),
    /// Print the version of rmachine, or of a machine's engine
    Version(commands::show::Optional),
}
