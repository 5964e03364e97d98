//! Defines the command line, which has the original fleetctl's commands and flags as well as our additions.

use clap::{Args, Parser, Subcommand, ValueEnum, ValueHint};

/// The version line below the help, where users and scripts of the original fleetctl expect it.
const VERSION: &str = concat!("Version: ", env!("CARGO_PKG_VERSION"));

/// Run units on a cluster of machines
#[derive(Parser)]
#[command(name = "fleetctl", version = concat!("version ", env!("CARGO_PKG_VERSION")), disable_help_subcommand = false, after_help = VERSION)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) action: Action,
}

/// The flags that every command accepts. `--help` lists them after the command's own flags. Keep their descriptions
/// short, so that each flag fits on one line of the help.
#[derive(Args)]
#[command(next_help_heading = "Global options, also as FLEETCTL_ENDPOINT and so on")]
pub(crate) struct Global {
    /// fleetd: unix:///PATH, https://HOST:PORT
    #[arg(long, env = "FLEETCTL_ENDPOINT", default_value = "unix:///run/fleet.sock", value_name = "URL")]
    #[arg(global = true, hide_env = true, hide_default_value = true)]
    pub(crate) endpoint: String,
    /// Key of the client certificate
    #[arg(long, env = "FLEETCTL_KEY_FILE", value_name = "FILE", global = true, hide_env = true)]
    #[arg(value_hint = ValueHint::FilePath)]
    pub(crate) key_file: Option<String>,
    /// TLS client certificate
    #[arg(long, env = "FLEETCTL_CERT_FILE", value_name = "FILE", global = true, hide_env = true)]
    #[arg(value_hint = ValueHint::FilePath)]
    pub(crate) cert_file: Option<String>,
    /// CA of fleetd's certificate
    #[arg(long, env = "FLEETCTL_CA_FILE", value_name = "FILE", global = true, hide_env = true)]
    #[arg(value_hint = ValueHint::FilePath)]
    pub(crate) ca_file: Option<String>,
    /// Reach fleetd by ssh through this host
    #[arg(long, env = "FLEETCTL_TUNNEL", value_name = "HOST[:PORT]", global = true, hide_env = true)]
    pub(crate) tunnel: Option<String>,
    /// SSH user name
    #[arg(long, env = "FLEETCTL_SSH_USERNAME", default_value = "core", value_name = "USER")]
    #[arg(global = true, hide_env = true)]
    pub(crate) ssh_username: String,
    /// Connection timeout
    #[arg(long, env = "FLEETCTL_SSH_TIMEOUT", default_value = "10", value_name = "SECONDS")]
    #[arg(global = true, hide_env = true)]
    pub(crate) ssh_timeout: f64,
    /// Refuse unknown hosts
    #[arg(long, env = "FLEETCTL_STRICT_HOST_KEY_CHECKING", default_value = "true", value_name = "BOOL")]
    #[arg(action = clap::ArgAction::Set, global = true, hide_env = true, hide_possible_values = true)]
    pub(crate) strict_host_key_checking: bool,
    /// File of known SSH host keys
    #[arg(long, env = "FLEETCTL_KNOWN_HOSTS_FILE", value_name = "FILE", global = true, hide_env = true)]
    #[arg(value_hint = ValueHint::FilePath)]
    pub(crate) known_hosts_file: Option<String>,
    /// Request timeout
    #[arg(long, env = "FLEETCTL_REQUEST_TIMEOUT", default_value = "3", value_name = "SECONDS")]
    #[arg(global = true, hide_env = true)]
    pub(crate) request_timeout: f64,
    /// Print as table or json
    #[arg(long, value_enum, default_value_t = Format::Table, global = true, hide_possible_values = true)]
    pub(crate) format: Format,
    /// Kept for old scripts: the API is always used
    #[arg(long, env = "FLEETCTL_DRIVER", default_value = "API", hide = true, global = true)]
    pub(crate) driver: String,
    /// Kept for old scripts: fleetd knows its prefix
    #[arg(long, env = "FLEETCTL_ETCD_KEY_PREFIX", hide = true, global = true)]
    pub(crate) etcd_key_prefix: Option<String>,
    /// Kept for old scripts: the API is no longer experimental
    #[arg(long, hide = true, global = true, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    pub(crate) experimental_api: Option<String>,
    /// Ignored; kept for old scripts
    #[arg(long, env = "FLEETCTL_ETCD_KEYFILE", hide = true, global = true)]
    pub(crate) etcd_keyfile: Option<String>,
    /// Ignored; kept for old scripts
    #[arg(long, env = "FLEETCTL_ETCD_CERTFILE", hide = true, global = true)]
    pub(crate) etcd_certfile: Option<String>,
    /// Ignored; kept for old scripts
    #[arg(long, env = "FLEETCTL_ETCD_CAFILE", hide = true, global = true)]
    pub(crate) etcd_cafile: Option<String>,
    /// Log requests to fleetd
    #[arg(long, env = "FLEETCTL_DEBUG", global = true, hide_env = true)]
    pub(crate) debug: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// Columns for people
    Table,
    /// JSON for programs
    Json,
}

