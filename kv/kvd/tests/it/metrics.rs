//! Compares `/metrics` with etcd's: the same series exist, and the same requests change them.

use std::collections::BTreeMap;

use crate::{
    cluster::text,
    process::{KVD, Layout, Member, etcdctl, eventually, has, serves},
    proxies::{TIMEOUT, curl, set_v2},
};

/// The prefixes of metrics that are specific to Go, bbolt or etcd's internals. docs/reference/store.md lists them.
const ABSENT: [&str; 13] = [
    "go_",
    "promhttp_",
    "process_network_",
    "etcd_server_go_version",
    "etcd_server_apply_duration_seconds",
    "etcd_grpc_proxy_",
    "etcd_debugging_disk_backend_commit_",
    "etcd_debugging_mvcc_index_compaction_",
    "etcd_debugging_snap_save_marshalling_",
    "etcd_disk_wal_write_duration_seconds",
    "etcd_mvcc_db_open_read_transactions",
    "etcd_snap_fsync_",
    "etcd_snap_db_fsync_",
];
/// The series that change with machine load or background work.
const UNSTEADY: [&str; 5] = [
    "process_",
    "os_fd_used",
    "etcd_server_slow_",
    "etcd_server_proposals_pending",
    "etcd_debugging_mvcc_slow_",
];

/// Returns each series' sum over its labels. For a histogram, uses its count.
fn series(member: &Member) -> BTreeMap<String, f64> {
    let mut sums = BTreeMap::new();
    for line in curl(&member.client, "/metrics", &[]).lines().filter(|line| !line.starts_with('#')) {
        let Some((name, value)) = line.split(['{', ' ']).next().zip(line.rsplit_once(' ')) else { continue };
        if !name.ends_with("_bucket")
            && !name.ends_with("_sum")
            && !ABSENT.iter().any(|it| name.starts_with(it))
        {
            *sums.entry(name.to_owned()).or_default() += value.1.parse::<f64>().expect("a number");
        }
    }
    sums
}

fn work(member: &Member, file: &str) {
    let lease = text(&member.client, &["lease", "grant", "2"]);
    let lease = lease.split(' ').nth(1).expect("an id");
    let renew = format!("lease keep-alive --once {lease}");
    let save = format!("snapshot save {file}");
    for line in [
        &renew,
        "put a 1",
        "put a 2",
        "get a",
        "del b",
        "compact 3 --physical",
        "endpoint hashkv",
        "defrag",
        &save,
    ] {
        text(&member.client, &line.split(' ').collect::<Vec<_>>());
    }
    etcdctl(&member.client, &["txn"], "\nput b 1\nget a\n\n\n");
    set_v2(&member.client, "k", "value=v&ttl=1");
    for path in ["/v2/keys/k", "/v2/keys/none", "/v2/keys/k?wait=true&waitIndex=1", "/health"] {
        curl(&member.client, path, &[]);
    }
}

#[test]
fn what_moves_in_etcd_moves_here() {
    if !has("etcdctl") || !has("etcd") {
        return;
    }
    let dir = tempfile::tempdir().expect("temporary directory");
    let [(theirs, their_start), (ours, our_start)] =
        [("etcd", "theirs"), (KVD, "ours")].map(|(program, name)| {
            let layout = Layout::new(name, dir.path());
            let member = Member::start(
                program,
                &layout,
                &[&format!("--initial-cluster={name}={}", layout.peer), "--enable-v2=true"],
            );
            serves(&member.client);
            let start = series(&member);
            work(&member, &format!("{}.db", layout.data.display()));
            (member, start)
        });
    let expired = "etcd_debugging_server_lease_expired_total";
    eventually("the lease expires", TIMEOUT, || series(&theirs)[expired] > 0.0);
    let their_end = series(&theirs);
    let moved =
        |name: &str, start: &BTreeMap<String, f64>, end: f64| start.get(name).copied().unwrap_or(0.0) != end;
    // Database sizes are not compared: they change by whole pages, and may grow or shrink in a defragmentation.
    let counts =
        |name: &str| !name.contains("_db_total_size") && !UNSTEADY.iter().any(|it| name.starts_with(it));
    eventually("all series are there and move", TIMEOUT, || {
        let our_end = series(&ours);
        let differs = |(name, end): &(&String, &f64)| match our_end.get(*name) {
            Some(our) => counts(name) && moved(name, &their_start, **end) && !moved(name, &our_start, *our),
            None => true,
        };
        let different: Vec<_> = their_end.iter().filter(differs).collect();
        eprintln!("missing or still: {different:?}");
        different.is_empty()
    });
}
