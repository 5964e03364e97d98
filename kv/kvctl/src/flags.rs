//! The flags and commands, with etcdctl's names. Each command checks the number of its positional arguments, in order
//! to use etcdctl's error messages.

mod errors;
mod session;

use std::{ffi::OsString, path::PathBuf, time::Duration};

use clap::{ArgAction, Args as ClapArgs, FromArgMatches as _, Parser, Subcommand};

use crate::{CliError, check::Check, mirror::MakeMirror};

pub(crate) use errors::{GRANT, REVOKE, ended};
pub(crate) use session::Session;

/// Read and write a key-value store: kvd or etcd
#[derive(Parser)]
#[command(name = "kvctl", disable_version_flag = true, infer_subcommands = true)]
// The help lists the global options below a command's own flags. Their descriptions are short, so that each fits on one
// line.
#[command(next_help_heading = "Global options, also as ETCDCTL_ENDPOINTS and so on")]
pub(crate) struct Args {
    /// Comma-separated gRPC endpoints
    #[arg(long, global = true, env = "ETCDCTL_ENDPOINTS", hide_env = true, value_name = "URLS")]
    #[arg(value_delimiter = ',', default_value = "127.0.0.1:2379", hide_default_value = true)]
    endpoints: Vec<String>,
    /// Find endpoints in this DNS domain
    #[arg(short = 'd', long, global = true, env = "ETCDCTL_DISCOVERY_SRV", hide_env = true)]
    #[arg(value_name = "DOMAIN")]
    discovery_srv: Option<String>,
    /// Suffix of the SRV name: `_etcd-client-NAME._tcp`
    #[arg(long, global = true, env = "ETCDCTL_DISCOVERY_SRV_NAME", hide = true, default_value = "")]
    discovery_srv_name: String,
    /// Also use SRV records of endpoints without TLS; `=false` skips them
    #[arg(long, global = true, env = "ETCDCTL_INSECURE_DISCOVERY", hide = true)]
    #[arg(default_value_t = true, default_missing_value = "true")]
    #[arg(action = ArgAction::Set, num_args = 0..=1, require_equals = true)]
    insecure_discovery: bool,
    /// simple, json, fields, table or protobuf
    #[arg(short = 'w', long, global = true, env = "ETCDCTL_WRITE_OUT", hide_env = true, value_name = "FORM")]
    #[arg(default_value = "simple", hide_default_value = true)]
    pub(crate) write_out: String,
    /// Print bytes as hex
    #[arg(long, global = true, env = "ETCDCTL_HEX", hide_env = true)]
    pub(crate) hex: bool,
    /// Connection timeout
    #[arg(long, global = true, env = "ETCDCTL_DIAL_TIMEOUT", hide_env = true, value_name = "TIME")]
    #[arg(default_value = "2s", value_parser = go_duration::parse)]
    dial_timeout: Duration,
    /// Timeout of a short command
    #[arg(long, global = true, env = "ETCDCTL_COMMAND_TIMEOUT", hide_env = true, value_name = "TIME")]
    #[arg(default_value = "5s", value_parser = go_duration::parse, hide_default_value = true)]
    command_timeout: Duration,
    /// CA of the server's certificate
    #[arg(long, global = true, env = "ETCDCTL_CACERT", hide_env = true, value_name = "FILE")]
    pub(crate) cacert: Option<PathBuf>,
    /// TLS client certificate
    #[arg(long, global = true, env = "ETCDCTL_CERT", hide_env = true, value_name = "FILE")]
    cert: Option<PathBuf>,
    /// Private key for --cert
    // Subcommands have their own argument named `key`, so this flag needs a different id.
    #[arg(id = "tls-key", long = "key", value_name = "FILE", global = true)]
    #[arg(env = "ETCDCTL_KEY", hide_env = true)]
    key: Option<PathBuf>,
    /// Allow plain HTTP; =false forces TLS
    #[arg(long, global = true, env = "ETCDCTL_INSECURE_TRANSPORT", hide_env = true, value_name = "BOOL")]
    #[arg(default_value_t = true, default_missing_value = "true", hide_default_value = true)]
    #[arg(action = ArgAction::Set, num_args = 0..=1, require_equals = true, hide_possible_values = true)]
    insecure_transport: bool,
    /// Accept any certificate: unsafe
    #[arg(long, global = true, env = "ETCDCTL_INSECURE_SKIP_TLS_VERIFY", hide_env = true)]
    insecure_skip_tls_verify: bool,
    /// NAME:PASSWORD, or NAME to be prompted
    #[arg(long, global = true, env = "ETCDCTL_USER", hide_env = true)]
    user: Option<String>,
    /// Password, if not given in --user
    #[arg(long, global = true, env = "ETCDCTL_PASSWORD", hide_env = true)]
    password: Option<String>,
    /// Ignored; accepted for compatibility with etcdctl
    #[arg(long, global = true, env = "ETCDCTL_DEBUG", hide = true)]
    debug: bool,
    /// Ignored; accepted for compatibility with etcdctl
    #[arg(long, global = true, env = "ETCDCTL_KEEPALIVE_TIME", hide = true)]
    keepalive_time: Option<String>,
    /// Ignored; accepted for compatibility with etcdctl
    #[arg(long, global = true, env = "ETCDCTL_KEEPALIVE_TIMEOUT", hide = true)]
    keepalive_timeout: Option<String>,
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Put the given key into the store
    Put(Put),
    /// Get the key or a range of keys
    Get(Get),
    /// Remove the key or a range of keys
    Del(Del),
    /// Run a transaction read from standard input
    ///
    /// The input lists the conditions, then the requests to run if they hold, then the requests to run otherwise.
    Txn {
        #[arg(hide = true)]
        args: Vec<String>,
        /// Prompt for each part
        #[arg(short, long)]
        interactive: bool,
    },
    /// Watch events on keys or prefixes
    Watch(Watch),
    /// Compact the history before a revision
    Compaction {
        #[arg(value_name = "REVISION")]
        args: Vec<String>,
        /// Wait until the compacted history is removed
        #[arg(long)]
        physical: bool,
    },
    /// Lease related commands
    #[command(subcommand)]
    Lease(Lease),
    /// Membership related commands
    #[command(subcommand)]
    Member(Member),
    /// Endpoint related commands
    #[command(subcommand)]
    Endpoint(Endpoint),
    /// Alarm related commands
    #[command(subcommand)]
    Alarm(Alarm),
    /// Return unused space to the file system (kvd reuses it even without this)
    Defrag {
        #[arg(hide = true)]
        args: Vec<String>,
        /// Use the endpoints of all cluster members
        #[arg(long)]
        cluster: bool,
        #[arg(long, hide = true)]
        data_dir: Option<String>,
    },
    /// Copy the v2 keys of a stopped member to the v3 API
    Migrate(crate::migrate::Migrate),
    /// Transfer leadership to another member
    MoveLeader {
        #[arg(value_name = "MEMBER")]
        args: Vec<String>,
    },
    /// Snapshot related commands
    #[command(subcommand)]
    Snapshot(Snapshot),
    /// Acquire a named lock, and optionally run a command while holding it
    Lock {
        name: Option<String>,
        /// Seconds until the lock expires if kvctl dies
        #[arg(long, default_value_t = 10)]
        ttl: u64,
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        exec: Vec<String>,
    },
    /// Observe and participate in leader elections
    Elect {
        /// Name of the election, and the value to propose
        #[arg(value_name = "NAME [PROPOSAL]")]
        args: Vec<String>,
        /// Observe the election without taking part
        #[arg(short, long)]
        listen: bool,
    },
    /// Enable or disable authentication
    #[command(subcommand)]
    Auth(Auth),
    /// User related commands
    #[command(subcommand)]
    User(User),
    /// Role related commands
    #[command(subcommand)]
    Role(Role),
    /// Copy keys and their changes to another cluster, until interrupted
    MakeMirror(MakeMirror),
    /// Check a cluster's performance
    #[command(subcommand)]
    Check(Check),
    /// Print the version
    Version {
        #[arg(hide = true)]
        args: Vec<String>,
    },
}

