//! Validates a member's complete configuration, and reports errors with etcd's messages.

mod error;
mod restored;

use std::{collections::BTreeMap, path::PathBuf, sync::Arc, time::Duration};

use kv_api::check_url;
use kv_client::resolve::lookup;

pub use crate::tls::{ProtocolError, TlsFiles};
use crate::{
    cert_rules::{CertRules, CertRulesError},
    flags::{CLIENT, DiscoveryFlags, Flags, ProxyFlags, StorageFlags, TracingFlags, TuningFlags},
    jwt::Jwt,
    role,
    tls::{AllowedNames, Protocol, SelfSigned},
};
pub use error::ConfigError;

/// The trace sampling rate that samples every span. The rate is given in spans per million.
pub const MAX_SAMPLING_RATE: i64 = 1_000_000;

/// The policy for how much history automatic compaction retains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Retention {
    All,
    Period(Duration),
    Revisions(i64),
}

/// Which values of a request header are accepted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Allowed {
    Any,
    Only(Vec<String>),
}

impl Allowed {
    fn parse(list: &str) -> Self {
        let items = items(list);
        if items.is_empty() || items.iter().any(|item| item == "*") { Self::Any } else { Self::Only(items) }
    }

    pub fn has(&self, value: &str) -> bool {
        match self {
            Self::Any => true,
            Self::Only(values) => values.iter().any(|known| known.eq_ignore_ascii_case(value)),
        }
    }
}

/// The limits and keepalive settings of client connections.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Connections {
    /// The maximum number of concurrent calls on one connection.
    pub most_streams: u32,
    /// The idle time after which a client is pinged. `None` disables pings.
    pub ping_every: Option<Duration>,
    /// The time that a client has to answer a ping.
    pub ping_timeout: Duration,
    /// The minimum interval between a client's pings. A client that keeps pinging more often is disconnected.
    pub min_ping_interval: Option<Duration>,
}

impl Connections {
    /// Interprets the values as etcd's flags do: zero disables a limit, and pings need both an interval and a timeout.
    pub fn new(
        most_streams: u32,
        ping_every: Duration,
        ping_timeout: Duration,
        min_ping_interval: Option<Duration>,
    ) -> Self {
        Self {
            most_streams: if most_streams == 0 { u32::MAX } else { most_streams },
            ping_every: Some(ping_every).filter(|every| !every.is_zero() && !ping_timeout.is_zero()),
            ping_timeout,
            min_ping_interval: min_ping_interval.filter(|interval| !interval.is_zero()),
        }
    }
}

impl Default for Connections {
    fn default() -> Self {
        Self::new(0, Duration::ZERO, Duration::from_secs(20), None)
    }
}

/// A member's configuration.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Config {
    pub name: String,
    pub data_dir: PathBuf,
    pub wal_dir: Option<PathBuf>,
    pub listen_peer: Vec<String>,
    pub listen_client: Vec<String>,
    /// The listen URLs for plain HTTP and JSON. If any are set, `listen_client` serves only gRPC.
    pub listen_client_http: Vec<String>,
    pub listen_metrics: Vec<String>,
    pub advertise_peer: Vec<String>,
    pub advertise_client: Vec<String>,
    /// The peer URLs of the initial members, by name.
    pub initial_cluster: BTreeMap<String, Vec<String>>,
    pub existing: bool,
    pub token: String,
    /// The signer of JWT tokens. Without a signer, tokens are kept in the store.
    pub jwt: Option<Arc<Jwt>>,
    /// How long a user's token lives when it is not used.
    pub token_life: Duration,
    pub bcrypt_cost: u32,
    pub discovery: Option<String>,
    /// The domain whose SRV records list the initial members.
    pub discovery_srv: Option<String>,
    pub discovery_srv_name: String,
    /// A saved snapshot whose data the new cluster begins with.
    pub initial_snapshot: Option<PathBuf>,
    /// Whether to continue as a cluster of only this member.
    pub force_new_cluster: bool,
    pub heartbeat: Duration,
    pub election: Duration,
    /// The storage quota. A negative value disables it.
    pub quota_bytes: i64,
    pub retention: Retention,
    pub max_txn_ops: usize,
    pub max_request_bytes: usize,
    pub strict_reconfig: bool,
    pub enable_v2: bool,
    /// Whether the JSON gateway is served at /v3.
    pub gateway: bool,
    pub connections: Connections,
    /// How often quiet watches get the progress notifications they requested.
    pub progress_every: Duration,
    pub client_tls: TlsFiles,
    pub peer_tls: TlsFiles,
    /// The access restrictions that depend on a client's certificate.
    pub cert_rules: CertRules,
    /// Origins whose web pages may read answers; none by default.
    pub cors: Option<Allowed>,
    /// Host names that requests without TLS may be addressed to.
    pub hosts: Allowed,
    pub discovery_service: DiscoveryFlags,
    pub proxy: ProxyFlags,
    pub tuning: TuningFlags,
    pub storage: StorageFlags,
    pub tracing: TracingFlags,
    pub pre_vote: bool,
    /// The amount by which the revision is raised when the state is restored from a snapshot. `forced_bump` is the
    /// corresponding amount for `force_new_cluster`.
    pub snapshot_bump: i64,
    pub forced_bump: i64,
    /// The v3 prefix that holds the keys of /v2.
    pub v2_prefix: Option<String>,
    /// Whether the member must refuse to start while v2 keys exist.
    pub forbids_v2_keys: bool,
}

