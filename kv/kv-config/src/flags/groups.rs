//! The groups of flags for discovery, proxy mode, tuning, storage and tracing. Each group is passed unchanged to the
//! module that uses it.

use std::time::Duration;

/// The flags for connecting to the discovery service.
#[derive(Debug, Clone, clap::Args)]
#[command(next_help_heading = "Discovery service")]
#[non_exhaustive]
pub struct DiscoveryFlags {
    /// Find the initial members in the v3 store at these endpoints
    #[arg(long, env = "ETCD_DISCOVERY_ENDPOINTS", default_value = "")]
    pub discovery_endpoints: String,
    /// Name of the new cluster in the store at --discovery-endpoints
    #[arg(long, env = "ETCD_DISCOVERY_TOKEN", default_value = "")]
    pub discovery_token: String,
    /// Connection timeout for the discovery service
    #[arg(long, env = "ETCD_DISCOVERY_DIAL_TIMEOUT", default_value = "2s", value_name = "TIME", value_parser = go_duration::parse)]
    pub discovery_dial_timeout: Duration,
    /// Request timeout for the discovery service
    #[arg(long, env = "ETCD_DISCOVERY_REQUEST_TIMEOUT", default_value = "5s", value_name = "TIME", value_parser = go_duration::parse)]
    pub discovery_request_timeout: Duration,
    /// Connect without TLS unless an endpoint or another flag requires TLS
    #[arg(long, env = "ETCD_DISCOVERY_INSECURE_TRANSPORT", default_value_t = true, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    pub discovery_insecure_transport: bool,
    /// Accept any certificate of the discovery service
    #[arg(long, env = "ETCD_DISCOVERY_INSECURE_SKIP_TLS_VERIFY", default_value_t = false, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    pub discovery_insecure_skip_tls_verify: bool,
    /// Client certificate for the discovery service
    #[arg(long, env = "ETCD_DISCOVERY_CERT", value_name = "FILE")]
    pub discovery_cert: Option<String>,
    /// Private key for --discovery-cert
    #[arg(long, env = "ETCD_DISCOVERY_KEY", value_name = "FILE")]
    pub discovery_key: Option<String>,
    /// CA of the discovery service's certificate
    #[arg(long, env = "ETCD_DISCOVERY_CACERT", value_name = "FILE")]
    pub discovery_cacert: Option<String>,
    /// Login for the discovery service: USER or USER:PASSWORD
    #[arg(long, env = "ETCD_DISCOVERY_USER", default_value = "", hide_env_values = true)]
    pub discovery_user: String,
    /// Password for --discovery-user
    #[arg(long, env = "ETCD_DISCOVERY_PASSWORD", default_value = "", hide_env_values = true)]
    pub discovery_password: String,
    /// HTTP proxy for requests to the --discovery URL
    #[arg(long, env = "ETCD_DISCOVERY_PROXY", default_value = "")]
    pub discovery_proxy: String,
    /// What to do if the cluster at the --discovery URL is full
    #[arg(long, env = "ETCD_DISCOVERY_FALLBACK", default_value = "proxy", value_parser = ["exit", "proxy"])]
    pub discovery_fallback: String,
}

/// The flags for running as a proxy for the v2 API.
#[derive(Debug, Clone, clap::Args)]
#[command(next_help_heading = "Proxy for the v2 API")]
#[non_exhaustive]
pub struct ProxyFlags {
    /// Forward HTTP requests to the cluster instead of being a member
    #[arg(long, env = "ETCD_PROXY", default_value = "off", value_parser = ["off", "on", "readonly"])]
    pub proxy: String,
    /// How long to prefer other members after a member fails
    #[arg(long, env = "ETCD_PROXY_FAILURE_WAIT", default_value = "5000", value_name = "MS")]
    pub proxy_failure_wait: u64,
    /// How often the list of members is refreshed
    #[arg(long, env = "ETCD_PROXY_REFRESH_INTERVAL", default_value = "30000", value_name = "MS")]
    pub proxy_refresh_interval: u64,
    /// Timeout for connecting to a member; 0: none
    #[arg(long, env = "ETCD_PROXY_DIAL_TIMEOUT", default_value = "1000", value_name = "MS")]
    pub proxy_dial_timeout: u64,
    /// Timeout for a stalled write of a request to a member; 0: none
    #[arg(long, env = "ETCD_PROXY_WRITE_TIMEOUT", default_value = "5000", value_name = "MS")]
    pub proxy_write_timeout: u64,
    /// Timeout for a member's response to begin; 0: none
    #[arg(long, env = "ETCD_PROXY_READ_TIMEOUT", default_value = "0", value_name = "MS")]
    pub proxy_read_timeout: u64,
}

