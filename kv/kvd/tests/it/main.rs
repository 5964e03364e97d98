//! The real program, as its users meet it: etcdctl, curl's requests, kill -9.

mod abandoned;
mod calls;
mod cert_rules;
mod certificates;
mod chaos;
mod cluster;
mod diagnostics;
mod disk;
mod forced;
mod full;
mod gateway;
mod generated;
mod golden;
#[path = "../../../kv-raft/tests/it/history.rs"]
mod history;
mod kvctl;
mod limits;
mod network;
mod offline;
mod options;
mod partitions;
mod plain;
mod power;
mod process;
mod proxies;
mod readiness;
mod released;
mod replaced;
mod sandbox;
mod settings;
mod snapshots;
mod srv;
mod storage;
mod streams;
mod transcript;
mod v2v3;
