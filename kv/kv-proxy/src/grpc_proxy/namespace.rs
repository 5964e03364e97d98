//! `--namespace`: a prefix that is added to the keys of requests and removed from those of responses.

use bytes::{Buf as _, Bytes};
use kv_api::{
    etcdserverpb::{self as pb, request_op::Request, response_op::Response, watch_request::RequestUnion},
    mvccpb::KeyValue,
    prefix_end, v3electionpb as election, v3lockpb as lock,
};
use prost::Message;

use super::messages::{Edit, edit};

#[derive(Clone)]
pub(super) struct Namespace {
    prefix: Bytes,
}

impl Namespace {
    pub(super) fn new(prefix: &str) -> Option<Self> {
        (!prefix.is_empty()).then(|| Self { prefix: prefix.to_owned().into() })
    }

    /// Returns the edits of a method's requests and responses.
    pub(super) fn edits(&self, path: &str) -> (Option<Edit>, Option<Edit>) {
        match path.rsplit('.').next().unwrap_or(path) {
            "KV/Range" => (
                self.on(|ns, m: &mut pb::RangeRequest| ns.add_to_range(&mut m.key, &mut m.range_end)),
                self.on(|ns, m: &mut pb::RangeResponse| ns.strip_pairs(&mut m.kvs)),
            ),
            "KV/Put" => (
                self.on(|ns, m: &mut pb::PutRequest| ns.add(&mut m.key)),
                self.on(|ns, m: &mut pb::PutResponse| ns.strip_pairs(&mut m.prev_kv)),
            ),
            "KV/DeleteRange" => (
                self.on(|ns, m: &mut pb::DeleteRangeRequest| ns.add_to_range(&mut m.key, &mut m.range_end)),
                self.on(|ns, m: &mut pb::DeleteRangeResponse| ns.strip_pairs(&mut m.prev_kvs)),
            ),
            "KV/Txn" => (self.on(Self::add_to_txn), self.on(Self::strip_txn)),
            "Watch/Watch" => (self.on(Self::add_to_watch), self.on(Self::strip_events)),
            "Lease/LeaseTimeToLive" => (None, self.on(Self::strip_lease)),
            "Lock/Lock" => (
                self.on(|ns, m: &mut lock::LockRequest| m.name = ns.prefixed(&m.name)),
                self.on(|ns, m: &mut lock::LockResponse| ns.strip(&mut m.key)),
            ),
            "Lock/Unlock" => (self.on(|ns, m: &mut lock::UnlockRequest| ns.add(&mut m.key)), None),
            "Election/Campaign" => (
                self.on(|ns, m: &mut election::CampaignRequest| m.name = ns.prefixed(&m.name)),
                self.on(|ns, m: &mut election::CampaignResponse| ns.leader(&mut m.leader, Self::strip)),
            ),
            "Election/Proclaim" => {
                (self.on(|ns, m: &mut election::ProclaimRequest| ns.leader(&mut m.leader, Self::add)), None)
            }
            "Election/Resign" => {
                (self.on(|ns, m: &mut election::ResignRequest| ns.leader(&mut m.leader, Self::add)), None)
            }
            "Election/Leader" | "Election/Observe" => (
                self.on(|ns, m: &mut election::LeaderRequest| m.name = ns.prefixed(&m.name)),
                self.on(|ns, m: &mut election::LeaderResponse| ns.strip_pairs(&mut m.kv)),
            ),
            _ => (None, None),
        }
    }

    fn on<M: Message + Default + 'static>(&self, change: fn(&Self, &mut M)) -> Option<Edit> {
        let namespace = self.clone();
        Some(edit(move |message| change(&namespace, message)))
    }

    fn prefixed(&self, key: &[u8]) -> Bytes {
        [&self.prefix, key].concat().into()
    }

    /// Adds the prefix to a key. An empty key stays empty, so that the member rejects it.
    fn add(&self, key: &mut Bytes) {
        if !key.is_empty() {
            *key = self.prefixed(key);
        }
    }

    fn add_to_range(&self, key: &mut Bytes, end: &mut Bytes) {
        *key = self.prefixed(key);
        // A range end of `\0` means "to the last key", which here is the end of the namespace.
        if end[..] == [0] { *end = prefix_end(&self.prefix) } else { self.add(end) }
    }

    fn add_to_txn(&self, txn: &mut pb::TxnRequest) {
        for compare in &mut txn.compare {
            self.add_to_range(&mut compare.key, &mut compare.range_end);
        }
        for request in txn.success.iter_mut().chain(&mut txn.failure).filter_map(|op| op.request.as_mut()) {
            match request {
                Request::RequestRange(range) => self.add_to_range(&mut range.key, &mut range.range_end),
                Request::RequestPut(put) => self.add(&mut put.key),
                Request::RequestDeleteRange(range) => self.add_to_range(&mut range.key, &mut range.range_end),
                Request::RequestTxn(nested) => self.add_to_txn(nested),
            }
        }
    }

    fn add_to_watch(&self, request: &mut pb::WatchRequest) {
        if let Some(RequestUnion::CreateRequest(create)) = &mut request.request_union {
            self.add_to_range(&mut create.key, &mut create.range_end);
        }
    }

    fn leader(&self, leader: &mut Option<election::LeaderKey>, change: fn(&Self, &mut Bytes)) {
        if let Some(leader) = leader {
            change(self, &mut leader.name);
            change(self, &mut leader.key);
        }
    }

    fn strip(&self, key: &mut Bytes) {
        if key.starts_with(&self.prefix) {
            key.advance(self.prefix.len());
        }
    }

    fn strip_pairs<'a>(&self, pairs: impl IntoIterator<Item = &'a mut KeyValue>) {
        pairs.into_iter().for_each(|pair| self.strip(&mut pair.key));
    }

    fn strip_txn(&self, txn: &mut pb::TxnResponse) {
        for response in txn.responses.iter_mut().filter_map(|op| op.response.as_mut()) {
            match response {
                Response::ResponseRange(range) => self.strip_pairs(&mut range.kvs),
                Response::ResponsePut(put) => self.strip_pairs(&mut put.prev_kv),
                Response::ResponseDeleteRange(range) => self.strip_pairs(&mut range.prev_kvs),
                Response::ResponseTxn(nested) => self.strip_txn(nested),
            }
        }
    }

    fn strip_events(&self, response: &mut pb::WatchResponse) {
        self.strip_pairs(
            response.events.iter_mut().flat_map(|event| event.kv.iter_mut().chain(&mut event.prev_kv)),
        );
    }

    /// Strips the prefix from a lease's keys, and omits the keys that lack the prefix. A lease may hold such keys
    /// because all namespaces share the same leases.
    fn strip_lease(&self, lease: &mut pb::LeaseTimeToLiveResponse) {
        lease.keys.retain(|key| key.starts_with(&self.prefix));
        lease.keys.iter_mut().for_each(|key| self.strip(key));
    }
}