#[derive(Subcommand)]
pub(crate) enum Auth {
    /// Require authentication; needs a user `root`
    Enable,
    /// Turn authentication off
    Disable,
    /// Print whether authentication is enabled
    Status,
}

#[derive(Subcommand)]
pub(crate) enum User {
    /// Add a user; reads the password from standard input if none is given
    Add {
        /// NAME or NAME:PASSWORD
        name: String,
        /// Authenticate the user by certificate only
        #[arg(long)]
        no_password: bool,
        #[arg(long)]
        new_user_password: Option<String>,
        #[command(flatten)]
        new: NewPassword,
    },
    /// Delete a user
    Delete { name: String },
    /// Get a user's roles
    Get {
        name: String,
        /// Include the permissions of the roles
        #[arg(long)]
        detail: bool,
    },
    /// List all users
    List,
    /// Change a user's password, read from standard input
    Passwd {
        name: String,
        #[command(flatten)]
        new: NewPassword,
    },
    /// Grant a role to a user
    GrantRole { name: String, role: String },
    /// Revoke a role from a user
    RevokeRole { name: String, role: String },
}

/// How a new password is read.
#[derive(ClapArgs)]
pub(crate) struct NewPassword {
    /// Prompt for the password twice when run in a terminal
    #[arg(long, default_value_t = true, default_missing_value = "true")]
    #[arg(action = ArgAction::Set, num_args = 0..=1, require_equals = true)]
    pub(crate) interactive: bool,
}

