//! Runs the guide to `rmachine apply` on machines, with additional events and checks between its sections.

use std::process::Command;
use std::time::Duration;

use anyhow::Result;
use system_tests::{Workstation, eventually, ran};

use super::pages::CLUSTER_FILE;
use crate::bucket::{self, Bucket};
use crate::updates::variant;

const ALL_ARE_UPGRADED: &str =
    "for name in a b c; do rmachine ssh $name grep story.next /proc/cmdline || exit; done";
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
    let bucket = Bucket::new()?;
    CLUSTER_FILE.run_with(&bucket::VARIABLES, |here, section| match section {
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
