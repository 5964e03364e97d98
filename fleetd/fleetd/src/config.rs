//! fleet's configuration: a file of `key = value` lines, overridden by `FLEET_KEY` variables. As an extension to fleet,
//! flags override both.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The configuration file used without `--config`. It need not exist.
const DEFAULT_FILE: &str = "/etc/fleet/fleet.conf";

/// Run units across machines
#[derive(clap::Parser, Clone, Debug, Default)]
#[command(name = "fleetd", version = concat!("version ", env!("CARGO_PKG_VERSION")))]
pub(crate) struct Cli {
    /// Configuration file
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Set one key of the configuration; overrides file and environment
    #[arg(long = "set", value_name = "KEY=VALUE")]
    pub(crate) set: Vec<String>,
    /// Endpoints of the key-value store, separated by commas
    #[arg(long, value_name = "URLS")]
    pub(crate) etcd_servers: Option<String>,
    /// Directory of the sockets shared with the engine for swarm mode [default: /run/docker/swarm]
    #[arg(long, value_name = "DIR", env = "FLEET_SWARM_DIRECTORY")]
    pub(crate) swarm_directory: Option<PathBuf>,
    /// Refuse units submitted by workers, even if the cluster has no secrets
    #[arg(long, env = "FLEET_NO_WORKER_UNITS")]
    pub(crate) no_worker_units: bool,
    /// For the engine: run the standalone node whose state is in this directory
    #[arg(long, hide = true, requires_all = ["swarm_directory", "swarm_kvd"])]
    pub(crate) swarm_state: Option<PathBuf>,
    /// For the engine: the program that a standalone manager runs as its store
    #[arg(long, hide = true)]
    pub(crate) swarm_kvd: Option<PathBuf>,
    /// For kv.service: prepare a stored request to join, update the store's rules in this directory, and exit
    #[arg(long, hide = true)]
    pub(crate) upgrade_store_rules: Option<PathBuf>,
    /// For rmachine: apply new addresses and restart the services.
    /// List this machine's address first, then the managers' addresses
    #[arg(long, hide = true, value_delimiter = ',')]
    pub(crate) relocate: Vec<std::net::Ipv4Addr>,
    /// For rmachine: take part in a restore or recovery
    #[arg(long, hide = true)]
    pub(crate) store: Option<crate::restore::Action>,
    /// For rmachine: deliver, prepare or withdraw a request to join a cluster
    #[arg(long, hide = true)]
    pub(crate) join: Option<crate::joining::Action>,
}

/// The minimum TTL of a machine's lease. The lease is renewed four times per TTL, so a machine can stall for 3.75 s
/// without losing it. A shorter TTL would be unsafe during an outage of the store: the machine's lease could expire
/// before the scheduler's lease, and the scheduler would then move the machine's units.
const SHORTEST_TTL: Duration = Duration::from_secs(5);
/// The default timeout of a standalone swarm node's requests to the store.
const STANDALONE_REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The daemon's configuration.
#[derive(Clone, Debug, PartialEq)]
pub struct Config {
    /// The log level. Any value above 0 enables debug messages.
    pub verbosity: u8,
    /// Endpoints of the store.
    pub etcd_servers: Vec<String>,
    /// A discovery URL that names the endpoints, in place of `etcd_servers`.
    pub discovery: Option<String>,
    /// The TLS files for connecting to the store: CA, certificate and key.
    pub etcd_tls: [Option<PathBuf>; 3],
    /// Prefix of all keys.
    pub etcd_key_prefix: String,
    /// The timeout of one request to the store.
    pub etcd_request_timeout: Duration,
    /// How often the scheduler runs when nothing has changed.
    pub engine_reconcile_interval: Duration,
    /// The address that the machine publishes. It is detected if empty.
    pub public_ip: String,
    /// The machine's display name. The host name is used if it is empty.
    pub hostname: String,
    /// The machine's metadata.
    pub metadata: BTreeMap<String, String>,
    /// How long a silent machine still counts as alive.
    pub agent_ttl: Duration,
    /// The directory in which the machine records its units.
    pub units_directory: PathBuf,
    /// The number of items on one page of an API listing.
    pub token_limit: u16,
    /// This machine never schedules.
    pub disable_engine: bool,
    /// Where the API listens: paths of unix sockets and `IP:PORT`.
    pub listen: Vec<String>,
    /// The paths of the client CA, the certificate and the key. The API needs them to listen on `IP:PORT`.
    pub tls: [Option<PathBuf>; 3],
    /// The CA's key, on machines that admit other machines.
    pub authority_key: Option<PathBuf>,
    /// The lifetime of the certificates that this machine signs.
    pub member_life: Duration,
    /// Which manager runs the units: the host's own supervisor, or systemd.
    pub unit_manager: UnitManagerKind,
    /// Whether to use the current user's systemd instead of the system's.
    pub systemd_user: bool,
    /// The supervisor's control socket.
    pub units_socket: PathBuf,
    /// The machine's id; read from /etc/machine-id when empty.
    pub machine_id: String,
    /// Warnings about ignored settings, to be logged once logging is set up.
    pub warnings: Vec<String>,
}

