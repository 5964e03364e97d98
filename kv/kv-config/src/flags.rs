//! Parses etcd's flags and `ETCD_*` variables. The `config` module interprets and validates them.
//!
//! `ignored` lists etcd's other flags, which have no effect here or were renamed. `environment` and `file` read flags
//! from variables and from a configuration file. `go_syntax` accepts Go's spellings of flags and values, and `usage`
//! reports mistakes as etcd does.

mod environment;
mod file;
mod go_syntax;
mod groups;
mod ignored;
mod usage;

use std::{collections::BTreeSet, ffi::OsString};

use clap::{CommandFactory as _, FromArgMatches as _, Parser, parser::ValueSource};

use environment::Environment;
use go_syntax::{normalise, switch};
pub use groups::{DiscoveryFlags, ProxyFlags, StorageFlags, TracingFlags, TuningFlags};
pub use usage::Misuse;

/// The default URL to listen on for clients and to advertise to them.
pub(crate) const CLIENT: &str = "http://localhost:2379";
const PEER: &str = "http://localhost:2380";

/// The flags that have a fixed set of values. In a configuration file, an empty value for one of them selects the
/// default.
const CHOICES: [&str; 4] = ["proxy", "discovery-fallback", "log-format", "v2-deprecation"];

/// A replicated key-value store that speaks etcd's API
#[derive(Debug, Clone, Parser)]
#[command(name = "kvd", disable_version_flag = true, args_override_self = true)]
pub struct Flags {
    /// Print the version and exit
    #[arg(long)]
    pub version: bool,
    /// Read the configuration from this YAML file, and ignore other flags
    #[arg(long, env = "ETCD_CONFIG_FILE")]
    pub(crate) config_file: Option<String>,
    /// Human-readable name of this member
    #[arg(long, env = "ETCD_NAME", default_value = "default")]
    pub(crate) name: String,
    /// Path of the data directory [default: NAME.etcd]
    #[arg(long, env = "ETCD_DATA_DIR")]
    pub(crate) data_dir: Option<String>,
    /// Path of a separate directory for the write-ahead log
    #[arg(long, env = "ETCD_WAL_DIR")]
    pub(crate) wal_dir: Option<String>,
    /// URLs to listen on for members
    #[arg(long, env = "ETCD_LISTEN_PEER_URLS", default_value = PEER)]
    pub(crate) listen_peer_urls: String,
    /// URLs to listen on for clients [default: http://localhost:2379]
    #[arg(long, env = "ETCD_LISTEN_CLIENT_URLS")]
    pub(crate) listen_client_urls: Option<String>,
    /// URLs to serve only HTTP and JSON on; the client URLs then serve only gRPC
    #[arg(long, env = "ETCD_LISTEN_CLIENT_HTTP_URLS", default_value = "")]
    pub(crate) listen_client_http_urls: String,
    /// More URLs to serve /metrics and /health on
    #[arg(long, env = "ETCD_LISTEN_METRICS_URLS", default_value = "")]
    pub(crate) listen_metrics_urls: String,
    /// Peer URLs at which other members can reach this member
    #[arg(long, env = "ETCD_INITIAL_ADVERTISE_PEER_URLS", default_value = PEER)]
    pub(crate) initial_advertise_peer_urls: String,
    /// This member's client URLs, as clients reach them [default: http://localhost:2379]
    #[arg(long, env = "ETCD_ADVERTISE_CLIENT_URLS")]
    pub(crate) advertise_client_urls: Option<String>,
    /// The initial members: NAME=URL,NAME=URL,...
    #[arg(long, env = "ETCD_INITIAL_CLUSTER")]
    pub(crate) initial_cluster: Option<String>,
    /// Whether the cluster is `new` or `existing`
    #[arg(long, env = "ETCD_INITIAL_CLUSTER_STATE", default_value = "new")]
    pub(crate) initial_cluster_state: String,
    /// Token that distinguishes this cluster from others with the same members
    #[arg(long, env = "ETCD_INITIAL_CLUSTER_TOKEN", default_value = "etcd-cluster")]
    pub(crate) initial_cluster_token: String,
    /// Where to find the other initial members: http://HOST/TOKEN, token://HOST/ID or file:///PATH
    #[arg(long, env = "ETCD_DISCOVERY")]
    pub(crate) discovery: Option<String>,
    /// Domain whose SRV records name the initial members
    #[arg(long, env = "ETCD_DISCOVERY_SRV", value_name = "DOMAIN")]
    pub(crate) discovery_srv: Option<String>,
    /// Suffix of the SRV name: `_etcd-server-NAME._tcp`
    #[arg(long, env = "ETCD_DISCOVERY_SRV_NAME", value_name = "NAME", default_value = "")]
    pub(crate) discovery_srv_name: String,
    /// Bootstrap the cluster from this snapshot; use the same on all initial members
    #[arg(long, env = "ETCD_INITIAL_SNAPSHOT")]
    pub(crate) initial_snapshot: Option<String>,
    /// Restart as a one-member cluster with all data, after permanent loss of quorum
    #[arg(long, env = "ETCD_FORCE_NEW_CLUSTER", default_value_t = false, num_args = 0..=1, require_equals = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    pub(crate) force_new_cluster: bool,
    /// Raise the revision by this much and compact all history.
    /// Use with --force-new-cluster or --initial-snapshot to make watchers list their keys again
    #[arg(long, env = "ETCD_BUMP_REVISION", default_value_t = 0, value_name = "N", value_parser = clap::value_parser!(i64).range(0..=kv_api::restored::MAX_REVISION_BUMP))]
    pub(crate) bump_revision: i64,
    /// Milliseconds between heartbeats
    #[arg(long, env = "ETCD_HEARTBEAT_INTERVAL", default_value_t = 100)]
    pub(crate) heartbeat_interval: u64,
    /// Milliseconds without a heartbeat before an election
    #[arg(long, env = "ETCD_ELECTION_TIMEOUT", default_value_t = 1000)]
    pub(crate) election_timeout: u64,
    /// Raise the space alarm above this many live bytes (0: 16 GiB, below 0: never)
    #[arg(long, env = "ETCD_QUOTA_BACKEND_BYTES", default_value_t = 0, allow_negative_numbers = true)]
    pub(crate) quota_backend_bytes: i64,
    /// How old history is compacted: `periodic` or `revision`
    #[arg(long, env = "ETCD_AUTO_COMPACTION_MODE", default_value = "periodic")]
    pub(crate) auto_compaction_mode: String,
    /// How much history is kept: hours, a duration, or revisions; 0 keeps all
    #[arg(long, env = "ETCD_AUTO_COMPACTION_RETENTION", default_value = "1h")]
    pub(crate) auto_compaction_retention: String,
    /// Maximum number of operations in a transaction
    #[arg(long, env = "ETCD_MAX_TXN_OPS", default_value_t = 128)]
    pub(crate) max_txn_ops: usize,
    /// Largest request in bytes
    #[arg(long, env = "ETCD_MAX_REQUEST_BYTES", default_value_t = 1_572_864)]
    pub(crate) max_request_bytes: usize,
    /// Refuse membership changes that would cause a loss of quorum
    #[arg(long, env = "ETCD_STRICT_RECONFIG_CHECK", default_value_t = true, num_args = 0..=1, require_equals = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    pub(crate) strict_reconfig_check: bool,
    /// Serve the v2 API
    #[arg(long, env = "ETCD_ENABLE_V2", default_value_t = true, num_args = 0..=1, require_equals = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    pub(crate) enable_v2: bool,
    /// Store v2 keys as v3 keys under this prefix
    #[arg(long, env = "ETCD_EXPERIMENTAL_ENABLE_V2V3", value_name = "PREFIX")]
    pub(crate) experimental_enable_v2v3: Option<String>,
    /// Also serve the v3 API as JSON under /v3
    #[arg(long, env = "ETCD_ENABLE_GRPC_GATEWAY", default_value_t = true, num_args = 0..=1, require_equals = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    pub(crate) enable_grpc_gateway: bool,
    /// Maximum number of concurrent calls on a connection; 0: no limit
    #[arg(long, env = "ETCD_MAX_CONCURRENT_STREAMS", default_value_t = u32::MAX)]
    pub(crate) max_concurrent_streams: u32,
    /// Ping a client that has been idle for this long; 0s: never
    #[arg(long, env = "ETCD_GRPC_KEEPALIVE_INTERVAL", default_value = "2h")]
    pub(crate) grpc_keepalive_interval: String,
    /// Close the connection if a ping is not answered within this time; 0s: never ping
    #[arg(long, env = "ETCD_GRPC_KEEPALIVE_TIMEOUT", default_value = "20s")]
    pub(crate) grpc_keepalive_timeout: String,
    /// Close the connection of a client that keeps pinging more often than this
    #[arg(long, env = "ETCD_GRPC_KEEPALIVE_MIN_TIME", value_name = "TIME", value_parser = go_duration::parse)]
    pub(crate) grpc_keepalive_min_time: Option<std::time::Duration>,
    /// Interval of progress notifications for idle watches
    #[arg(
        long,
        env = "ETCD_EXPERIMENTAL_WATCH_PROGRESS_NOTIFY_INTERVAL",
        value_name = "TIME",
        default_value = "10m"
    )]
    pub(crate) experimental_watch_progress_notify_interval: String,
    /// TLS certificate to present to clients
    #[arg(long, env = "ETCD_CERT_FILE")]
    pub(crate) cert_file: Option<String>,
    /// Private key for --cert-file
    #[arg(long, env = "ETCD_KEY_FILE")]
    pub(crate) key_file: Option<String>,
    /// Serve clients with a self-signed certificate, created at the first start and kept in the data directory
    #[arg(long, env = "ETCD_AUTO_TLS", default_value_t = false, num_args = 0..=1, require_equals = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    pub(crate) auto_tls: bool,
    /// Require client certificates, and use their common name as the user name
    #[arg(long, env = "ETCD_CLIENT_CERT_AUTH", default_value_t = false, num_args = 0..=1, require_equals = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    pub(crate) client_cert_auth: bool,
    /// Type of authentication token: `simple`, or `jwt,sign-method=RS256,priv-key=FILE,pub-key=FILE,ttl=5m`
    #[arg(long, env = "ETCD_AUTH_TOKEN", default_value = "simple")]
    pub(crate) auth_token: String,
    /// Lifetime of an authentication token in seconds
    #[arg(long, env = "ETCD_AUTH_TOKEN_TTL", default_value_t = 300)]
    pub(crate) auth_token_ttl: u64,
    /// bcrypt cost for password hashes
    #[arg(long, env = "ETCD_BCRYPT_COST", default_value_t = 10)]
    pub(crate) bcrypt_cost: u32,
    /// The CA that clients' certificates are checked against; all clients must then present one
    #[arg(long, env = "ETCD_TRUSTED_CA_FILE")]
    pub(crate) trusted_ca_file: Option<String>,
    /// Revocation list for client certificates, from the trusted CA (PEM or DER)
    #[arg(long, env = "ETCD_CLIENT_CRL_FILE")]
    pub(crate) client_crl_file: Option<String>,
    /// JSON rules that restrict key access by client certificate organisational unit
    #[arg(long, env = "ETCD_CLIENT_CERT_RULES_FILE", value_name = "FILE")]
    pub(crate) client_cert_rules_file: Option<String>,
    /// Allowed host names in client certificates, comma separated
    #[arg(long, env = "ETCD_CLIENT_CERT_ALLOWED_HOSTNAME", default_value = "")]
    pub(crate) client_cert_allowed_hostname: String,
    /// Allowed common names in client certificates (configuration file only)
    #[arg(long, default_value = "", hide = true)]
    pub(crate) client_cert_allowed_cn: String,
    /// TLS certificate to present to other members
    #[arg(long, env = "ETCD_PEER_CERT_FILE")]
    pub(crate) peer_cert_file: Option<String>,
    /// Private key for --peer-cert-file
    #[arg(long, env = "ETCD_PEER_KEY_FILE")]
    pub(crate) peer_key_file: Option<String>,
    /// Serve members with a self-signed certificate, created at the first start and kept in the data directory
    #[arg(long, env = "ETCD_PEER_AUTO_TLS", default_value_t = false, num_args = 0..=1, require_equals = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    pub(crate) peer_auto_tls: bool,
    /// Years that a self-signed certificate is valid
    #[arg(long, env = "ETCD_SELF_SIGNED_CERT_VALIDITY", default_value_t = 1, value_parser = clap::value_parser!(u16).range(0..=1000))]
    pub(crate) self_signed_cert_validity: u16,
    /// Members must present a certificate
    #[arg(long, env = "ETCD_PEER_CLIENT_CERT_AUTH", default_value_t = false, num_args = 0..=1, require_equals = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    pub(crate) peer_client_cert_auth: bool,
    /// The CA that members' certificates are checked against; all members must then present one
    #[arg(long, env = "ETCD_PEER_TRUSTED_CA_FILE")]
    pub(crate) peer_trusted_ca_file: Option<String>,
    /// Revocation list for peer certificates
    #[arg(long, env = "ETCD_PEER_CRL_FILE")]
    pub(crate) peer_crl_file: Option<String>,
    /// Allowed common names in peer certificates, comma separated
    #[arg(long, env = "ETCD_PEER_CERT_ALLOWED_CN", default_value = "")]
    pub(crate) peer_cert_allowed_cn: String,
    /// Allowed host names in peer certificates, comma separated
    #[arg(long, env = "ETCD_PEER_CERT_ALLOWED_HOSTNAME", default_value = "")]
    pub(crate) peer_cert_allowed_hostname: String,
    /// Client certificate for connecting to other members [default: --peer-cert-file]
    #[arg(long, env = "ETCD_PEER_CLIENT_CERT_FILE")]
    pub(crate) peer_client_cert_file: Option<String>,
    /// Private key for --peer-client-cert-file
    #[arg(long, env = "ETCD_PEER_CLIENT_KEY_FILE")]
    pub(crate) peer_client_key_file: Option<String>,
    /// TLS 1.2 cipher suites, as comma-separated Go names; empty offers all safe suites
    #[arg(long, env = "ETCD_CIPHER_SUITES", default_value = "")]
    pub(crate) cipher_suites: String,
    /// Lowest TLS version to accept: TLS1.2 or TLS1.3
    #[arg(long, env = "ETCD_TLS_MIN_VERSION", default_value = "TLS1.2")]
    pub(crate) tls_min_version: String,
    /// Highest TLS version to accept: TLS1.2 or TLS1.3
    #[arg(long, env = "ETCD_TLS_MAX_VERSION", default_value = "")]
    pub(crate) tls_max_version: String,
    /// Origins allowed to make cross-origin requests, comma separated; `*` allows any
    #[arg(long, env = "ETCD_CORS", default_value = "")]
    pub(crate) cors: String,
    /// Host names that plain HTTP requests may be addressed to, comma separated; `*`: any
    #[arg(long, env = "ETCD_HOST_WHITELIST", default_value = "*")]
    pub(crate) host_whitelist: String,
    /// Log level: debug, info, warn, error, panic or fatal
    #[arg(long, env = "ETCD_LOG_LEVEL", default_value = "info")]
    pub log_level: String,
    /// Log levels per package, using etcd's names: etcdserver=DEBUG,raft=ERROR
    #[arg(long, env = "ETCD_LOG_PACKAGE_LEVELS", value_name = "LEVELS", default_value = "")]
    pub log_package_levels: String,
    /// Logger to use: `zap` writes JSON, `capnslog` writes text
    #[arg(long, env = "ETCD_LOGGER")]
    pub logger: Option<String>,
    /// Log format [default: console, or json with --logger=zap]
    #[arg(long, env = "ETCD_LOG_FORMAT", value_parser = ["json", "console"])]
    pub log_format: Option<String>,
    /// The same as --log-level=debug
    #[arg(long, env = "ETCD_DEBUG", default_value_t = false, num_args = 0..=1, require_equals = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    pub debug: bool,
    /// Deprecation stage of the v2 API; every stage except `not-yet` disables the API.
    /// With `write-only`, kvd refuses to start while v2 keys exist
    #[arg(long, env = "ETCD_V2_DEPRECATION", default_value = "not-yet", value_parser = ["not-yet", "write-only", "write-only-skip-check", "write-only-drop-data", "gone"])]
    pub(crate) v2_deprecation: String,
    /// Where logs go: `stderr`, `stdout` or files, comma separated
    #[arg(long, env = "ETCD_LOG_OUTPUTS", default_value = "default")]
    pub log_outputs: String,
    /// Start a new file when a log file has reached its largest size
    #[arg(long, env = "ETCD_ENABLE_LOG_ROTATION", default_value_t = false, num_args = 0..=1, require_equals = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    pub enable_log_rotation: bool,
    /// Log rotation settings: maxsize (megabytes) and what to do with old files.
    /// The settings for old files are maxbackups, maxage (days), compress and localtime
    #[arg(
        long,
        env = "ETCD_LOG_ROTATION_CONFIG_JSON",
        value_name = "JSON",
        default_value = r#"{"maxsize": 100, "maxbackups": 0}"#
    )]
    pub log_rotation_config_json: String,
    /// Check that an election can be won before starting it.
    /// This prevents a member that rejoins the cluster from deposing the leader
    #[arg(long, env = "ETCD_PRE_VOTE", default_value_t = true, num_args = 0..=1, require_equals = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    pub(crate) pre_vote: bool,
    /// Enable or disable features in etcd 3.6 syntax: NAME=BOOL,...
    #[arg(long, env = "ETCD_FEATURE_GATES", default_value = "", hide = true)]
    feature_gates: String,
    #[command(flatten)]
    pub(crate) discovery_service: DiscoveryFlags,
    #[command(flatten)]
    pub(crate) proxy: ProxyFlags,
    #[command(flatten)]
    pub(crate) tuning: TuningFlags,
    #[command(flatten)]
    pub storage: StorageFlags,
    #[command(flatten)]
    pub(crate) tracing: TracingFlags,
    /// Warnings to log about settings that have no effect.
    #[arg(skip)]
    pub notes: Vec<String>,
}

