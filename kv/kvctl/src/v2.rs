//! etcdctl's commands for the v2 API, selected by `ETCDCTL_API=2`. This API has a tree of keys, and its own users and
//! roles.
//!
//! `keys`, `users` and `members` are the commands; `client` speaks HTTP. Flags and outputs are etcdctl's, too.

mod backup;
mod client;
mod keys;
mod members;
mod users;

use std::{ffi::OsString, path::PathBuf, process::ExitCode, time::Duration};

use clap::{ArgAction, Parser, Subcommand};

use client::Client;

/// Why a command failed, and the code that the program ends with.
pub(crate) struct CliError {
    code: u8,
    text: String,
    /// The server's error response, printed if the output format is JSON.
    json: Option<String>,
}

impl CliError {
    const ARGUMENTS: u8 = 1;
    const CONNECTION: u8 = 2;
    const SERVER: u8 = 4;
    const UNHEALTHY: u8 = 5;

    fn new(code: u8, text: impl Into<String>) -> Self {
        Self { code, text: text.into(), json: None }
    }

    fn arguments(text: impl Into<String>) -> Self {
        Self::new(Self::ARGUMENTS, text)
    }
}

type Outcome = Result<(), CliError>;

/// How answers are printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Format {
    Simple,
    Extended,
    Json,
}

/// Read and write a key-value store through the v2 API
#[derive(Parser)]
#[command(name = "etcdctl", disable_version_flag = true)]
pub(crate) struct Args {
    /// Print the version
    #[arg(short, long, action = ArgAction::SetTrue, exclusive = true)]
    version: bool,
    /// Ignored; accepted for compatibility with etcdctl
    #[arg(long, global = true, hide = true)]
    debug: bool,
    /// Use the given endpoints only, and not those that the cluster's members publish
    #[arg(long, global = true)]
    no_sync: bool,
    /// Output format: simple, extended or json
    #[arg(short, long, global = true, value_enum, default_value = "simple")]
    output: Format,
    /// Client URLs of members, comma separated [default: http://127.0.0.1:2379,http://127.0.0.1:4001]
    #[arg(long, global = true, env = "ETCDCTL_ENDPOINTS")]
    endpoints: Option<String>,
    /// Former name of --endpoints
    #[arg(long, global = true, hide = true, env = "ETCDCTL_ENDPOINT")]
    endpoint: Option<String>,
    /// Former name of --endpoints
    #[arg(short = 'C', long, global = true, hide = true, env = "ETCDCTL_PEERS")]
    peers: Option<String>,
    /// TLS client certificate
    #[arg(long, global = true, env = "ETCDCTL_CERT_FILE")]
    cert_file: Option<PathBuf>,
    /// Private key for --cert-file
    #[arg(long, global = true, env = "ETCDCTL_KEY_FILE")]
    key_file: Option<PathBuf>,
    /// The CA that members' certificates are checked against
    #[arg(long, global = true, env = "ETCDCTL_CA_FILE")]
    ca_file: Option<PathBuf>,
    /// Log in as NAME or NAME:PASSWORD; prompts for the password if omitted
    #[arg(short, long, global = true, env = "ETCDCTL_USERNAME")]
    username: Option<String>,
    /// Timeout for each request
    #[arg(long, global = true, default_value = "2s", value_parser = go_duration::parse)]
    timeout: Duration,
    /// Timeout for a whole command, except watches
    #[arg(long, global = true, default_value = "5s", value_parser = go_duration::parse)]
    total_timeout: Duration,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Subcommand)]
enum Command {
    #[command(flatten)]
    Keys(keys::Command),
    /// Copy a member's data directory, to start a new cluster from
    Backup(backup::Backup),
    /// Check the health of all members
    ClusterHealth {
        /// Repeat the check every ten seconds, until interrupted
        #[arg(short, long)]
        forever: bool,
    },
    /// Add, remove, update and list members
    #[command(subcommand)]
    Member(members::Command),
    /// Manage v2 users
    #[command(subcommand)]
    User(users::User),
    /// Manage v2 roles
    #[command(subcommand)]
    Role(users::Role),
    /// Enable or disable v2 authentication
    #[command(subcommand)]
    Auth(users::Auth),
}

/// Rewrites Go-style flags such as `-ttl 60` with two dashes.
fn with_two_dashes(mut args: Vec<OsString>) -> Vec<OsString> {
    let mut root = <Args as clap::CommandFactory>::command();
    // clap propagates global flags to subcommands only when the command is built.
    root.build();
    let mut command = &root;
    for arg in args.iter_mut().skip(1).take_while(|arg| *arg != "--") {
        let text = arg.to_str().unwrap_or_default();
        command = command.find_subcommand(text).unwrap_or(command);
        let Some(name) = text.strip_prefix('-').and_then(|flag| flag.split('=').next()) else { continue };
        if command.get_arguments().any(|flag| flag.get_long() == Some(name)) {
            *arg = format!("-{text}").into();
        }
    }
    args
}

/// Runs `kvctl` with the v2 commands.
pub(crate) fn run(args: Vec<OsString>) -> ExitCode {
    let args = match crate::flags::parse::<Args>(with_two_dashes(args)) {
        Ok(args) => args,
        Err(error) => {
            let _ = error.print();
            return ExitCode::from(u8::from(error.use_stderr()));
        }
    };
    if args.version {
        say!("etcdctl version: {}\nAPI version: 2", kv_api::ETCD_VERSION);
        return ExitCode::SUCCESS;
    }
    let format = args.output;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let outcome = match runtime {
        Ok(runtime) => runtime.block_on(perform(args)),
        Err(error) => Err(CliError::new(CliError::SERVER, error.to_string())),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(CliError { code, text, json }) => {
            match json {
                Some(json) if format == Format::Json => eprintln!("{json}"),
                _ if text.is_empty() => {}
                _ => eprintln!("Error:  {text}"),
            }
            ExitCode::from(code)
        }
    }
}

async fn perform(args: Args) -> Outcome {
    if let Some(Command::Backup(command)) = &args.command {
        return backup::backup(command).map_err(|error| CliError::new(error.code, error.text));
    }
    let client = Client::new(&args)?;
    let Some(command) = args.command else {
        let _ = <Args as clap::CommandFactory>::command().print_help();
        return Ok(());
    };
    if let Command::ClusterHealth { forever } = command {
        return members::health(&client, forever).await;
    }
    let client = if args.no_sync { client } else { client.synced().await? };
    match command {
        Command::Keys(command) => keys::perform(&client, args.output, command).await,
        Command::Member(command) => members::perform(&client, command).await,
        Command::User(command) => users::user(&client, command).await,
        Command::Role(command) => users::role(&client, command).await,
        Command::Auth(command) => users::auth(&client, command).await,
        Command::ClusterHealth { .. } | Command::Backup(_) => Ok(()),
    }
}
