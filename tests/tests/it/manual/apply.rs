//! The guide to `rmachine apply` on machines, with what happens and what must hold between its sections.

use std::process::Command;

use anyhow::Result;
use system_tests::{Workstation, ran};

use super::pages::CLUSTER_FILE;
use crate::updates::variant;

const ALL_ARE_UPGRADED: &str =
    "for name in a b c; do rmachine ssh $name grep story.next /proc/cmdline || exit; done";

#[test]
fn a_cluster_follows_its_file() -> Result<()> {
    CLUSTER_FILE.run_with(|here, section| match section {
        "Create the cluster" => here.add_cluster_clients(),
        "Upgrade it" => publish_next_release(here),
        "Remove something" => here.sh(ALL_ARE_UPGRADED).map(drop),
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
