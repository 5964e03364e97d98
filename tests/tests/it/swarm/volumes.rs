//! Tests that a volume moves between machines with our image, is whole after a power cut, and comes back from its backup.

use std::time::Duration;

use anyhow::{Result, ensure};
use system_tests::{Cluster, busybox, eventually, ran};

use crate::bucket::{self, Bucket};

const TIMEOUT: Duration = Duration::from_secs(120);
const CREATE: &str = "service create -q --no-resolve-image --stop-grace-period 0s --name db \
    --mount src=data,dst=/data localhost:1/app sleep 999";

#[test]
fn a_volume_moves_survives_a_power_cut_and_leaves_with_its_server() -> Result<()> {
    ensure!(test_kit::own_mounts_and_network(), "this test needs root");
    let bucket = Bucket::new()?;
    let cluster = Cluster::create("demo", &["a", "w"], &["--managers=1"])?;
    let here = &cluster.here;
    let image = busybox(here.store())?;
    let import = |machine| here.docker(machine, &["import", &image.to_string_lossy(), "localhost:1/app"]);
    let in_task = |machine, line: &str| {
        here.as_root(machine, &format!("docker exec $(docker ps -q -f name=db) sh -c '{line}'"))
    };
    let reads = |machine, expected: &str| {
        eventually("the service has its data", TIMEOUT, || {
            in_task(machine, "cat /data/rows").is_ok_and(|rows| rows == expected)
        })
    };
    import("a")?;
    import("w")?;
    let set_availability = |value| here.docker("a", &["node", "update", "--availability", value, "w"]);
    eventually("the worker is a node", TIMEOUT, || set_availability("pause").is_ok())?;
    here.docker("a", &Vec::from_iter(CREATE.split_whitespace()))?;
    in_task("a", "echo first >/data/rows")?;
    set_availability("active")?;

    // The source has set its copy aside, so only what the move has synced can be there after the power cut.
    here.rmachine(&["volume", "move", "data", "w"])?;
    cluster.pull_the_plug("w")?;
    eventually("the volume is unreachable", TIMEOUT, || {
        here.rmachine(&["volume", "ls"]).is_ok_and(|list| list.contains("unreachable"))
    })?;
    ensure!(here.docker("a", &["volume", "ls", "-q"])?.is_empty(), "the source has a volume again");
    here.rmachine(&["start", "w"])?;
    reads("w", "first\n")?;

    // The worker reaches the bucket through the manager. Its service is paused, because the file has just changed.
    bucket.start()?;
    let key = here.store().join("backup.key");
    let recipient = here.rmachine(&["cluster", "backups", "keygen", &key.to_string_lossy()])?;
    let mut set =
        here.command(&["cluster", "backups", "set", "demo", "--every", "off", "--to", "s3://backups/demo"]);
    set.args(["--endpoint", bucket::ENDPOINT, "--recipient", recipient.trim()]).envs(bucket::VARIABLES);
    ran(&mut set)?.stdout_if_ok("cluster backups set")?;
    here.rmachine(&["volume", "backup", "data"])?;
    in_task("w", "echo second >>/data/rows")?;
    here.rmachine(&["cluster", "backups", "now", "demo"])?;
    in_task("w", "echo mistake >/data/rows")?;
    here.rmachine(&["volume", "restore", "-y", "data"])?;
    reads("w", "first\nsecond\n")?;

    in_task("w", "echo third >>/data/rows")?;
    here.rmachine(&["rm", "-y", "w"])?;
    reads("a", "first\nsecond\nthird\n")
}