impl Config {
    pub fn new(flags: Flags) -> Result<Self, ConfigError> {
        if flags.heartbeat_interval == 0 {
            return Err(ConfigError::NoHeartbeat);
        }
        let rate = flags.tracing.distributed_tracing_sampling_rate;
        if flags.tracing.enable_distributed_tracing && !(0..=MAX_SAMPLING_RATE).contains(&rate) {
            return Err(ConfigError::SamplingRate(rate));
        }
        if (flags.auto_tls || flags.peer_auto_tls) && flags.self_signed_cert_validity == 0 {
            return Err(ConfigError::NoValidity);
        }
        if flags.election_timeout < flags.heartbeat_interval.saturating_mul(5) {
            let election = flags.election_timeout;
            let heartbeat = flags.heartbeat_interval;
            return Err(ConfigError::Timing { election, heartbeat });
        }
        if flags.election_timeout > 50_000 {
            return Err(ConfigError::ElectionTooLong(flags.election_timeout));
        }
        if let Some(logger) =
            flags.logger.filter(|logger| !["", "zap", "capnslog"].contains(&logger.as_str()))
        {
            return Err(ConfigError::Logger(logger));
        }
        const LEVELS: [&str; 8] = ["debug", "info", "warn", "warning", "error", "dpanic", "panic", "fatal"];
        if !LEVELS.contains(&flags.log_level.to_lowercase().as_str()) {
            return Err(ConfigError::LogLevel(flags.log_level));
        }
        let client = |urls: &Option<String>| urls.clone().unwrap_or_else(|| CLIENT.to_owned());
        let listen_client = urls("listen-client-urls", &client(&flags.listen_client_urls))?;
        if flags.listen_client_urls.is_some()
            && flags.advertise_client_urls.is_none()
            && flags.proxy.proxy == "off"
        {
            return Err(ConfigError::NotAdvertised);
        }
        let existing = match flags.initial_cluster_state.as_str() {
            "new" => false,
            "existing" => true,
            other => return Err(ConfigError::ClusterState(other.to_owned())),
        };
        let service = &flags.discovery_service;
        if service.discovery_endpoints.is_empty() != service.discovery_token.is_empty() {
            return Err(ConfigError::HalfDiscovery);
        }
        let ways = [
            &Some(service.discovery_endpoints.clone()),
            &flags.discovery,
            &flags.initial_cluster,
            &flags.discovery_srv,
        ];
        if ways.iter().filter(|way| way.as_ref().is_some_and(|it| !it.is_empty())).count() > 1 {
            return Err(ConfigError::DiscoveryAndStatic);
        }
        let advertise_peer = urls("initial-advertise-peer-urls", &flags.initial_advertise_peer_urls)?;
        let cluster_text = flags.initial_cluster.clone().unwrap_or_else(|| {
            format!("{}={}", flags.name, advertise_peer.join(&format!(",{}=", flags.name)))
        });
        let initial_cluster = parse_cluster(&cluster_text)?;
        let data_dir = data_dir(flags.data_dir.as_deref(), &flags.name);
        let listen_client = binding(listen_client)?;
        let listen_client_http = binding(urls("listen-client-http-urls", &flags.listen_client_http_urls)?)?;
        let listen_peer = binding(urls("listen-peer-urls", &flags.listen_peer_urls)?)?;
        let listen_metrics = urls("listen-metrics-urls", &flags.listen_metrics_urls)?;
        let protocol = Protocol::new(&flags.tls_min_version, &flags.tls_max_version, &flags.cipher_suites)?;
        let years = flags.self_signed_cert_validity;
        let self_signed = |side: &str, listen: &[String]| {
            let hosts = listen.iter().filter_map(|url| match url.split_once("://")?.0 {
                "https" => Some(host(url).to_owned()),
                "unixs" => Some("localhost".to_owned()),
                _ => None,
            });
            SelfSigned { dir: data_dir.join("fixtures").join(side), hosts: hosts.collect(), years }
        };
        let client_tls = tls(
            "client TLS",
            [flags.cert_file, flags.key_file, flags.trusted_ca_file, flags.client_crl_file],
            flags.client_cert_auth,
            [&flags.client_cert_allowed_cn, &flags.client_cert_allowed_hostname],
            &protocol,
        )?;
        let client_tls = match flags.auto_tls {
            true => client_tls.or_self_signed(self_signed("client", &listen_client)),
            false => client_tls,
        };
        let mut peer_tls = tls(
            "peer TLS",
            [flags.peer_cert_file, flags.peer_key_file, flags.peer_trusted_ca_file, flags.peer_crl_file],
            flags.peer_client_cert_auth,
            [&flags.peer_cert_allowed_cn, &flags.peer_cert_allowed_hostname],
            &protocol,
        )?;
        let [cert, key] = [flags.peer_client_cert_file, flags.peer_client_key_file].map(path);
        if cert.is_some() != key.is_some() {
            return Err(ConfigError::HalfTls("peer client TLS"));
        }
        peer_tls.client = cert.zip(key);
        let peer_tls = match flags.peer_auto_tls {
            true => peer_tls.or_self_signed(self_signed("peer", &listen_peer)),
            false => peer_tls,
        };
        if let Some(url) = listen_metrics.iter().find(|url| url.starts_with("https"))
            && client_tls.cert.is_none()
        {
            return Err(ConfigError::MetricsWithoutTls(url.clone()));
        }
        let cert_rules = match path(flags.client_cert_rules_file) {
            Some(_) if client_tls.ca.is_none() => return Err(CertRulesError::NoCa.into()),
            Some(file) => CertRules::load(&file)?,
            None => CertRules::default(),
        };
        let mut config = Self {
            data_dir,
            wal_dir: path(flags.wal_dir),
            listen_peer,
            listen_client,
            listen_client_http,
            listen_metrics,
            advertise_client: urls("advertise-client-urls", &client(&flags.advertise_client_urls))?,
            advertise_peer,
            initial_cluster,
            existing,
            token: flags.initial_cluster_token,
            jwt: Jwt::of_flag(&flags.auth_token).map_err(ConfigError::AuthToken)?.map(Arc::new),
            token_life: Duration::from_secs(match flags.auth_token_ttl {
                0 => 300,
                seconds => seconds.min(u32::MAX.into()),
            }),
            bcrypt_cost: flags.bcrypt_cost,
            discovery: flags.discovery.filter(|url| !url.is_empty()),
            discovery_srv: flags.discovery_srv.filter(|domain| !domain.is_empty()),
            discovery_srv_name: flags.discovery_srv_name,
            initial_snapshot: path(flags.initial_snapshot),
            force_new_cluster: flags.force_new_cluster,
            heartbeat: Duration::from_millis(flags.heartbeat_interval),
            election: Duration::from_millis(flags.election_timeout),
            quota_bytes: if flags.quota_backend_bytes == 0 { 16 << 30 } else { flags.quota_backend_bytes },
            retention: retention(&flags.auto_compaction_mode, &flags.auto_compaction_retention)?,
            max_txn_ops: flags.max_txn_ops,
            max_request_bytes: flags.max_request_bytes,
            strict_reconfig: flags.strict_reconfig_check,
            enable_v2: flags.enable_v2 && flags.v2_deprecation == "not-yet",
            v2_prefix: flags.experimental_enable_v2v3.filter(|prefix| !prefix.is_empty()),
            forbids_v2_keys: flags.v2_deprecation == "write-only",
            gateway: flags.enable_grpc_gateway,
            connections: Connections::new(
                flags.max_concurrent_streams,
                duration("grpc-keepalive-interval", &flags.grpc_keepalive_interval)?,
                duration("grpc-keepalive-timeout", &flags.grpc_keepalive_timeout)?,
                flags.grpc_keepalive_min_time,
            ),
            progress_every: progress_interval(&flags.experimental_watch_progress_notify_interval)?,
            client_tls,
            peer_tls,
            cert_rules,
            cors: Some(flags.cors).filter(|origins| !origins.is_empty()).map(|it| Allowed::parse(&it)),
            hosts: Allowed::parse(&flags.host_whitelist),
            name: flags.name,
            discovery_service: flags.discovery_service,
            proxy: flags.proxy,
            tuning: flags.tuning,
            storage: flags.storage,
            tracing: flags.tracing,
            pre_vote: flags.pre_vote,
            snapshot_bump: flags.bump_revision,
            forced_bump: flags.bump_revision,
        };
        let is_restored = config.take_restored()?;
        if !is_restored {
            config.derive_token_from_snapshot();
        }
        config.take_backup();
        listen_on_advertised_ipv6(&mut config.listen_peer, &config.advertise_peer);
        listen_on_advertised_ipv6(&mut config.listen_client, &config.advertise_client);
        if config.forced_bump > 0 && !config.force_new_cluster && config.initial_snapshot.is_none() {
            let reason = "it needs --force-new-cluster or --initial-snapshot".to_owned();
            return Err(ConfigError::Url {
                flag: "bump-revision",
                url: config.forced_bump.to_string(),
                reason,
            });
        }
        // An existing member stays in its cluster, whatever the initial-cluster flags now say.
        let by_flags = !is_restored
            && config.discovery.is_none()
            && config.discovery_srv.is_none()
            && config.discovery_service.discovery_token.is_empty();
        if by_flags && !role::is_proxy(&config) && !role::is_member(&config.data_dir) {
            check_self(&config.name, &config.initial_cluster, &config.advertise_peer)?;
        }
        Ok(config)
    }
}

