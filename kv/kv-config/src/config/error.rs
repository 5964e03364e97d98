//! Configuration errors. The messages match etcd's wherever etcd has the same check.

use std::path::PathBuf;

use crate::{CertRulesError, JwtError, ProtocolError};

/// Why a configuration is invalid.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("invalid value {url:?} for flag -{flag}: {reason}")]
    Url { flag: &'static str, url: String, reason: String },
    #[error("expected IP in URL for binding ({0})")]
    NoIp(String),
    #[error("--advertise-client-urls is required when --listen-client-urls is set explicitly")]
    NotAdvertised,
    #[error("--election-timeout[{0}ms] is too long, and should be set less than 50000ms")]
    ElectionTooLong(u64),
    #[error("unknown logger option {0:?}")]
    Logger(String),
    #[error("unknown log level {0:?} (want debug, info, warn, error, panic or fatal)")]
    LogLevel(String),
    #[error(
        "--election-timeout[{election}ms] should be at least as 5 times as --heartbeat-interval[{heartbeat}ms]"
    )]
    Timing { election: u64, heartbeat: u64 },
    #[error("couldn't find local name \"{0}\" in the initial cluster configuration")]
    NoLocalName(String),
    #[error(
        "--initial-cluster has {listed} but missing from --initial-advertise-peer-urls={ours} \
         (resolved urls: {ours:?} != {named:?})"
    )]
    UrlsDiffer { listed: String, ours: String, named: String },
    #[error("error setting up initial cluster: `{0}` is not NAME=URL")]
    InitialCluster(String),
    #[error("invalid value {0:?} for flag -initial-cluster-state: invalid value")]
    ClusterState(String),
    #[error(
        "--auto-compaction-retention: `{0}` is not a number of hours or revisions, nor a duration such as 30m"
    )]
    Retention(String),
    #[error("invalid value {value:?} for flag -{flag}: parse error")]
    Duration { flag: &'static str, value: String },
    #[error("unknown auto-compaction-mode {0:?}")]
    CompactionMode(String),
    #[error("{0} needs both a certificate and a key")]
    HalfTls(&'static str),
    #[error("client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url {0:?}")]
    MetricsWithoutTls(String),
    #[error("AllowedCN and AllowedHostname are mutually exclusive (cn={0:?}, hostname={1:?})")]
    CnAndHostname(String, String),
    #[error(transparent)]
    Protocol(#[from] ProtocolError),
    #[error(transparent)]
    CertRules(#[from] CertRulesError),
    #[error("--auth-token: {0}")]
    AuthToken(JwtError),
    #[error("--log-rotation-config-json: {0}")]
    Rotation(String),
    #[error("`{}` is damaged ({reason}): repeat `kvctl snapshot restore` into a new directory", .path.display())]
    Restored { path: PathBuf, reason: String },
    #[error(
        "multiple discovery or bootstrap flags are set. \
         Choose one of \"initial-cluster\", \"discovery\" or \"discovery-srv\""
    )]
    DiscoveryAndStatic,
    #[error("both --discovery-token and --discovery-endpoints must be set")]
    HalfDiscovery,
    #[error("--heartbeat-interval must be >0 (set to 0ms)")]
    NoHeartbeat,
    #[error("--distributed-tracing-sampling-rate counts calls per million: {0} is not between 0 and 1000000")]
    SamplingRate(i64),
    #[error("--self-signed-cert-validity must be at least one year")]
    NoValidity,
}

impl ConfigError {
    /// Returns the exit code that etcd uses for this error. An invalid flag gives 2.
    pub fn code(&self) -> u8 {
        if matches!(self, Self::Url { .. } | Self::ClusterState(_) | Self::Duration { .. }) { 2 } else { 1 }
    }

    /// Returns whether the error is a conflict between flags, which etcd detects after parsing them.
    pub fn is_about_flags(&self) -> bool {
        matches!(
            self,
            Self::Timing { .. }
                | Self::NoHeartbeat
                | Self::NoIp(_)
                | Self::NotAdvertised
                | Self::ElectionTooLong(_)
                | Self::Logger(_)
                | Self::CompactionMode(_)
                | Self::DiscoveryAndStatic
                | Self::HalfDiscovery
        )
    }
}

impl ConfigError {
    /// Creates the error for a member that advertises the URLs `ours`, while `--initial-cluster` lists the URLs `named`
    /// for that member.
    pub fn urls_differ(name: &str, named: &[String], ours: &[String]) -> Self {
        let listed = named.iter().map(|url| format!("{name}={url}")).collect::<Vec<_>>().join(",");
        Self::UrlsDiffer { listed, ours: ours.join(","), named: named.join(",") }
    }
}