/// The program that runs a machine's units.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnitManagerKind {
    /// The host's own supervisor if its socket exists, and otherwise systemd.
    Auto,
    /// The host's own supervisor.
    Hostos,
    /// systemd, over D-Bus.
    Systemd,
}

/// Why a configuration is refused.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file named by `--config` could not be read.
    #[error("could not read the configuration {}", path.display())]
    Read {
        /// The path of the file.
        path: PathBuf,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// A line is not an assignment.
    #[error("{origin}: `{text}` is not `key = value`")]
    Syntax {
        /// The file and line, or the flag, that has the error.
        origin: String,
        /// The invalid text.
        text: String,
    },
    /// A key is unknown, or its value is invalid.
    #[error("{origin}: {reason}")]
    Value {
        /// The file and line, variable or flag that has the error.
        origin: String,
        /// The problem and its remedy.
        reason: String,
    },
    /// The machine's id could not be read.
    #[error("the machine has no id: /etc/machine-id cannot be read; set machine_id")]
    NoMachineId(#[source] std::io::Error),
    /// A TCP address is configured without the TLS files.
    #[error("listening on {0} needs tls_ca_file, tls_cert_file and tls_key_file")]
    NoTls(String),
}

impl Default for Config {
    fn default() -> Self {
        Self {
            verbosity: 0,
            etcd_servers: vec!["http://127.0.0.1:2379".into(), "http://127.0.0.1:4001".into()],
            discovery: None,
            etcd_tls: [None, None, None],
            etcd_key_prefix: fleet_registry::DEFAULT_PREFIX.into(),
            etcd_request_timeout: Duration::from_secs(2),
            engine_reconcile_interval: Duration::from_secs(2),
            public_ip: String::new(),
            hostname: String::new(),
            metadata: BTreeMap::new(),
            // fleet waits 30 s; a lost machine's units are to run elsewhere within 10.
            agent_ttl: SHORTEST_TTL,
            units_directory: "/run/fleet/units/".into(),
            token_limit: 100,
            disable_engine: false,
            listen: vec!["/run/fleet.sock".into()],
            tls: [None, None, None],
            authority_key: None,
            member_life: Duration::from_secs(90 * 24 * 3600),
            unit_manager: UnitManagerKind::Auto,
            systemd_user: false,
            units_socket: "/run/units.sock".into(),
            machine_id: String::new(),
            warnings: Vec::new(),
        }
    }
}

impl Config {
    /// Reads the file, the environment and the flags. Later sources override earlier ones.
    ///
    /// # Errors
    /// A setting is invalid. The error names the first such setting and its origin.
    pub(crate) fn load(cli: &Cli, env: &dyn Fn(&str) -> Option<String>) -> Result<Self, ConfigError> {
        let mut config = Self::default();
        let path = cli.config.clone().unwrap_or_else(|| DEFAULT_FILE.into());
        match std::fs::read_to_string(&path) {
            Ok(text) => config.read_file(&path, &text)?,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound && cli.config.is_none() => {}
            Err(source) => return Err(ConfigError::Read { path, source }),
        }
        config.read_variables(&ALL_KEYS, env)?;
        for text in &cli.set {
            let origin = "--set".to_owned();
            let (key, value) = text
                .split_once('=')
                .ok_or_else(|| ConfigError::Syntax { origin: origin.clone(), text: text.clone() })?;
            config.assign(key, value).map_err(|reason| ConfigError::Value { origin, reason })?;
        }
        if let Some(servers) = &cli.etcd_servers {
            let origin = "--etcd-servers".to_owned();
            config.assign("etcd_servers", servers).map_err(|reason| ConfigError::Value { origin, reason })?;
        }
        config.complete()
    }

    /// Returns the defaults of a standalone swarm node. Such a node has no fleet.conf, and takes only its two timeouts
    /// from the environment.
    ///
    /// # Errors
    /// Fails if one of the two variables is not a duration.
    pub(crate) fn standalone(env: &dyn Fn(&str) -> Option<String>) -> Result<Self, ConfigError> {
        let mut config = Self { etcd_request_timeout: STANDALONE_REQUEST_TIMEOUT, ..Self::default() };
        config.read_variables(&["agent_ttl", "etcd_request_timeout"], env)?;
        Ok(config)
    }

    fn read_variables(
        &mut self,
        keys: &[&str],
        env: &dyn Fn(&str) -> Option<String>,
    ) -> Result<(), ConfigError> {
        for key in keys {
            let variable = format!("FLEET_{}", key.to_uppercase());
            if let Some(value) = env(&variable) {
                self.assign(key, &value).map_err(|reason| ConfigError::Value { origin: variable, reason })?;
            }
        }
        Ok(())
    }

    fn read_file(&mut self, path: &Path, text: &str) -> Result<(), ConfigError> {
        for (index, line) in text.lines().enumerate() {
            let line = line.trim();
            if line.is_empty() || line.starts_with(['#', ';', '[']) {
                continue;
            }
            let origin = format!("{}:{}", path.display(), index + 1);
            let (key, value) = line
                .split_once('=')
                .ok_or_else(|| ConfigError::Syntax { origin: origin.clone(), text: line.to_owned() })?;
            if let Err(reason) = self.assign(key.trim(), value) {
                // As in fleet, an unknown key is not an error, so that an old daemon can use the file of a newer
                // release.
                if ALL_KEYS.contains(&key.trim()) {
                    return Err(ConfigError::Value { origin, reason });
                }
                self.warnings.push(format!("{origin}: {reason}; the line is ignored"));
            }
        }
        Ok(())
    }

    fn assign(&mut self, key: &str, value: &str) -> Result<(), String> {
        let value = unquote(value);
        let path = |value: &str| (!value.is_empty()).then(|| PathBuf::from(value));
        match key {
            "verbosity" => self.verbosity = parse(key, value)?,
            "etcd_servers" => self.etcd_servers = list(value),
            "discovery" => self.discovery = (!value.is_empty()).then(|| value.to_owned()),
            "etcd_cafile" => self.etcd_tls[0] = path(value),
            "etcd_certfile" => self.etcd_tls[1] = path(value),
            "etcd_keyfile" => self.etcd_tls[2] = path(value),
            "etcd_key_prefix" => self.etcd_key_prefix = value.to_owned(),
            "etcd_request_timeout" => self.etcd_request_timeout = duration(key, value)?,
            "engine_reconcile_interval" => self.engine_reconcile_interval = duration(key, value)?,
            "public_ip" => self.public_ip = value.to_owned(),
            "hostname" => self.hostname = value.to_owned(),
            "metadata" => self.metadata = metadata(value)?,
            "agent_ttl" => self.agent_ttl = duration(key, value)?.max(SHORTEST_TTL),
            "units_directory" => self.units_directory = value.into(),
            "token_limit" => self.token_limit = parse::<u16>(key, value)?.max(1),
            "disable_engine" => self.disable_engine = parse(key, value)?,
            "listen" => self.listen = list(value),
            "tls_ca_file" => self.tls[0] = path(value),
            "tls_cert_file" => self.tls[1] = path(value),
            "tls_key_file" => self.tls[2] = path(value),
            "units_socket" => self.units_socket = value.into(),
            "machine_id" => self.machine_id = value.to_owned(),
            "etcd_username" | "etcd_password" if !value.is_empty() => {
                return Err(format!(
                    "{key}: passwords are not sent to the store; use etcd_certfile and etcd_keyfile"
                ));
            }
            "enable_grpc" if parse::<bool>(key, value)? => {
                return Err(format!("{key} is not supported; remove the line"));
            }
            "systemd_user" => {
                self.systemd_user = parse(key, value)?;
                if self.systemd_user {
                    self.unit_manager = UnitManagerKind::Systemd;
                }
            }
            "unit_manager" => {
                self.unit_manager = match value {
                    "auto" => UnitManagerKind::Auto,
                    "hostos" => UnitManagerKind::Hostos,
                    "systemd" => UnitManagerKind::Systemd,
                    _ => return Err(format!("unit_manager: `{value}` is not auto, hostos or systemd")),
                };
            }
            "authority_key_file" => self.authority_key = path(value),
            "member_life" => self.member_life = duration(key, value)?.max(Duration::from_secs(10)),
            // Fleet's keys that change nothing here: agents always talk to the store, by watches.
            "etcd_username"
            | "etcd_password"
            | "enable_grpc"
            | "disable_watches"
            | "verify_units"
            | "authorized_keys_file" => {}
            _ => return Err(format!("there is no key `{key}`")),
        }
        Ok(())
    }

    fn complete(mut self) -> Result<Self, ConfigError> {
        if self.machine_id.is_empty() {
            let id = std::fs::read_to_string("/etc/machine-id").map_err(ConfigError::NoMachineId)?;
            self.machine_id = id.trim().to_owned();
        }
        if self.machine_id.is_empty() || self.machine_id.contains('/') {
            let reason = format!("machine_id `{}` is empty or has a slash", self.machine_id);
            return Err(ConfigError::Value { origin: "configuration".into(), reason });
        }
        if self.hostname.is_empty() {
            self.hostname = own_hostname();
        }
        let incomplete = self.tls.iter().any(Option::is_none);
        if let Some(address) = self.listen.iter().find(|address| !address.starts_with('/') && incomplete) {
            return Err(ConfigError::NoTls(address.clone()));
        }
        Ok(self)
    }
}

/// Returns the kernel's host name, or an empty string if it is a generic default.
pub(crate) fn own_hostname() -> String {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let name = name.trim();
    if ["localhost", "localhost.localdomain", "(none)"].contains(&name) {
        String::new()
    } else {
        name.to_owned()
    }
}

/// All configuration keys. Each can also be set by an environment variable, such as `FLEET_PUBLIC_IP` for `public_ip`.
const ALL_KEYS: [&str; 32] = [
    "verbosity",
    "etcd_servers",
    "discovery",
    "etcd_cafile",
    "etcd_certfile",
    "etcd_keyfile",
    "etcd_key_prefix",
    "etcd_request_timeout",
    "etcd_username",
    "etcd_password",
    "engine_reconcile_interval",
    "public_ip",
    "hostname",
    "metadata",
    "agent_ttl",
    "units_directory",
    "systemd_user",
    "token_limit",
    "enable_grpc",
    "disable_engine",
    "disable_watches",
    "verify_units",
    "authorized_keys_file",
    "listen",
    "tls_ca_file",
    "tls_cert_file",
    "tls_key_file",
    "authority_key_file",
    "member_life",
    "unit_manager",
    "units_socket",
    "machine_id",
];

fn unquote(value: &str) -> &str {
    let value = value.trim();
    value.strip_prefix('"').and_then(|inner| inner.strip_suffix('"')).unwrap_or(value)
}

/// Parses a list written as `["a", "b"]`, like in fleet's sample, or as `a,b`.
fn list(value: &str) -> Vec<String> {
    let inner = value.trim_start_matches('[').trim_end_matches(']');
    inner.split(',').map(|item| unquote(item).to_owned()).filter(|item| !item.is_empty()).collect()
}

fn parse<T: std::str::FromStr>(key: &str, value: &str) -> Result<T, String> {
    value.parse().map_err(|_| format!("{key}: `{value}` is not a {}", std::any::type_name::<T>()))
}

/// Parses a duration in seconds (`1.5`), in days (`90d`), or in Go's syntax (`500ms`, `1m30s`).
fn duration(key: &str, value: &str) -> Result<Duration, String> {
    let parsed = match value.strip_suffix('d') {
        Some(days) => go_duration::parse(&format!("{days}h")).map(|hours| hours * 24),
        None if value.parse::<f64>().is_ok() => go_duration::parse(&format!("{value}s")),
        None => go_duration::parse(value),
    };
    parsed.map_err(|_| format!("{key}: `{value}` is not a valid duration; use for example 30s"))
}

fn metadata(value: &str) -> Result<BTreeMap<String, String>, String> {
    let mut metadata = BTreeMap::new();
    for item in value.split(',').map(str::trim).filter(|item| !item.is_empty()) {
        match item.split_once('=') {
            Some((key, value)) if !key.is_empty() && !value.is_empty() => {
                metadata.insert(key.trim().to_owned(), value.trim().to_owned());
            }
            _ => return Err(format!("metadata: `{item}` is not `key=value`")),
        }
    }
    Ok(metadata)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(text: &str, env: &[(&str, &str)], set: &[&str]) -> Result<Config, ConfigError> {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join("fleet.conf");
        std::fs::write(&path, text).expect("writes");
        let mut set: Vec<String> = set.iter().map(|it| (*it).to_owned()).collect();
        set.push("machine_id=m1".to_owned());
        let cli = Cli { config: Some(path), set, ..Cli::default() };
        let lookup =
            |key: &str| env.iter().find(|(name, _)| *name == key).map(|(_, value)| (*value).to_owned());
        Config::load(&cli, &lookup)
    }

    #[test]
    fn a_flag_goes_before_a_variable_before_the_file() {
        let file = "# hello\nagent_ttl = \"40s\"\npublic_ip=\"10.0.0.1\"\nmetadata=\"region=eu,disk=ssd\"\n\
                    etcd_servers=[\"http://a:2379\", \"http://b:2379\"]\n";
        let config = load(file, &[("FLEET_PUBLIC_IP", "10.0.0.2")], &["agent_ttl=500ms"]).expect("loads");
        assert_eq!(config.public_ip, "10.0.0.2");
        assert_eq!(config.agent_ttl, SHORTEST_TTL, "too short a ttl is raised");
        assert_eq!(config.etcd_servers, ["http://a:2379", "http://b:2379"]);
        assert_eq!(config.metadata.get("disk").map(String::as_str), Some("ssd"));
    }

    #[test]
    fn an_unknown_key_of_the_file_is_warned_of_and_one_of_a_flag_refused() {
        let config = load("publicip=x\npublic_ip=10.0.0.1\n", &[], &[]).expect("loads");
        assert_eq!(config.public_ip, "10.0.0.1");
        let [warning] = config.warnings.as_slice() else { panic!("{:?}", config.warnings) };
        assert!(
            warning.ends_with("fleet.conf:1: there is no key `publicip`; the line is ignored"),
            "{warning}"
        );
        let error = load("", &[], &["publicip=x"]).expect_err("a flag is meant").to_string();
        assert_eq!(error, "--set: there is no key `publicip`");
    }

    #[test]
    fn what_is_not_understood_is_reported_with_its_line() {
        for (file, end) in [
            ("\nnonsense\n", "fleet.conf:2: `nonsense` is not `key = value`"),
            (
                "agent_ttl=soon\n",
                "fleet.conf:1: agent_ttl: `soon` is not a valid duration; use for example 30s",
            ),
            ("metadata=eu\n", "fleet.conf:1: metadata: `eu` is not `key=value`"),
            ("unit_manager=runit\n", "fleet.conf:1: unit_manager: `runit` is not auto, hostos or systemd"),
            ("enable_grpc=true\n", "fleet.conf:1: enable_grpc is not supported; remove the line"),
        ] {
            let error = load(file, &[], &[]).expect_err(file).to_string();
            assert!(error.ends_with(end), "{error}");
        }
        let error = load("", &[], &["listen=0.0.0.0:49153"]).expect_err("no TLS").to_string();
        assert!(error.contains("needs tls_ca_file"), "{error}");
    }
}