fn data_dir(flag: Option<&str>, name: &str) -> PathBuf {
    match flag {
        // Earlier releases took an empty value for the working directory.
        Some("") if role::is_member(".".as_ref()) => ".".into(),
        None | Some("") => format!("{name}.etcd").into(),
        Some(dir) => dir.into(),
    }
}

fn path(text: Option<String>) -> Option<PathBuf> {
    text.filter(|text| !text.is_empty()).map(PathBuf::from)
}

/// Splits a comma-separated list.
pub fn items(list: &str) -> Vec<String> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty()).map(str::to_owned).collect()
}

/// Returns the host of a URL, without its port and brackets.
pub fn host(url: &str) -> &str {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    rest.rsplit_once(':').map_or(rest, |(host, _)| host).trim_matches(['[', ']'])
}

fn check_self(
    name: &str,
    cluster: &BTreeMap<String, Vec<String>>,
    ours: &[String],
) -> Result<(), ConfigError> {
    let named = cluster.get(name).ok_or_else(|| ConfigError::NoLocalName(name.to_owned()))?;
    // Names are resolved when the member starts.
    let may_be_ours = |url: &String| ours.iter().any(|own| own == url || may_be_aliases(own, url));
    if named.len() == ours.len() && named.iter().all(may_be_ours) {
        return Ok(());
    }
    Err(ConfigError::urls_differ(name, named, ours))
}

