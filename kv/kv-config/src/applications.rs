//! Restricts clients that have an application certificate (`net_tls::Application`). They may access the keys below
//! their prefix, use their own leases, and list the members. Calls and paths are on an allow-list, so a new call or
//! path is denied until it is added here.
//!
//! The store does not record who owns a lease. Instead, an application's lease IDs begin with a hash of its prefix.
//! This needs no new storage format, and the ownership survives a renewal or restore. If the hashes of two applications
//! collide, the access checks on a lease's keys still protect the lease.

use bytes::Bytes;
use kv_api::{
    KeyRange,
    etcdserverpb::{TxnRequest, request_op::Request},
    internal::op::Op,
    prefix_end,
};
use kv_core::{ClosedKeys, OpError, Restriction};
use sha2::{Digest as _, Sha256};

const CALLS: &[&str] = &[
    "/etcdserverpb.KV/Range",
    "/etcdserverpb.KV/Put",
    "/etcdserverpb.KV/DeleteRange",
    "/etcdserverpb.KV/Txn",
    "/etcdserverpb.Watch/Watch",
    "/etcdserverpb.Lease/LeaseGrant",
    "/etcdserverpb.Lease/LeaseRevoke",
    "/etcdserverpb.Lease/LeaseKeepAlive",
    "/etcdserverpb.Lease/LeaseTimeToLive",
    "/etcdserverpb.Cluster/MemberList",
    "/etcdserverpb.Auth/Authenticate",
];
const SERVICES: &[&str] = &["/v3lockpb.Lock/", "/v3electionpb.Election/", "/grpc.health.v1.Health/"];
/// The plain HTTP paths that an application may request, in addition to the gateway.
const PATHS: &[&str] = &["/version", "/health", "/livez", "/readyz"];
/// The mask of the bits of a lease ID that can be chosen freely. The bits above them identify the application that owns
/// the lease.
const FREE_BITS: i64 = (1 << 40) - 1;

/// The access restrictions of one application.
#[derive(Debug)]
pub struct Scope {
    prefix: String,
    /// The upper bits of the application's lease IDs.
    owner: i64,
}

impl Scope {
    pub(crate) fn new(prefix: String) -> Self {
        let hash = i64::from_be_bytes(Sha256::digest(&prefix)[..8].try_into().expect("eight bytes"));
        Self { prefix, owner: hash & i64::MAX & !FREE_BITS }
    }

    /// Returns the restriction that denies all keys outside the prefix.
    pub(crate) fn restriction(&self) -> Restriction {
        let prefix = Bytes::from(self.prefix.clone());
        let all = ("*".to_owned(), KeyRange::From(Bytes::new()));
        let keys = ClosedKeys::new(vec![all], vec![KeyRange::new(&prefix, &prefix_end(&prefix))]);
        Restriction { who: self.who(), read: keys.clone(), write: keys }
    }

    /// Checks that the application may call a gRPC method, either directly or through the gateway.
    pub fn check_call(&self, path: &str) -> Result<(), OpError> {
        let is_open = CALLS.contains(&path) || SERVICES.iter().any(|service| path.starts_with(service));
        if is_open { Ok(()) } else { Err(self.may_not(&format!("call {path}"))) }
    }

    /// Checks that the application may request a plain HTTP path, meaning one that belongs to neither gRPC nor the
    /// gateway.
    pub fn check_path(&self, path: &str) -> Result<(), OpError> {
        if PATHS.contains(&path) { Ok(()) } else { Err(self.may_not(&format!("request {path}"))) }
    }

    /// Converts a random ID into a lease ID that this application owns.
    pub fn own_lease(&self, random: i64) -> i64 {
        self.owner | (random & FREE_BITS)
    }

    /// Checks that the application owns a lease. ID 0 means no lease.
    pub fn check_lease(&self, id: i64) -> Result<(), OpError> {
        if id == 0 || id == self.own_lease(id) {
            return Ok(());
        }
        Err(self.may_not(&format!("use lease {id:x}, only leases whose id the store chose for it")))
    }

    /// Checks every lease that an operation names.
    pub fn check_leases(&self, op: &Op) -> Result<(), OpError> {
        match op {
            Op::Put(put) => self.check_lease(put.lease),
            Op::LeaseRevoke(revoke) => self.check_lease(revoke.id),
            Op::Txn(txn) => self.check_txn(txn),
            _ => Ok(()),
        }
    }

    fn check_txn(&self, txn: &TxnRequest) -> Result<(), OpError> {
        txn.success.iter().chain(&txn.failure).try_for_each(|op| match &op.request {
            Some(Request::RequestPut(put)) => self.check_lease(put.lease),
            Some(Request::RequestTxn(nested)) => self.check_txn(nested),
            _ => Ok(()),
        })
    }

    fn may_not(&self, action: &str) -> OpError {
        OpError::Restricted(format!("{} may not {action}", self.who()))
    }

    fn who(&self) -> String {
        format!("a certificate that is limited to the prefix `{}`", self.prefix)
    }
}
