//! A disk that is full: reads go on, writes are refused, and when there is room again they go on too.

use std::time::Duration;

use kv_client::{Client, Config, ErrorKind};

use crate::{
    disk::Disk,
    process::{KVD, Layout, Member, eventually},
    sandbox::{alone, block_on, run},
};

fn client(member: &Member) -> Client {
    Client::new(Config::new([member.client.clone()])).expect("a plain URL")
}

fn reads(member: &Member) {
    eventually("it serves reads", Duration::from_secs(30), || {
        block_on(async {
            client(member).get("k").await.is_ok_and(|pair| pair.is_some_and(|pair| pair.value == "v"))
        })
    });
}

fn put(member: &Member) -> Result<i64, Option<ErrorKind>> {
    block_on(async { client(member).put("k", "v").await.map_err(|error| error.kind()) })
}

#[test]
fn a_full_disk_stops_writes_and_not_reads() {
    alone(|| {
        let dir = tempfile::tempdir().expect("temporary directory");
        let Some(disk) = Disk::new(dir.path(), "disk", 48 << 20) else {
            must_run::skip("no loop device can be mounted here");
            return;
        };
        let mut layout = Layout::new("one", dir.path());
        layout.data = disk.at.join("data");
        let mut member = Member::start(KVD, &layout, &["--initial-cluster", &format!("one={}", layout.peer)]);
        eventually("it serves", Duration::from_secs(30), || put(&member).is_ok());

        let rest = disk.at.join("rest").to_string_lossy().into_owned();
        // It ends when no byte is left.
        run("dd", &["if=/dev/zero", &format!("of={rest}"), "bs=64k", "status=none"]);
        assert_eq!(put(&member), Err(Some(ErrorKind::NoSpace)));
        for _ in 0..2 {
            member.restart();
            reads(&member);
            assert_eq!(put(&member), Err(Some(ErrorKind::NoSpace)));
        }
        std::fs::remove_file(rest).expect("it was there");
        eventually("writes go on", Duration::from_secs(30), || put(&member).is_ok());
        member.kill();
    });
}