/// The flags for limits and checks whose defaults suit most clusters.
#[derive(Debug, Clone, clap::Args)]
#[command(next_help_heading = "Limits and checks")]
pub struct TuningFlags {
    /// Maximum number of learners in the cluster
    #[arg(long, env = "ETCD_MAX_LEARNERS", default_value = "1")]
    pub max_learners: usize,
    /// Require a valid token for leases and compaction when authentication is on.
    /// Set to false for the behaviour of etcd before 3.5.28
    #[arg(long, env = "ETCD_STRICT_AUTH", default_value_t = true, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    pub strict_auth: bool,
    /// Set SO_REUSEPORT on the ports for clients and members
    #[arg(long, env = "ETCD_SOCKET_REUSE_PORT", default_value_t = false, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    pub socket_reuse_port: bool,
    /// Refuse to start if this member's data differs from the others'
    #[arg(long, env = "ETCD_INITIAL_CORRUPT_CHECK", default_value_t = false, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    pub initial_corrupt_check: bool,
    /// How often the leader compares the members' data; 0s: never
    #[arg(long, env = "ETCD_CORRUPT_CHECK_TIME", default_value = "0s", value_name = "TIME", value_parser = go_duration::parse)]
    pub corrupt_check_time: Duration,
    /// Compare the members' data after each compaction
    #[arg(long, env = "ETCD_COMPACT_HASH_CHECK_ENABLED", default_value_t = false, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    pub compact_hash_check_enabled: bool,
    /// How often the leader looks for a new compaction
    #[arg(long, env = "ETCD_COMPACT_HASH_CHECK_TIME", default_value = "1m", value_name = "TIME", value_parser = go_duration::parse)]
    pub compact_hash_check_time: Duration,
    /// Log a warning when a write takes longer than this
    #[arg(long, env = "ETCD_WARNING_UNARY_REQUEST_DURATION", default_value = "300ms", value_name = "TIME", value_parser = go_duration::parse)]
    pub warning_unary_request_duration: Duration,
    /// Level of detail of metrics; `extensive` adds histograms of gRPC call durations
    #[arg(long, env = "ETCD_METRICS", default_value = "basic")]
    pub metrics: String,
    /// Report readiness to the service manager after this long, even without a leader
    #[arg(long, env = "ETCD_EXPERIMENTAL_WAIT_CLUSTER_READY_TIMEOUT", value_name = "TIME", value_parser = go_duration::parse)]
    pub experimental_wait_cluster_ready_timeout: Option<Duration>,
    /// Accept a member whose certificate lacks its address [default: accept and warn]
    #[arg(long, env = "ETCD_PEER_SKIP_CLIENT_SAN_VERIFICATION", value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    pub(crate) peer_skip_client_san_verification: Option<bool>,
    /// Connect to members from the first advertised peer address that is not a loopback address
    #[arg(long, env = "ETCD_SET_MEMBER_LOCALADDR", default_value_t = false, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    pub set_member_localaddr: bool,
    /// Close a member's connection that stalls in a message for this long; at least 5s
    #[arg(long, env = "ETCD_RAFT_READ_TIMEOUT", value_name = "TIME", value_parser = go_duration::parse)]
    raft_read_timeout: Option<Duration>,
    /// Close a connection to a member that accepts no data for this long; at least 5s
    #[arg(long, env = "ETCD_RAFT_WRITE_TIMEOUT", value_name = "TIME", value_parser = go_duration::parse)]
    raft_write_timeout: Option<Duration>,
    /// Serve profiles of CPU time, memory and threads at /debug/pprof/
    #[arg(long, env = "ETCD_ENABLE_PPROF", default_value_t = false, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    pub enable_pprof: bool,
}

/// The minimum read or write timeout between members. Shorter values are raised to it, as in etcd.
const MIN_RAFT_TIMEOUT: Duration = Duration::from_secs(5);

impl TuningFlags {
    pub fn raft_read_timeout(&self) -> Option<Duration> {
        self.raft_read_timeout.map(|timeout| timeout.max(MIN_RAFT_TIMEOUT))
    }