#[derive(Subcommand)]
pub(crate) enum Action {
    /// Scale a template by CPU, memory or a metric
    Autoscale(crate::commands::autoscale::Args),
    /// Print the content of a submitted unit
    Cat(OneUnit),
    /// Remove units from the cluster, stopping them
    Destroy(Units),
    /// Move all units off a machine and keep new ones away
    Drain(OneMachine),
    /// Allow units on a machine again
    Undrain(OneMachine),
    /// Print the cluster's events
    Events(EventsArgs),
    /// Create a private key, and print a request for its certificate
    #[command(hide = true)]
    CreateKey {
        /// Where to keep the key
        file: std::path::PathBuf,
    },
    /// Connect standard input and output to a unix socket
    FdForward(Socket),
    /// Form or join a cluster with the machines that share a config
    Discover(DiscoverArgs),
    /// Create a cluster and its CA on this machine
    Init(InitArgs),
    /// Join this machine to a cluster
    Join(JoinArgs),
    /// Print the journal of a unit, wherever it runs
    Journal(JournalArgs),
    /// Move this machine's units away, then leave the cluster
    Leave(LeaveArgs),
    /// List the machines of the cluster
    ListMachines(ListArgs),
    /// List the machines that have joined, with their certificates
    ListMembers,
    /// List the units that were submitted
    ListUnitFiles(ListArgs),
    /// List the state of units on their machines
    ListUnits(ListArgs),
    /// Schedule units without starting them
    Load(SubmittingUnits),
    /// Remove a lost machine from the cluster
    Remove(RemoveArgs),
    /// Stop and start units, one at a time
    Restart(Units),
    /// Set the number of instances of a template
    Scale(ScaleArgs),
    /// Print a secret that a unit of this machine names in Secret=
    Secret(OneSecret),
    /// Open a shell or run a command on a machine
    Ssh(SshArgs),
    /// Start units, submitting them first if necessary
    Start(SubmittingUnits),
    /// Print the status of units from their machines
    Status(StatusArgs),
    /// Stop units; they stay on their machines
    Stop(Units),
    /// Store units in the cluster without running them
    Submit(SubmittingUnits),
    /// Print a join token
    Token(TokenArgs),
    /// Unschedule units; they stay in the cluster
    Unload(Units),
    /// Update a template's instances, one at a time
    Update(UpdateArgs),
    /// Check unit files without submitting them
    Verify(Files),
    /// Print the version
    Version,
    /// Explain a unit's state and placement
    Why(OneUnit),
}

#[derive(Args)]
pub(crate) struct OneUnit {
    /// Name of the unit
    pub(crate) unit: String,
}

#[derive(Args)]
pub(crate) struct OneSecret {
    /// Name of the secret, as in `docker secret ls`
    pub(crate) secret: String,
}

#[derive(Args)]
pub(crate) struct OneMachine {
    /// Name of the machine, its address, or at least 8 digits of its id
    pub(crate) machine: String,
}

#[derive(Args)]
pub(crate) struct Socket {
    /// Path of the socket
    pub(crate) socket: String,
}