fn is_switch(arg: &clap::Arg) -> bool {
    arg.get_num_args() == Some((0..=1).into())
}

impl Flags {
    /// Reads the flags from a command line and the environment. If either names a configuration file, the flags come
    /// from that file alone. `args[0]` is the program.
    pub fn read(args: Vec<OsString>) -> Result<Self, Misuse> {
        Self::read_in(args, &Environment::of_process())
    }

    fn read_in(args: Vec<OsString>, environment: &Environment) -> Result<Self, Misuse> {
        let given = Self::parse_args(args.clone(), &Environment::default())?.config_file;
        let file = given.filter(|path| !path.is_empty());
        let Some(path) = file.as_deref().or_else(|| environment.get("ETCD_CONFIG_FILE")) else {
            return Self::parse_args(args, environment);
        };
        let command = Self::command();
        let known = known(&command);
        let mut unknown = Vec::new();
        let mut args = vec![OsString::from("kvd")];
        for (key, value) in file::settings(path)? {
            if value.is_empty() && CHOICES.contains(&key.as_str()) {
                continue;
            }
            if known.contains(&key) {
                let takes_text =
                    command.get_arguments().any(|arg| arg.get_long() == Some(&key) && !is_switch(arg));
                let value = if takes_text { &value } else { file::truth(&value) };
                args.push(format!("--{key}={value}").into());
            } else {
                unknown.push(format!("unrecognized key {key} in {path}"));
            }
        }
        let mut flags = Self::parse_args(args, &Environment::default())?;
        flags.notes.append(&mut unknown);
        // As in etcd, `listen-client-urls` requires `advertise-client-urls` on the command line, but not in a config
        // file.
        flags.advertise_client_urls.get_or_insert_with(|| CLIENT.to_owned());
        Ok(flags)
    }

