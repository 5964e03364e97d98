//! Messages of the services that a client offers on its session.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;

pub(crate) use engine_grpc::Data;

/// Names a secret, an ssh agent or a registry.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Name {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Credentials {
    #[prost(string, tag = "1")]
    pub(crate) username: String,
    /// The password, or an identity token if there is no user name.
    #[prost(string, tag = "2")]
    pub(crate) secret: String,
}

/// One step of a file transfer.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Packet {
    #[prost(int32, tag = "1")]
    pub(crate) kind: i32,
    #[prost(message, optional, tag = "2")]
    pub(crate) stat: Option<Stat>,
    /// The position of an entry in the listing.
    #[prost(uint32, tag = "3")]
    pub(crate) id: u32,
    #[prost(bytes = "bytes", tag = "4")]
    pub(crate) data: Bytes,
}

/// One entry of a directory tree. There is no owner field, because the owner is root whether the engine sends or
/// receives the tree.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Stat {
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) path: Vec<u8>,
    /// Go's `FileMode`.
    #[prost(uint32, tag = "2")]
    pub(crate) mode: u32,
    #[prost(int64, tag = "5")]
    pub(crate) size: i64,
    /// The modification time, in nanoseconds since 1970.
    #[prost(int64, tag = "6")]
    pub(crate) modified: i64,
    /// The target of a symbolic link. For a hard link to a regular file, this is the path of the earlier entry.
    #[prost(bytes = "vec", tag = "7")]
    pub(crate) link: Vec<u8>,
    #[prost(int64, tag = "8")]
    pub(crate) major: i64,
    #[prost(int64, tag = "9")]
    pub(crate) minor: i64,
    #[prost(btree_map = "string, bytes", tag = "10")]
    pub(crate) xattrs: BTreeMap<String, Vec<u8>>,
}
