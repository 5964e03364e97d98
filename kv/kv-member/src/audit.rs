//! Sends audit reports to the local fleetd, which keeps the audit log. A report is sent when a user of an rmachine
//! cluster makes a change or has a request denied.
//!
//! A report is one datagram with four lines: user, address, action and denial reason. It includes keys but no values.
//! Calls never wait for a report, and clients that are not cluster users are not reported.

use std::{net::IpAddr, os::unix::net::UnixDatagram, sync::Arc};

use kv_api::{
    etcdserverpb::{DeleteRangeRequest, TxnRequest, request_op::Request},
    internal::op::Op,
};
use tonic::{Code, Status};

const SOCKET: &str = "/run/fleet-audit.sock";
/// The maximum number of characters in a report's action or denial reason. The audit log keeps no more than this.
const LONGEST_TEXT: usize = 200;
/// The gRPC methods whose calls are audited because they change something other than keys, or copy the whole store.
const REPORTED_METHODS: &str = "Compact LeaseRevoke MemberAdd MemberRemove MemberUpdate MemberPromote Defragment Snapshot \
    MoveLeader Downgrade AuthEnable AuthDisable UserAdd UserDelete UserChangePassword UserGrantRole UserRevokeRole RoleAdd \
    RoleDelete RoleGrantPermission RoleRevokePermission";

/// The user of a connection, attached to each of its requests.
#[derive(Clone, Debug)]
pub struct ClusterUser {
    name: Arc<str>,
    address: IpAddr,
}

impl ClusterUser {
    /// Returns the user that a certificate's common name identifies, or `None` if it is not a user certificate.
    pub fn of(common_name: &str, address: IpAddr) -> Option<Self> {
        Some(Self { name: common_name.strip_prefix("user ")?.into(), address: address.to_canonical() })
    }

    /// Sends one audit report. `refusal` is empty if the request was allowed.
    pub fn report(&self, action: &str, refusal: &str) {
        let [action, refusal] =
            [action, refusal].map(|text| String::from_iter(text.escape_debug().take(LONGEST_TEXT)));
        let message = format!("{}\n{}\nstore: {action}\n{refusal}", self.name, self.address);
        let sent = UnixDatagram::unbound().and_then(|socket| {
            socket.set_nonblocking(true)?;
            socket.send_to(message.as_bytes(), SOCKET)
        });
        if let Err(error) = sent {
            tracing::info!(user = &*self.name, action, refusal, %error, "request is not in the audit log");
        }
    }

    /// Reports a gRPC call, given the headers of its response.
    pub(crate) fn report_call(&self, path: &str, response: &http::HeaderMap) {
        let method = path.rsplit('/').next().unwrap_or_default();
        match Status::from_header_map(response) {
            Some(status) if status.code() == Code::PermissionDenied => self.report(method, status.message()),
            _ if REPORTED_METHODS.split(' ').any(|it| it == method) => self.report(method, ""),
            _ => {}
        }
    }

    pub(crate) fn report_keys(&self, op: &Op) {
        match op {
            Op::Put(request) => self.report(&put(&request.key), ""),
            Op::DeleteRange(request) => self.report(&deletion(request), ""),
            Op::Txn(request) => self.report(&transaction(request), ""),
            _ => {}
        }
    }
}

fn put(key: &[u8]) -> String {
    format!("put {}", String::from_utf8_lossy(key))
}

fn deletion(request: &DeleteRangeRequest) -> String {
    let key = String::from_utf8_lossy(&request.key);
    if request.range_end.is_empty() {
        return format!("delete {key}");
    }
    format!("delete {key} up to {}", String::from_utf8_lossy(&request.range_end))
}

/// Describes the writes in both branches of a transaction.
fn transaction(request: &TxnRequest) -> String {
    let writes =
        request.success.iter().chain(&request.failure).filter_map(|op| match op.request.as_ref()? {
            Request::RequestPut(request) => Some(put(&request.key)),
            Request::RequestDeleteRange(request) => Some(deletion(request)),
            Request::RequestTxn(request) => Some(transaction(request)),
            Request::RequestRange(_) => None,
        });
    format!("txn ({})", Vec::from_iter(writes).join(", "))
}
