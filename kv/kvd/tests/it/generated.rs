//! Tests seeded random requests that are generated from the protocol's descriptors. Each request must either be
//! rejected, or be encoded, decoded and applied without a crash. `KV_SEEDS=n` runs more seeds; a failure prints its
//! seed.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use kv_api::{
    ErrorKind,
    etcdserverpb::{PutRequest, TxnRequest},
    internal::{Asked, Batch, BatchReply, Op, Reply, V2Request, op::Op as Kind, reply},
};
use kv_client::op;
use kv_core::{Backend, LogEntry, MAX_TXN_DEPTH, Memory, Pairs, State, check_op};
use prost::Message as _;
use prost_reflect::{DescriptorPool, DynamicMessage, Kind as FieldKind, MessageDescriptor, Value};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};

use crate::{
    kvctl::alone,
    limits::nested,
    process::{Layout, has, serves},
    sandbox::block_on,
};

const NUMBERS: [i64; 12] = [0, 0, 0, 1, 1, 2, 3, 7, -1, 1 << 40, i64::MAX, i64::MIN];
const TEXTS: [&str; 10] = ["", "a", "a", "b", "\0", "/", "/a/b", "/a/../_b/", "root", "\u{10ffff}"];

fn seeds(usual: u64) -> std::ops::Range<u64> {
    0..std::env::var("KV_SEEDS").map_or(usual, |seeds| seeds.parse().expect("a number"))
}

fn pool() -> DescriptorPool {
    DescriptorPool::decode(kv_api::DESCRIPTORS).expect("compiled in")
}

fn message(kind: &MessageDescriptor, rng: &mut StdRng, depth: usize) -> DynamicMessage {
    let mut message = DynamicMessage::new(kind.clone());
    let chosen: Vec<_> =
        kind.oneofs().filter_map(|one| one.fields().nth(rng.random_range(0..one.fields().len()))).collect();
    for field in kind.fields() {
        if depth > 7 || rng.random_bool(0.3) || field.containing_oneof().is_some() && !chosen.contains(&field)
        {
            continue;
        }
        let count = if field.is_list() { rng.random_range(0..3) } else { 1 };
        let mut values: Vec<_> = (0..count).map(|_| value(&field.kind(), rng, depth)).collect();
        message.set_field(&field, if field.is_list() { Value::List(values) } else { values.remove(0) });
    }
    message
}

fn value(kind: &FieldKind, rng: &mut StdRng, depth: usize) -> Value {
    let number = *NUMBERS.choose(rng).expect("some");
    let text = *TEXTS.choose(rng).expect("some");
    match kind {
        FieldKind::Message(kind) => Value::Message(message(kind, rng, depth + 1)),
        FieldKind::Enum(_) => Value::EnumNumber(number as i32),
        FieldKind::Bool => Value::Bool(rng.random_bool(0.3)),
        FieldKind::Int64 => Value::I64(number),
        FieldKind::Uint64 => Value::U64(number as u64),
        FieldKind::String if rng.random_bool(0.01) => Value::String("/a".repeat(rng.random_range(254..259))),
        FieldKind::String => Value::String(text.into()),
        FieldKind::Bytes => Value::Bytes(text.into()),
        other => Value::default_value(other),
    }
}

fn asked(op: Op) -> Op {
    Op {
        op: Some(Kind::Asked(Box::new(Asked {
            user: "root".into(),
            auth_revision: 99,
            op: Some(Box::new(op)),
        }))),
    }
}

fn empty() -> State {
    State::open(Arc::new(Memory::default())).expect("memory")
}

fn error(reply: &Reply) -> Option<ErrorKind> {
    if let Some(reply::Reply::Error(name)) = &reply.reply { name.parse().ok() } else { None }
}

#[test]
fn an_operation_is_refused_or_survives_every_wrapping() {
    let kind = pool().get_message_by_name("rkv.Op").expect("ours");
    let mut applied = 0;
    let mut refused = 0;
    for seed in seeds(40) {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut state = empty();
        for _ in 0..300 {
            let mut op: Op = message(&kind, &mut rng, 0).transcode_to().expect("the same type");
            if let Some(Kind::Txn(txn)) = &mut op.op
                && rng.random()
            {
                let inner = [txn.success.clone(), vec![op::put("deep", "v"), op::get("deep")]].concat();
                *txn = nested(rng.random_range(MAX_TXN_DEPTH - 3..MAX_TXN_DEPTH + 4), inner);
            }
            let op = if rng.random() { asked(op) } else { op };
            if check_op(&op).is_err() {
                refused += 1;
                continue;
            }
            let batch = Batch { time_ms: 1000, ops: vec![op.clone()] };
            let encoded = Bytes::from(batch.encode_to_vec());
            assert_eq!(
                Batch::decode(encoded.clone()).ok(),
                Some(batch),
                "seed {seed}: as earlier releases read it"
            );
            assert!(
                LogEntry::decode(encoded).is_ok_and(|entry| entry.ops().eq([Ok(op.clone())])),
                "seed {seed}"
            );
            let reply =
                state.apply(op.clone(), 1000).unwrap_or_else(|error| panic!("seed {seed}: {op:?}: {error}"));
            assert_ne!(error(&reply), Some(ErrorKind::Canceled), "seed {seed}: {op:?} panicked");
            applied += usize::from(error(&reply).is_none());
            let replies = BatchReply { replies: vec![reply] };
            assert_eq!(BatchReply::decode(&replies.encode_to_vec()[..]).ok(), Some(replies), "seed {seed}");
        }
        while state.sweep(7).expect("memory") {}
        assert!(kv_core::v2::get(state.view(), "/", true, 1000).is_ok(), "seed {seed}");
        kv_offline::snapshot::write(state.view(), &[], |_, _| Ok(())).expect("a snapshot");
    }
    assert!(applied > 3000 && refused > 50, "{applied} applied, {refused} refused");
}