/// Returns whether two URLs may lead to the same address. This is the case if they have the same scheme and port, and
/// at least one of their hosts is a name rather than an IP address.
fn may_be_aliases(a: &str, b: &str) -> bool {
    let same_scheme = a.starts_with("http") && a.split(':').next() == b.split(':').next();
    let same_port = a.rsplit(':').next() == b.rsplit(':').next();
    same_scheme && same_port && [a, b].iter().any(|url| host(url).parse::<std::net::IpAddr>().is_err())
}

/// Returns whether two URLs lead to the same address, as a name and its IP address do.
pub async fn is_same_address(a: &str, b: &str) -> bool {
    if a == b || !may_be_aliases(a, b) {
        return a == b;
    }
    let (Ok(a), Ok(b)) = (lookup(host(a)).await, lookup(host(b)).await) else { return false };
    a.iter().any(|address| b.contains(address))
}

/// Changes `0.0.0.0` listen URLs to `[::]` if an IPv6 URL is advertised and no listen URL uses IPv6. For etcd,
/// `0.0.0.0` always includes IPv6. We include IPv6 only under this condition, so that upgrading a member does not
/// unexpectedly expose it on IPv6.
fn listen_on_advertised_ipv6(listen: &mut [String], advertised: &[String]) {
    let is_ipv6 = |url: &String| url.contains("://[");
    if advertised.iter().any(is_ipv6) && !listen.iter().any(is_ipv6) {
        for url in listen {
            *url = url.replace("://0.0.0.0:", "://[::]:");
        }
    }
}