#[derive(Subcommand)]
pub(crate) enum Role {
    /// Add a role
    Add { name: String },
    /// Delete a role
    Delete { name: String },
    /// Get a role's permissions
    Get { name: String },
    /// List all roles
    List,
    /// Grant a permission to a role
    GrantPermission {
        name: String,
        /// Permission type: read, write or readwrite
        kind: String,
        #[command(flatten)]
        keys: Keys,
    },
    /// Revoke a permission from a role
    RevokePermission {
        name: String,
        #[command(flatten)]
        keys: Keys,
    },
}

/// One key, or a range of keys.
#[derive(ClapArgs)]
pub(crate) struct Keys {
    /// A key, or the start and exclusive end of a range of keys
    #[arg(value_name = "KEY [RANGE_END]")]
    pub(crate) args: Vec<OsString>,
    /// Select all keys that start with KEY
    #[arg(long)]
    pub(crate) prefix: bool,
    /// Select all keys from KEY onwards
    #[arg(long)]
    pub(crate) from_key: bool,
}

#[derive(ClapArgs)]
pub(crate) struct Put {
    /// Key and value; if omitted, the value is read from standard input
    #[arg(value_name = "KEY [VALUE]")]
    pub(crate) args: Vec<OsString>,
    /// Prompt for the value without echo, to keep it out of the shell history
    #[arg(long, conflicts_with_all = ["prev_kv", "ignore_value"])]
    pub(crate) secret: bool,
    /// Lease (in hexadecimal) to attach to the key
    #[arg(long)]
    pub(crate) lease: Option<String>,
    /// Return the previous key-value pair
    #[arg(long)]
    pub(crate) prev_kv: bool,
    /// Keep the key's current value
    #[arg(long)]
    pub(crate) ignore_value: bool,
    /// Keep the key's current lease
    #[arg(long)]
    pub(crate) ignore_lease: bool,
}

#[derive(ClapArgs)]
pub(crate) struct Get {
    #[command(flatten)]
    pub(crate) keys: Keys,
    /// Read consistency: l (linearizable) or s (serializable)
    #[arg(long, default_value = "l")]
    pub(crate) consistency: String,
    /// Sort by CREATE, KEY, MODIFY, VALUE or VERSION
    #[arg(long, default_value = "")]
    pub(crate) sort_by: String,
    /// Sort order: ASCEND or DESCEND
    #[arg(long, default_value = "")]
    pub(crate) order: String,
    /// Maximum number of keys
    #[arg(long, default_value_t = 0)]
    pub(crate) limit: i64,
    /// Read the keys as of this revision
    #[arg(long, default_value_t = 0)]
    pub(crate) rev: i64,
    /// Get only the keys, without their values
    #[arg(long)]
    pub(crate) keys_only: bool,
    /// Print only the count; needs `-w fields`
    #[arg(long)]
    pub(crate) count_only: bool,
    /// Print only the values, without their keys
    #[arg(long)]
    pub(crate) print_value_only: bool,
}

#[derive(ClapArgs)]
pub(crate) struct Del {
    #[command(flatten)]
    pub(crate) keys: Keys,
    /// Return the deleted key-value pairs
    #[arg(long)]
    pub(crate) prev_kv: bool,
}

#[derive(Clone, ClapArgs)]
pub(crate) struct Watch {
    /// Key or range to watch [default: ETCDCTL_WATCH_KEY and ETCDCTL_WATCH_RANGE_END]
    #[arg(value_name = "KEY [RANGE_END]")]
    pub(crate) args: Vec<OsString>,
    /// Read `watch` commands from standard input
    #[arg(short, long)]
    pub(crate) interactive: bool,
    /// Watch all keys that start with KEY
    #[arg(long)]
    pub(crate) prefix: bool,
    /// Start watching at this revision
    #[arg(long, default_value_t = 0)]
    pub(crate) rev: i64,
    /// Return the previous key-value pair with each event
    #[arg(long)]
    pub(crate) prev_kv: bool,
    /// Request periodic progress notifications
    #[arg(long)]
    pub(crate) progress_notify: bool,
    /// Command to run for each event; the event is passed in ETCD_WATCH_* variables
    #[arg(last = true)]
    pub(crate) exec: Vec<String>,
}

