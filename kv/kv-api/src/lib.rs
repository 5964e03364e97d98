//! The etcd v3 protocol: messages, services, the error table and helpers for keys.
//!
//! The `.proto` files in `proto/` use etcd's field numbers and names. `internal` defines our own messages for the
//! replicated log and for peers. The store's logic is in `kv-core`.

mod codec;
mod errors;
mod keys;
pub mod restored;
mod urls;

pub use errors::{ErrorKind, UnknownError};
pub use keys::{KeyRange, prefix_end};
pub use urls::check_url;

/// The etcd version that the server reports. Clients use it to decide which features to enable.
pub const ETCD_VERSION: &str = "3.5.29";
/// The cluster version that goes with [`ETCD_VERSION`].
pub const ETCD_CLUSTER_VERSION: &str = "3.5.0";

/// The compiled descriptors of everything under `proto/`, a serialised `FileDescriptorSet`.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

/// `mvccpb`: key-value pairs and events.
#[allow(clippy::all, clippy::allow_attributes_without_reason, unreachable_pub, reason = "generated")]
pub mod mvccpb {
    tonic::include_proto!("mvccpb");
}
/// `authpb`: users and permissions.
#[allow(clippy::all, clippy::allow_attributes_without_reason, unreachable_pub, reason = "generated")]
pub mod authpb {
    tonic::include_proto!("authpb");
}
/// `etcdserverpb`: KV, Watch, Lease, Cluster, Maintenance.
#[allow(clippy::all, clippy::allow_attributes_without_reason, unreachable_pub, reason = "generated")]
pub mod etcdserverpb {
    tonic::include_proto!("etcdserverpb");
}
/// `v3lockpb`: the lock service.
#[allow(clippy::all, clippy::allow_attributes_without_reason, unreachable_pub, reason = "generated")]
pub mod v3lockpb {
    tonic::include_proto!("v3lockpb");
}
/// `v3electionpb`: the election service.
#[allow(clippy::all, clippy::allow_attributes_without_reason, unreachable_pub, reason = "generated")]
pub mod v3electionpb {
    tonic::include_proto!("v3electionpb");
}
/// `grpc.health.v1`: the health checking service.
#[allow(clippy::all, clippy::allow_attributes_without_reason, unreachable_pub, reason = "generated")]
pub mod health {
    tonic::include_proto!("grpc.health.v1");
}
/// Our own messages: log entries and calls between members.
#[allow(clippy::all, clippy::allow_attributes_without_reason, unreachable_pub, reason = "generated")]
pub mod internal {
    tonic::include_proto!("rkv");
}