#[derive(Args)]
pub(crate) struct Files {
    /// Unit files
    #[arg(required = true, value_hint = ValueHint::FilePath)]
    pub(crate) files: Vec<String>,
}

#[derive(Args, Clone, Copy)]
pub(crate) struct Blocking {
    /// Do not wait for the result
    #[arg(long)]
    pub(crate) no_block: bool,
    /// Give up after this many polls; 0 is unlimited
    #[arg(long, default_value = "0", value_name = "N")]
    pub(crate) block_attempts: u32,
    /// Give up waiting after this many seconds; 0 is unlimited
    #[arg(long, default_value = "0", value_name = "SECONDS")]
    pub(crate) wait: u64,
}

#[derive(Args)]
pub(crate) struct Units {
    /// Names of units
    pub(crate) units: Vec<String>,
    #[command(flatten)]
    pub(crate) blocking: Blocking,
}

#[derive(Args)]
pub(crate) struct SubmittingUnits {
    /// Unit files, or names of units
    #[arg(value_hint = ValueHint::FilePath)]
    pub(crate) units: Vec<String>,
    /// Replace a submitted unit whose file has changed
    #[arg(long)]
    pub(crate) replace: bool,
    /// Kept for old scripts: nothing is signed
    #[arg(long, hide = true)]
    pub(crate) sign: bool,
    #[command(flatten)]
    pub(crate) blocking: Blocking,
}

#[derive(Args)]
pub(crate) struct ListArgs {
    /// Do not shorten ids
    #[arg(short = 'l', long)]
    pub(crate) full: bool,
    /// Do not print the header
    #[arg(long)]
    pub(crate) no_legend: bool,
    /// Columns, separated by commas
    #[arg(long, value_name = "NAMES")]
    pub(crate) fields: Option<String>,
    /// Maximum number of rows; 0 is unlimited
    #[arg(long, default_value = "0", value_name = "N")]
    pub(crate) max_print_units: usize,
}

#[derive(Args)]
pub(crate) struct JournalArgs {
    /// Name of the unit; `web@` or a pattern merges the journals of several
    pub(crate) unit: String,
    /// Number of lines to show
    #[arg(long, default_value = "10", value_name = "N")]
    pub(crate) lines: u32,
    /// Follow the journal
    #[arg(short = 'f', long)]
    pub(crate) follow: bool,
    /// Output format, as for journalctl
    #[arg(long, default_value = "short", value_name = "FORM")]
    pub(crate) output: String,
    /// Machine to read from, if the unit runs on several
    #[arg(long, value_name = "MACHINE")]
    pub(crate) machine: Option<String>,
    /// Kept for old scripts: the journal comes through the API
    #[arg(long, hide = true)]
    pub(crate) sudo: bool,
    /// Kept for old scripts: the journal comes through the API
    #[arg(long, hide = true)]
    pub(crate) ssh_port: Option<u16>,
}

#[derive(Args)]
pub(crate) struct StatusArgs {
    /// Names of units
    #[arg(required = true)]
    pub(crate) units: Vec<String>,
    /// Kept for old scripts: the status comes through the API
    #[arg(long, hide = true)]
    pub(crate) ssh_port: Option<u16>,
    /// Kept for old scripts: there is nothing to wait for
    #[arg(long, hide = true)]
    pub(crate) no_block: bool,
}

#[derive(Args)]
pub(crate) struct EventsArgs {
    /// Follow events until interrupted
    #[arg(short = 'f', long)]
    pub(crate) follow: bool,
}

#[derive(Args)]
pub(crate) struct ScaleArgs {
    /// The template, `name@` or `name@.service`
    pub(crate) template: String,
    /// Number of instances to run
    pub(crate) instances: u32,
}

#[derive(Args)]
pub(crate) struct UpdateArgs {
    /// Template file, such as `web@.service`, or template name
    #[arg(value_hint = ValueHint::FilePath)]
    pub(crate) unit: String,
    /// Roll back to the previous version of the template
    #[arg(long)]
    pub(crate) rollback: bool,
    /// Abort if an instance is not running after this many seconds
    #[arg(long, default_value = "120", value_name = "SECONDS")]
    pub(crate) wait: u64,
}

