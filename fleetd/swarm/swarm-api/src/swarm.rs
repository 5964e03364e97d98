//! The swarm itself and its settings.

use serde::{Deserialize, Serialize};

use crate::{Driver, Labels, Nanos, Timestamp, Version, is_zero};

/// The response of `GET /swarm`. Without its tokens, it is also `Swarm.Cluster` in `GET /info`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Swarm {
    #[serde(rename = "ID")]
    pub id: String,
    pub version: Version,
    pub created_at: Timestamp,
    pub updated_at: Timestamp,
    pub spec: SwarmSpec,
    #[serde(rename = "TLSInfo")]
    pub tls_info: TlsInfo,
    pub root_rotation_in_progress: bool,
    pub default_addr_pool: Option<Vec<String>>,
    pub subnet_size: u32,
    pub data_path_port: u32,
    #[serde(skip_serializing_if = "is_zero")]
    pub join_tokens: Option<JoinTokens>,
}

/// What a machine presents to join.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct JoinTokens {
    pub worker: String,
    pub manager: String,
}

/// The user's settings for a swarm.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SwarmSpec {
    #[serde(skip_serializing_if = "is_zero")]
    pub name: String,
    pub labels: Labels,
    pub orchestration: Orchestration,
    pub raft: RaftConfig,
    pub dispatcher: Dispatcher,
    #[serde(rename = "CAConfig")]
    pub ca_config: CaConfig,
    pub task_defaults: TaskDefaults,
    pub encryption_config: EncryptionConfig,
}

/// Settings of the leader.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Orchestration {
    /// The number of tasks to keep per slot. A negative value keeps all tasks.
    #[serde(skip_serializing_if = "is_zero")]
    pub task_history_retention_limit: Option<i64>,
}

/// Docker's Raft settings. They are only stored and shown, since the store has its own settings.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RaftConfig {
    #[serde(skip_serializing_if = "is_zero")]
    pub snapshot_interval: u64,
    #[serde(skip_serializing_if = "is_zero")]
    pub keep_old_snapshots: Option<u64>,
    #[serde(skip_serializing_if = "is_zero")]
    pub log_entries_for_slow_followers: u64,
    pub election_tick: i64,
    pub heartbeat_tick: i64,
}

/// How often nodes report.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Dispatcher {
    #[serde(skip_serializing_if = "is_zero")]
    pub heartbeat_period: Nanos,
}

/// Settings of the certificate authority.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct CaConfig {
    #[serde(skip_serializing_if = "is_zero")]
    pub node_cert_expiry: Nanos,
    #[serde(rename = "ExternalCAs", skip_serializing_if = "is_zero")]
    pub external_cas: Vec<ExternalCa>,
    #[serde(rename = "SigningCACert", skip_serializing_if = "is_zero")]
    pub signing_ca_cert: String,
    #[serde(rename = "SigningCAKey", skip_serializing_if = "is_zero")]
    pub signing_ca_key: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub force_rotate: u64,
}

/// A signing service outside the cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ExternalCa {
    pub protocol: String,
    #[serde(rename = "URL")]
    pub url: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub options: Labels,
    #[serde(rename = "CACert")]
    pub ca_cert: String,
}

/// The defaults for task settings that a service leaves unset.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TaskDefaults {
    #[serde(skip_serializing_if = "is_zero")]
    pub log_driver: Option<Driver>,
}

/// Whether a restarted manager needs the unlock key.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct EncryptionConfig {
    pub auto_lock_managers: bool,
}

/// The CA that a node or the swarm trusts.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TlsInfo {
    /// The trusted CA certificate, in PEM.
    #[serde(skip_serializing_if = "is_zero")]
    pub trust_root: String,
    /// The issuer's subject, as DER in base64.
    #[serde(skip_serializing_if = "is_zero")]
    pub cert_issuer_subject: String,
    /// The issuer's public key, as DER in base64.
    #[serde(skip_serializing_if = "is_zero")]
    pub cert_issuer_public_key: String,
}