    pub fn raft_write_timeout(&self) -> Option<Duration> {
        self.raft_write_timeout.map(|timeout| timeout.max(MIN_RAFT_TIMEOUT))
    }
}

/// The flags that control how the log and the state are stored. For most of them, zero selects the default, as in etcd.
#[derive(Debug, Clone, clap::Args)]
#[command(next_help_heading = "Storage")]
#[non_exhaustive]
pub struct StorageFlags {
    /// Longest time before changes are written to the state file
    #[arg(long, env = "ETCD_BACKEND_BATCH_INTERVAL", value_name = "TIME", value_parser = go_duration::parse)]
    pub backend_batch_interval: Option<Duration>,
    /// Number of changes that triggers a write to the state file
    #[arg(long, env = "ETCD_BACKEND_BATCH_LIMIT", value_name = "N", allow_negative_numbers = true)]
    pub backend_batch_limit: Option<i64>,
    /// Maximum number of revisions to delete in one compaction batch
    #[arg(long, env = "ETCD_COMPACTION_BATCH_LIMIT", value_name = "N", allow_negative_numbers = true)]
    pub compaction_batch_limit: Option<i64>,
    /// Time to pause between compaction batches
    #[arg(long, env = "ETCD_COMPACTION_SLEEP_INTERVAL", value_name = "TIME", value_parser = go_duration::parse)]
    pub compaction_sleep_interval: Option<Duration>,
    /// Number of entries after which the write-ahead log is truncated
    #[arg(long, env = "ETCD_SNAPSHOT_COUNT", value_name = "N")]
    pub snapshot_count: Option<u64>,
    /// Entries that stay in the log for slow followers; at least 100
    #[arg(long, env = "ETCD_SNAPSHOT_CATCHUP_ENTRIES", value_name = "N")]
    pub snapshot_catchup_entries: Option<u64>,
    /// Maximum number of write-ahead log files to retain; 0 keeps all.
    /// Obsolete files are kept as long as the total number of files is within this limit. By default they are deleted
    #[arg(long, env = "ETCD_MAX_WALS", value_name = "N")]
    pub max_wals: Option<usize>,
    /// Log a warning when applying entries takes longer than this
    #[arg(long, env = "ETCD_WARNING_APPLY_DURATION", value_name = "TIME", value_parser = go_duration::parse)]
    pub warning_apply_duration: Option<Duration>,
    /// Rewrite the state file at startup if this many megabytes of it are unused
    #[arg(long, env = "ETCD_BOOTSTRAP_DEFRAG_THRESHOLD_MEGABYTES", value_name = "N")]
    pub bootstrap_defrag_threshold_megabytes: Option<u64>,
    /// Keep the state file locked in memory
    #[arg(long, env = "ETCD_MEMORY_MLOCK", default_value_t = false, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    pub memory_mlock: bool,
    /// Do not sync the log: a power cut loses acknowledged writes
    #[arg(long, env = "ETCD_UNSAFE_NO_FSYNC", default_value_t = false, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    pub unsafe_no_fsync: bool,
}

/// The flags for sending traces of gRPC calls to an OpenTelemetry collector.
#[derive(Debug, Clone, clap::Args)]
#[command(next_help_heading = "Distributed tracing")]
#[non_exhaustive]
pub struct TracingFlags {
    /// Send a span for each sampled gRPC call to a collector
    #[arg(long, env = "ETCD_ENABLE_DISTRIBUTED_TRACING", default_value_t = false, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    pub enable_distributed_tracing: bool,
    /// Address of the collector's OTLP gRPC endpoint
    #[arg(
        long,
        env = "ETCD_DISTRIBUTED_TRACING_ADDRESS",
        default_value = "localhost:4317",
        value_name = "HOST:PORT"
    )]
    pub distributed_tracing_address: String,
    /// Name of the service, the same on all members
    #[arg(long, env = "ETCD_DISTRIBUTED_TRACING_SERVICE_NAME", default_value = "etcd", value_name = "NAME")]
    pub distributed_tracing_service_name: String,
    /// Instance id that identifies this member
    #[arg(long, env = "ETCD_DISTRIBUTED_TRACING_INSTANCE_ID", default_value = "", value_name = "ID")]
    pub distributed_tracing_instance_id: String,
    /// Calls to sample per million, when the caller has made no sampling decision
    #[arg(long, env = "ETCD_DISTRIBUTED_TRACING_SAMPLING_RATE", default_value = "0", value_name = "N")]
    pub distributed_tracing_sampling_rate: i64,
}