#[derive(Args)]
pub(crate) struct SshArgs {
    /// A machine (name, address or id) or a unit, then a command
    #[arg(trailing_var_arg = true)]
    pub(crate) target: Vec<String>,
    /// Treat the target as a machine
    #[arg(long, value_name = "MACHINE")]
    pub(crate) machine: Option<String>,
    /// Treat the target as a unit
    #[arg(long, value_name = "NAME")]
    pub(crate) unit: Option<String>,
    /// Forward the ssh agent
    #[arg(short = 'A', long)]
    pub(crate) forward_agent: bool,
    /// SSH port of the machine
    #[arg(long, default_value = "22", value_name = "PORT")]
    pub(crate) ssh_port: u16,
}

/// Where a member's certificates are.
const IDENTITY_DIR: &str = "/var/lib/fleet/tls";

#[derive(Args)]
pub(crate) struct InitArgs {
    /// Name of the cluster
    #[arg(long, default_value = "cluster", value_name = "NAME")]
    pub(crate) cluster: String,
    /// Where to keep the certificates
    #[arg(long, default_value = IDENTITY_DIR, value_name = "DIR")]
    pub(crate) dir: std::path::PathBuf,
    /// Id of this machine instead of the one in /etc/machine-id
    #[arg(long)]
    pub(crate) id: Option<String>,
    /// Name or address of this machine, for its certificate; may be repeated
    #[arg(long, value_name = "NAME")]
    pub(crate) name: Vec<String>,
}

#[derive(Args)]
pub(crate) struct DiscoverArgs {
    /// Settings file, installed by the config from `rmachine discovery config`
    pub(crate) file: std::path::PathBuf,
}

#[derive(Args)]
pub(crate) struct JoinArgs {
    /// The token, from `fleetctl token` on a manager
    #[arg(long, env = "FLEETCTL_JOIN_TOKEN", hide_env_values = true)]
    pub(crate) token: String,
    /// Members to contact, in this order
    #[arg(required = true, value_name = "HOST:PORT")]
    pub(crate) members: Vec<String>,
    /// Where to keep the certificates
    #[arg(long, default_value = IDENTITY_DIR, value_name = "DIR")]
    pub(crate) dir: std::path::PathBuf,
    /// Id of this machine instead of the one in /etc/machine-id
    #[arg(long)]
    pub(crate) id: Option<String>,
    /// Name or address of this machine, for its certificate; may be repeated
    #[arg(long, value_name = "NAME")]
    pub(crate) name: Vec<String>,
    /// Give up after this many seconds
    #[arg(long, default_value = "30", value_name = "SECONDS")]
    pub(crate) timeout: u64,
    /// Retry until the timeout when no member answers
    #[arg(long)]
    pub(crate) keep_asking: bool,
}

#[derive(Args)]
pub(crate) struct LeaveArgs {
    /// Directory of the certificates, which are deleted on leaving
    #[arg(long, default_value = IDENTITY_DIR, value_name = "DIR")]
    pub(crate) dir: std::path::PathBuf,
    /// Id of the machine instead of the one in its certificate
    #[arg(long)]
    pub(crate) id: Option<String>,
    /// Give up after this many seconds and stay in the cluster
    #[arg(long, default_value = "120", value_name = "SECONDS")]
    pub(crate) timeout: u64,
}

#[derive(Args)]
pub(crate) struct RemoveArgs {
    /// Name, address or id of the machine; a lost machine needs its full id
    pub(crate) machine: String,
    /// Remove the machine even if it is alive
    #[arg(long)]
    pub(crate) force: bool,
}

#[derive(Args)]
pub(crate) struct TokenArgs {
    /// Role that the token grants: worker or manager
    #[arg(default_value = "worker")]
    pub(crate) role: String,
    /// Create a new token; the old one becomes invalid
    #[arg(long)]
    pub(crate) rotate: bool,
    /// Lifetime of the new token, such as 24h or never; by default, what is left of the old token's
    #[arg(long, value_name = "TIME")]
    pub(crate) expires: Option<String>,
}