/// A line of a transaction.
#[derive(Parser)]
#[command(no_binary_name = true, disable_help_flag = true, disable_help_subcommand = true)]
pub(crate) enum Request {
    Put(Put),
    Get(Get),
    Del(Del),
}

/// A line of `watch -i`.
#[derive(Parser)]
#[command(no_binary_name = true, disable_help_flag = true, disable_help_subcommand = true)]
pub(crate) enum WatchLine {
    Watch(Watch),
}

#[derive(Subcommand)]
pub(crate) enum Lease {
    /// Create a lease with a time to live in seconds
    Grant {
        #[arg(value_name = "TTL")]
        args: Vec<String>,
    },
    /// Revoke a lease
    Revoke {
        #[arg(value_name = "LEASE")]
        args: Vec<String>,
    },
    /// Get information about a lease
    Timetolive {
        #[arg(value_name = "LEASE")]
        args: Vec<String>,
        /// Also list the keys attached to the lease
        #[arg(long)]
        keys: bool,
    },
    /// List all leases
    List {
        #[arg(hide = true)]
        args: Vec<String>,
    },
    /// Keep a lease alive
    KeepAlive {
        #[arg(value_name = "LEASE")]
        args: Vec<String>,
        /// Renew the lease once, and exit
        #[arg(long)]
        once: bool,
    },
}

#[derive(Subcommand)]
pub(crate) enum Member {
    /// Add a member to the cluster
    Add {
        #[arg(value_name = "NAME")]
        args: Vec<String>,
        #[arg(long, default_value = "")]
        peer_urls: String,
        /// Add a learner, which does not vote until promoted
        #[arg(long)]
        learner: bool,
    },
    /// Remove a member from the cluster
    Remove {
        #[arg(value_name = "MEMBER")]
        args: Vec<String>,
    },
    /// Update a member's peer URLs
    Update {
        #[arg(value_name = "MEMBER")]
        args: Vec<String>,
        #[arg(long, default_value = "")]
        peer_urls: String,
    },
    /// Promote a learner to a voting member
    Promote {
        #[arg(value_name = "MEMBER")]
        args: Vec<String>,
    },
    /// List all members
    List {
        #[arg(hide = true)]
        args: Vec<String>,
        /// Read consistency: l (linearizable) or s (serializable)
        #[arg(long, default_value = "l")]
        consistency: String,
    },
}

#[derive(Subcommand)]
pub(crate) enum Endpoint {
    /// Check that endpoints commit proposals
    Health {
        #[arg(hide = true)]
        args: Vec<String>,
        #[arg(long)]
        cluster: bool,
    },
    /// Print out the status of endpoints
    Status {
        #[arg(hide = true)]
        args: Vec<String>,
        #[arg(long)]
        cluster: bool,
    },
    /// Print the checksum of each endpoint's history
    Hashkv {
        #[arg(hide = true)]
        args: Vec<String>,
        #[arg(long)]
        cluster: bool,
        #[arg(long, default_value_t = 0)]
        rev: i64,
    },
}

#[derive(Subcommand)]
pub(crate) enum Alarm {
    /// Disarm all alarms
    Disarm {
        #[arg(hide = true)]
        args: Vec<String>,
    },
    /// List all alarms
    List {
        #[arg(hide = true)]
        args: Vec<String>,
    },
}

#[derive(Subcommand)]
pub(crate) enum Snapshot {
    /// Store a snapshot of the whole state in a file
    Save {
        #[arg(value_name = "FILE")]
        args: Vec<String>,
    },
    /// Print a summary of a snapshot file
    Status {
        #[arg(value_name = "FILE")]
        args: Vec<String>,
    },
    /// Create a data directory for kvd from a snapshot
    Restore(Restore),
}