    fn parse_args(args: Vec<OsString>, environment: &Environment) -> Result<Self, Misuse> {
        let command = Self::command();
        let mut args = normalise(args, &command);
        let (from_environment, unknown) = environment.flags(&known(&command), &args)?;
        args.extend(normalise(from_environment.clone(), &command));
        let (args, mut ignored) = ignored::take(args, &from_environment)?;
        // Environment variables were converted to arguments above, so clap must not read them. They are declared only
        // for the help text.
        let command = command.mut_args(|arg| {
            let arg = arg.env(None::<&'static str>);
            if is_switch(&arg) { arg.value_parser(switch) } else { arg }
        });
        let in_words = |error: clap::Error| match error.kind() {
            clap::error::ErrorKind::DisplayHelp => Misuse::help(&mut Self::command()),
            _ => usage::of(error, &from_environment),
        };
        let matches = command.try_get_matches_from(args).map_err(in_words)?;
        let mut flags = Self::from_arg_matches(&matches).map_err(in_words)?;
        let stage = &flags.v2_deprecation;
        if flags.enable_v2
            && stage != "not-yet"
            && matches.value_source("enable_v2") == Some(ValueSource::CommandLine)
        {
            return Err(Misuse::refused(format!(
                "--enable-v2 and --v2-deprecation={stage} are mutually exclusive"
            )));
        }
        if !(4..=31).contains(&flags.bcrypt_cost) {
            ignored.push(format!("--bcrypt-cost={} is not between 4 and 31: 10 is used", flags.bcrypt_cost));
            flags.bcrypt_cost = 10;
        }
        let unknown = unknown.into_iter().map(|name| format!("unrecognized environment variable {name}"));
        flags.notes = ignored.into_iter().chain(unknown).collect();
        flags.apply_feature_gates();
        flags.fill_empty();
        Ok(flags)
    }

    /// Replaces empty values with defaults for the flags where etcd does so. Unit files pass empty values through
    /// `--flag=${VARIABLE}`.
    fn fill_empty(&mut self) {
        let values = [
            (self.listen_client_urls.as_mut(), CLIENT),
            (self.advertise_client_urls.as_mut(), CLIENT),
            (Some(&mut self.listen_peer_urls), PEER),
            (Some(&mut self.initial_advertise_peer_urls), PEER),
            (Some(&mut self.auto_compaction_mode), "periodic"),
            (Some(&mut self.auto_compaction_retention), "0"),
            (Some(&mut self.log_level), "info"),
            (Some(&mut self.log_outputs), "default"),
        ];
        for (value, default) in values {
            if let Some(value) = value.filter(|value| value.is_empty()) {
                default.clone_into(value);
            }
        }
    }

    fn apply_feature_gates(&mut self) {
        for gate in crate::config::items(&self.feature_gates) {
            let parsed = gate
                .split_once('=')
                .and_then(|(name, value)| Some((name.trim(), switch(value.trim()).ok()?)));
            match parsed {
                Some(("InitialCorruptCheck", on)) => self.tuning.initial_corrupt_check = on,
                Some(("CompactHashCheck", on)) => self.tuning.compact_hash_check_enabled = on,
                Some(("SetMemberLocalAddr", on)) => self.tuning.set_member_localaddr = on,
                Some((name, _)) => {
                    let reason = ignored::reason_for_gate(name).unwrap_or("the gate is not known");
                    self.notes.push(format!("--feature-gates={gate} has no effect here: {reason}"));
                }
                None => self.notes.push(format!("--feature-gates: `{gate}` is not NAME=true or NAME=false")),
            }
        }
    }
}

/// Returns the names of all flags that can be set in the environment or a file.
fn known(command: &clap::Command) -> BTreeSet<String> {
    let flags = command.get_arguments().filter_map(|arg| arg.get_long().map(str::to_owned));
    let exempt = ["version", "help", "config-file"];
    flags.chain(ignored::names().map(str::to_owned)).filter(|name| !exempt.contains(&name.as_str())).collect()
}

/// Parses a proxy's command line. As in Go, a boolean flag may have a value, and the last occurrence of a flag wins.
pub fn parse_subcommand<T: Parser>(args: &[OsString]) -> Result<T, clap::Error> {
    let command = T::command().args_override_self(true).mut_args(|arg| match arg.get_action() {
        clap::ArgAction::SetTrue => arg
            .action(clap::ArgAction::Set)
            .num_args(0..=1)
            .require_equals(true)
            .default_value("false")
            .default_missing_value("true")
            .value_parser(switch),
        _ => arg,
    });
    T::from_arg_matches(&command.try_get_matches_from(args)?)
}

/// Returns a command line that may be shown: passwords are replaced by asterisks.
pub fn without_secrets(args: impl Iterator<Item = OsString>) -> Vec<String> {
    let secret = ["--discovery-password=", "--discovery-user="];
    let hide = |arg: OsString| {
        let arg = arg.to_string_lossy();
        secret
            .iter()
            .find(|flag| arg.starts_with(**flag))
            .map_or(arg.to_string(), |flag| format!("{flag}***"))
    };
    normalise(args.collect(), &Flags::command()).into_iter().map(hide).collect()
}

#[cfg(test)]
mod tests;