#[test]
fn a_member_survives_any_request_to_its_gateway() {
    if !has("etcdctl") {
        return;
    }
    let routes = [
        ("kv/range", "RangeRequest"),
        ("kv/put", "PutRequest"),
        ("kv/deleterange", "DeleteRangeRequest"),
        ("kv/txn", "TxnRequest"),
        ("kv/compaction", "CompactionRequest"),
        ("lease/grant", "LeaseGrantRequest"),
        ("lease/revoke", "LeaseRevokeRequest"),
        ("lease/keepalive", "LeaseKeepAliveRequest"),
        ("lease/timetolive", "LeaseTimeToLiveRequest"),
        ("maintenance/hashkv", "HashKVRequest"),
        ("auth/role/add", "AuthRoleAddRequest"),
        ("auth/role/grant", "AuthRoleGrantPermissionRequest"),
        ("cluster/member/update", "MemberUpdateRequest"),
    ];
    let dir = tempfile::tempdir().expect("temporary directory");
    let pool = pool();
    let mut member = alone(&Layout::new("one", dir.path()), &["--unsafe-no-fsync"]);
    for seed in seeds(20) {
        let mut rng = StdRng::seed_from_u64(seed);
        for (path, name) in routes {
            let kind = pool.get_message_by_name(&format!("etcdserverpb.{name}")).expect("etcd's");
            let body = serde_json::to_string(&message(&kind, &mut rng, 0)).expect("JSON");
            let url = format!("{}/v3/{path}", member.client);
            let limit = Duration::from_secs(30);
            let answer =
                block_on(kv_client::fetch::fetch(http::Method::POST, &url, Some(body.clone()), None, limit));
            assert!(matches!(answer, Ok((..500, ..))), "seed {seed}: {path} {body}: {answer:?}");
        }
    }
    member.restart();
    serves(&member.client);
}

/// A backend that panics on keys that end in `!`.
struct Faulty;

impl Backend for Faulty {
    fn get(&self, key: &[u8]) -> std::io::Result<Option<Bytes>> {
        assert!(!key.ends_with(b"!"));
        Ok(None)
    }

    fn scan(&self, _: &[u8], _: &[u8]) -> std::io::Result<Pairs<'_>> {
        Ok(Box::new(std::iter::empty()))
    }
}

fn txn(state: &mut State, success: Vec<kv_client::pb::RequestOp>) -> Option<ErrorKind> {
    let op = Op { op: Some(Kind::Txn(TxnRequest { success, ..Default::default() })) };
    error(&state.apply(op, 0).expect("memory"))
}

#[test]
fn an_operation_that_panics_is_undone() {
    let mut state = State::open(Arc::new(Faulty)).expect("empty");
    assert_eq!(txn(&mut state, vec![op::put("a", "1"), op::put("b!", "2")]), Some(ErrorKind::Canceled));
    assert_eq!((state.view().revision(), state.view().live_bytes(), state.unsealed()), (1, 0, 0));
    assert!(state.take_changes().is_empty());
    assert_eq!(txn(&mut state, vec![op::put("a", "1")]), None);
}

#[test]
fn a_transaction_that_multiplies_the_store_is_refused() {
    let mut state = empty();
    let put = PutRequest { key: "a".into(), value: vec![0; 4 << 20].into(), ..Default::default() };
    state.apply(Op { op: Some(Kind::Put(put)) }, 0).expect("memory");
    let reads = |count| [vec![op::put("b", "")], vec![op::get("a"); count]].concat();
    assert_eq!(txn(&mut state, reads(100)), Some(ErrorKind::RequestTooLarge));
    assert_eq!(state.view().revision(), 2);
    assert_eq!(txn(&mut state, reads(60)), None);
}

#[test]
fn listing_a_deep_tree_needs_no_deep_stack() {
    let list = || {
        let mut state = empty();
        let request = V2Request { path: "/a".repeat(2000), value: "bottom".into(), ..Default::default() };
        state.apply(Op { op: Some(Kind::V2(request)) }, 0).expect("memory");
        kv_core::v2::get(state.view(), "/", true, 0).expect("listed")
    };
    let listed = std::thread::Builder::new().stack_size(256 << 10).spawn(list).expect("a thread").join();
    assert!(listed.is_ok_and(|text| text.contains("bottom") && text.matches("nodes").count() == 2000));
}
