//! Snapshots as etcd's: its tools read them, and a new cluster of either kind begins with them.

use crate::process::{KVD, Layout, Member, etcdctl, has, serves};

fn text(endpoint: &str, args: &[&str]) -> String {
    let output = etcdctl(endpoint, args, "");
    String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr)
}

/// Saves what a member holds, and checks what etcdctl says of the file.
fn save(member: &Member, file: &str) {
    text(&member.client, &["snapshot", "save", file]);
    let status = text(&member.client, &["snapshot", "status", file, "-w", "json"]);
    assert!(status.contains("\"revision\":3,"), "{status}");
}

#[test]
fn snapshots_move_a_cluster_from_etcd_to_ours_and_back() {
    if !has("etcdctl") || !has("etcd") {
        return;
    }
    let dir = tempfile::tempdir().expect("temporary directory");
    let places = ["one", "two", "three"].map(|name| Layout::new(name, dir.path()));
    let cluster = |layout: &Layout| format!("{}={}", layout.name, layout.peer);
    let file = |name: &str| dir.path().join(name).to_string_lossy().into_owned();

    let one = Member::start("etcd", &places[0], &["--initial-cluster", &cluster(&places[0])]);
    serves(&one.client);
    text(&one.client, &["put", "k", "v1"]);
    text(&one.client, &["put", "k", "v2"]);
    for command in
        [&["user", "add", "root:r"][..], &["user", "grant-role", "root", "root"], &["auth", "enable"]]
    {
        text(&one.client, command);
    }
    let root = ["--user", "root:r"];
    text(&one.client, &[&["auth", "disable"][..], &root].concat());
    save(&one, &file("etcds"));

    let more = ["--initial-cluster", &cluster(&places[1]), "--initial-snapshot", &file("etcds")];
    let two = Member::start(KVD, &places[1], &more);
    serves(&two.client);
    assert_eq!(text(&two.client, &["get", "k", "--rev=2"]), "k\nv1\n");
    assert_eq!(text(&two.client, &["user", "list"]), "root\n");
    save(&two, &file("ours"));

    let Layout { name, peer, data, .. } = &places[2];
    let (data, founders) = (data.to_string_lossy(), cluster(&places[2]));
    let layout = ["--data-dir", &data, "--name", name, "--initial-cluster", &founders];
    let restore = ["snapshot", "restore", &file("ours"), "--initial-advertise-peer-urls", peer];
    text(&two.client, &[&restore[..], &layout].concat());
    let three = Member::start("etcd", &places[2], &["--initial-cluster", &founders]);
    serves(&three.client);
    assert_eq!(text(&three.client, &["get", "k"]), "k\nv2\n");
    assert_eq!(text(&three.client, &["get", "k", "--rev=2"]), "k\nv1\n");
    text(&three.client, &["auth", "enable"]);
    assert_eq!(text(&three.client, &[&["get", "k"][..], &root].concat()), "k\nv2\n");
}