#[derive(ClapArgs)]
pub(crate) struct Restore {
    #[arg(value_name = "FILE")]
    pub(crate) args: Vec<String>,
    /// Path of the new data directory [default: NAME.etcd]
    #[arg(long)]
    pub(crate) data_dir: Option<PathBuf>,
    /// Accepted for compatibility with etcdctl; pass the same `--wal-dir` to kvd
    #[arg(long, hide = true)]
    pub(crate) wal_dir: Option<PathBuf>,
    /// Human-readable name of this member
    #[arg(long, default_value = "default")]
    pub(crate) name: String,
    /// The initial members: NAME=URL,NAME=URL,...
    #[arg(long, default_value = "default=http://localhost:2380")]
    pub(crate) initial_cluster: String,
    /// Token that distinguishes this cluster from others with the same members
    #[arg(long, default_value = "etcd-cluster")]
    pub(crate) initial_cluster_token: String,
    /// Peer URLs at which other members can reach this member
    #[arg(long, default_value = "http://localhost:2380")]
    pub(crate) initial_advertise_peer_urls: String,
    /// Accept a file with no checksum, like `member/snap/db` in an etcd data directory
    #[arg(long)]
    pub(crate) skip_hash_check: bool,
    /// Add N to the revision so that it does not go backwards; needs --mark-compacted
    /// [default: 1000000000 if the snapshot has Kubernetes' keys, otherwise 0]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i64).range(0..=kv_api::restored::MAX_REVISION_BUMP))]
    pub(crate) bump_revision: Option<i64>,
    /// Compact all history so watchers list their keys again; needs --bump-revision
    #[arg(long)]
    pub(crate) mark_compacted: bool,
}

impl Args {
    /// Parses a command line. As in etcdctl, boolean flags also accept a value, such as `--prefix=true`.
    pub(crate) fn read(args: Vec<OsString>) -> Result<Self, clap::Error> {
        let read =
            || Self::from_arg_matches(&with_values(crate::command()).try_get_matches_from(args.clone())?);
        read().map_err(|error| match error.kind() {
            // Show the help as it is without `with_values`, because that version is easier to read.
            clap::error::ErrorKind::DisplayHelp => match crate::command().try_get_matches_from(args) {
                Err(help) => help,
                Ok(_) => error,
            },
            _ => error,
        })
    }
}

/// Lets the boolean flags of a command and its subcommands take a value. An empty environment variable counts as unset.
fn with_values(command: clap::Command) -> clap::Command {
    let switch = |arg: clap::Arg| match arg.get_action() {
        ArgAction::SetTrue => arg
            .action(ArgAction::Set)
            .num_args(0..=1)
            .require_equals(true)
            .default_missing_value("true")
            .default_value("false")
            .value_parser(clap::builder::BoolishValueParser::new()),
        _ => arg,
    };
    let variable = |arg: clap::Arg| match arg.get_env().and_then(std::env::var_os) {
        Some(value) if value.is_empty() => arg.env(None),
        _ => arg,
    };
    command.mut_args(variable).mut_args(switch).mut_subcommands(with_values)
}

/// Parses the words of a command line or of an input line. Boolean flags may have a value, such as `--prefix=true`.
pub(crate) fn parse<T: Parser>(words: Vec<impl Into<OsString> + Clone>) -> Result<T, clap::Error> {
    T::from_arg_matches(&with_values(T::command()).try_get_matches_from(words)?)
}

/// Returns a command's only argument.
pub(crate) fn only(args: &[String], wrong: &str) -> Result<String, CliError> {
    match args {
        [one] => Ok(one.clone()),
        _ => Err(CliError::arguments(wrong)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn switches_take_values_in_every_grammar() {
        for (switch, expected) in [("--prefix", true), ("--prefix=T", true), ("--prefix=0", false)] {
            let Ok(Request::Get(get)) = parse(vec!["get", "k", switch]) else { panic!("{switch}") };
            assert_eq!(get.keys.prefix, expected);
        }
        assert!(
            parse::<crate::v2::Args>(vec!["etcdctl", "--no-sync=true", "ls", "--recursive=false"]).is_ok()
        );
    }

    fn read(line: &str) -> Result<Args, clap::Error> {
        Args::read(line.split(' ').map(OsString::from).collect())
    }

    #[test]
    fn durations_are_those_of_go() {
        let args = read("kvctl --command-timeout=1m30s get a").expect("good");
        assert_eq!(args.command_timeout, Duration::from_secs(90));
        for wrong in ["-1s", "x", "99999999999999999999s"] {
            assert!(read(&format!("kvctl --command-timeout={wrong} get a")).is_err(), "{wrong}");
        }
    }

    #[test]
    fn switches_take_a_value_too() {
        let Command::Get(get) =
            read("kvctl get a --prefix=true --keys-only=false --count-only").expect("good").command
        else {
            panic!("another command");
        };
        assert_eq!((get.keys.prefix, get.keys_only, get.count_only), (true, false, true));
    }
}
