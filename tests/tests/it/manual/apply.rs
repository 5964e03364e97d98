//! Runs the guide to `rmachine apply` on machines, with additional events and checks between its sections.

use std::process::Command;
use std::time::Duration;

use anyhow::Result;
use system_tests::{Workstation, eventually, ran};

use super::pages::CLUSTER_FILE;
use crate::updates::variant;

const ALL_ARE_UPGRADED: &str =
    "for name in a b c; do rmachine ssh $name grep story.next /proc/cmdline || exit; done";
/// The address at which both the machines and rmachine reach the bucket. It is assigned in the test's own network
/// namespace.
const S3_ADDRESS: &str = "192.0.2.10";
const START_S3: &str = include_str!("../../../../machine/rmachine/tests/it/drivers/moto/s3.sh");
/// The script that adds state which is not in the cluster's files, so that only the backup can restore it.
const ADD_BY_HAND: &str = r"set -e
rmachine kvctl put greeting hello
printf '[Service]\nExecStart=/bin/sleep 1d\n' > extra.service
rmachine fleetctl start extra.service
rmachine ssh a 'echo swordfish | sudo docker secret create password -'
rmachine ssh a sudo docker service create -d --name extra --secret password nginx";
const ALL_IS_BACK: &str = "set -e
rmachine kvctl get greeting | grep hello
rmachine ssh a 'systemctl is-active hello.service && systemctl is-active extra.service'
rmachine ssh a 'sudo docker exec $(sudo docker ps -qf name=extra) cat /run/secrets/password' | grep swordfish
curl -s -m 10 localhost:8001 | grep Welcome
rmachine cluster backups now home";
const TIMEOUT: Duration = Duration::from_secs(300);

#[test]
fn a_cluster_follows_its_file() -> Result<()> {
    let endpoint = format!("http://{S3_ADDRESS}:8333");
    let variables = [
        ("S3_ENDPOINT", endpoint.as_str()),
        ("AWS_ACCESS_KEY_ID", "operator"),
        ("AWS_SECRET_ACCESS_KEY", "bucket-secret"),
    ];
    let bucket = Bucket { dir: tempfile::tempdir()? };
    CLUSTER_FILE.run_with(&variables, |here, section| match section {
        "Create the cluster" => here.add_cluster_clients(),
        "Upgrade it" => publish_next_release(here),
        "Remove something" => here.sh(ALL_ARE_UPGRADED).map(drop),
        "Back it up" => bucket.start().and_then(|()| here.sh(ADD_BY_HAND)).map(drop),
        "After the loss of everything" => {
            here.sh("rmachine cluster rm -f home && rm -rf .rmachine").map(drop)
        }
        "Start from an existing cluster" => {
            eventually("all is back", TIMEOUT, || here.sh(ALL_IS_BACK).map(drop))
        }
        _ => Ok(()),
    })
}

fn publish_next_release(here: &Workstation) -> Result<()> {
    let publisher = Workstation::new()?;
    let next = variant(&publisher, "9.0.0", "story.next")?;
    let mut copy = Command::new("cp");
    copy.args(["-RL", "--no-preserve=mode", &next]).arg(here.home().join("empty/next"));
    ran(&mut copy)?.stdout_if_ok("cp").map(drop)
}

/// The directory of a SeaweedFS server, which is killed on drop.
struct Bucket {
    dir: tempfile::TempDir,
}

impl Bucket {
    /// Starts the server. Call this only in the story's network namespace.
    fn start(&self) -> Result<()> {
        ran(Command::new("ip").args(["address", "add", S3_ADDRESS, "dev", "lo"]))?.stdout_if_ok("ip")?;
        let mut start = Command::new("sh");
        start.args(["-ec", START_S3, "sh", S3_ADDRESS]).arg(self.dir.path().join("s3"));
        ran(&mut start)?.stdout_if_ok("s3.sh").map(drop)
    }
}

impl Drop for Bucket {
    fn drop(&mut self) {
        // The S3 server may never have started.
        let _ = Command::new("sh").args(["-c", "kill -9 $(cat s3/pid)"]).current_dir(&self.dir).output();
    }
}