pub fn parse_cluster(text: &str) -> Result<BTreeMap<String, Vec<String>>, ConfigError> {
    let mut cluster = BTreeMap::<String, Vec<String>>::new();
    for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
        let (name, url) = part.split_once('=').ok_or_else(|| ConfigError::InitialCluster(part.to_owned()))?;
        let urls = cluster.entry(name.to_owned()).or_default();
        urls.extend(self::urls("initial-cluster", url)?);
    }
    Ok(cluster)
}

fn urls(flag: &'static str, text: &str) -> Result<Vec<String>, ConfigError> {
    let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
    parts
        .map(|url| match check_url(url) {
            Ok(()) if url.starts_with("unix") => Ok(url.to_owned()),
            Ok(()) => Ok(url.trim_end_matches('/').to_owned()),
            Err(reason) => Err(ConfigError::Url { flag, url: url.to_owned(), reason }),
        })
        .collect()
}

/// Checks that listen URLs use IP addresses, because a name may later resolve to another address.
fn binding(mut urls: Vec<String>) -> Result<Vec<String>, ConfigError> {
    let mut seen = std::collections::BTreeSet::new();
    urls.retain(|url| seen.insert(url.clone()));
    for url in &urls {
        if !url.starts_with("http") {
            continue;
        }
        let host = host(url);
        if host != "localhost" && host.parse::<std::net::IpAddr>().is_err() {
            return Err(ConfigError::NoIp(url.clone()));
        }
    }
    Ok(urls)
}

fn retention(mode: &str, text: &str) -> Result<Retention, ConfigError> {
    let bad = || ConfigError::Retention(text.to_owned());
    match mode {
        "revision" => match text.parse::<i64>() {
            Ok(0) => Ok(Retention::All),
            Ok(revisions) if revisions > 0 => Ok(Retention::Revisions(revisions)),
            // `1h` is the default retention. If the user selected only the mode, keep a sensible number of revisions.
            _ if text == "1h" => Ok(Retention::Revisions(10_000)),
            _ => Err(bad()),
        },
        "periodic" => {
            let period = match text.parse::<u64>() {
                Ok(hours) => Duration::from_secs(hours.checked_mul(3600).ok_or_else(bad)?),
                Err(_) => go_duration::parse(text).map_err(|_| bad())?,
            };
            Ok(if period.is_zero() { Retention::All } else { Retention::Period(period) })
        }
        other => Err(ConfigError::CompactionMode(other.to_owned())),
    }
}

fn progress_interval(text: &str) -> Result<Duration, ConfigError> {
    Ok(match duration("experimental-watch-progress-notify-interval", text)? {
        Duration::ZERO => Duration::from_secs(600),
        interval => interval.max(Duration::from_millis(100)),
    })
}

fn duration(flag: &'static str, text: &str) -> Result<Duration, ConfigError> {
    go_duration::parse(text).map_err(|_| ConfigError::Duration { flag, value: text.to_owned() })
}

fn tls(
    what: &'static str,
    files: [Option<String>; 4],
    by_certificate: bool,
    [common_names, hosts]: [&String; 2],
    protocol: &Protocol,
) -> Result<TlsFiles, ConfigError> {
    let [cert, key, ca, crl] = files.map(path);
    if cert.is_some() != key.is_some() {
        return Err(ConfigError::HalfTls(what));
    }
    let allowed = match (items(common_names), items(hosts)) {
        (names, hosts) if names.is_empty() && hosts.is_empty() => AllowedNames::Any,
        (names, hosts) if hosts.is_empty() => AllowedNames::Common(names),
        (names, hosts) if names.is_empty() => AllowedNames::Hosts(hosts),
        _ => return Err(ConfigError::CnAndHostname(common_names.clone(), hosts.clone())),
    };
    Ok(TlsFiles {
        // As in etcd, configuring a CA makes client certificates mandatory.
        require_client_cert: by_certificate || ca.is_some(),
        by_certificate,
        allowed,
        protocol: protocol.clone(),
        cert,
        key,
        ca,
        crl,
        ..TlsFiles::default()
    })
}

#[cfg(test)]
mod tests;
