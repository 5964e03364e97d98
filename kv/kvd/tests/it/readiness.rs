//! Tests the readiness notifications that a service manager receives.

use std::{os::unix::net::UnixDatagram, process::Command, time::Duration};

use crate::{
    process::{KVD, Layout, Member, eventually, has, serves},
    proxies::curl,
};

#[test]
fn the_service_manager_is_notified_once_the_member_serves() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let path = dir.path().join("notify");
    let socket = UnixDatagram::bind(&path).expect("bound");
    socket.set_read_timeout(Some(Duration::from_secs(30))).expect("set");
    let layout = Layout::new("one", dir.path());
    let mut child = Command::new(KVD)
        .env("NOTIFY_SOCKET", &path)
        .args(["--name", "one", "--initial-cluster", &format!("one={}", layout.peer), "--data-dir"])
        .arg(&layout.data)
        .args(["--listen-client-urls", &layout.client, "--advertise-client-urls", &layout.client])
        .args(["--listen-peer-urls", &layout.peer, "--initial-advertise-peer-urls", &layout.peer])
        .stderr(std::process::Stdio::null())
        .spawn()
        .expect("it starts");
    let mut message = [0; 100];
    let received = socket.recv(&mut message);
    let members = curl(&layout.client, "/v2/members", &[]);
    let _ = child.kill();
    let _ = child.wait();
    assert_eq!(message[..received.expect("notified in time")].trim_ascii(), b"READY=1");
    assert!(members.contains(&layout.client), "it serves and has published its URL by then: {members}");
}

#[test]
fn a_restarted_member_is_not_ready_without_the_others() {
    if !has("etcdctl") {
        return;
    }
    let dir = tempfile::tempdir().expect("temporary directory");
    let (layouts, mut members) = crate::cluster::three(dir.path(), &[]);
    members.iter().for_each(|member| serves(&member.client));
    members.iter_mut().for_each(Member::kill);
    let log = dir.path().join("log");
    let flags = [&format!("--log-outputs={}", log.display()), "--experimental-wait-cluster-ready-timeout=1s"];
    let _first = Member::start(KVD, &layouts[0], &flags);
    let has_logged = |words| std::fs::read_to_string(&log).is_ok_and(|text| text.contains(words));
    eventually("it has waited", Duration::from_secs(30), || has_logged("timed out waiting for a leader"));
    assert!(!has_logged("ready to serve"));
    members[1].restart();
    eventually("it is ready", Duration::from_secs(30), || has_logged("ready to serve"));
}
