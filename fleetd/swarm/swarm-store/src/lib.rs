//! Provides access to swarm mode's data in kv. [`keys`] defines the layout, a [`Feed`] watches a prefix, and
//! [`MachineStore`] offers the operations that a worker's certificate allows. The managers' code is in `swarm-control`.

mod feed;
pub mod keys;
mod machine;
mod replica;

pub use feed::{Batch, Entry, Feed};
pub use machine::MachineStore;
pub use replica::{Assignments, KeyedMesh, Mesh, Replica, Table, VolumeTable};

/// The maximum number of operations in one transaction. etcd allows 128.
pub const OPS_PER_TXN: usize = 120;

/// Serialises a record for the store.
pub fn encode(record: &impl serde::Serialize) -> Vec<u8> {
    serde_json::to_vec(record).expect("records have only text as map keys")
}
