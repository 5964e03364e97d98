//! A cluster of computers finishes an upgrade by itself, after the workstation that began it is gone.

use anyhow::{Result, ensure};
use system_tests::lan::Lan;
use system_tests::{Release, Workstation, eventually};

use super::second_workstation::install;
use super::{TIMEOUT, begin, run, step};
use crate::updates::variant_of;

#[test]
fn a_second_administrator_sees_an_upgrade_finish_without_its_workstation() -> Result<()> {
    let lan = Lan::new()?;
    let first = &Workstation::new()?;
    let second = &Workstation::new()?;
    // The only manager restarts without the lock, and the worker under it.
    let _computers = [install(&lan, first, "a")?, install(&lan, first, "--managers 0 b")?];
    let healthy = || eventually("it is healthy", TIMEOUT, || run(second, "status --cluster home").map(drop));
    step("login", || {
        let token = run(first, "cluster user add home ops --role admin")?;
        run(second, &format!("cluster login {}", token.trim()))?;
        healthy()
    })?;

    let next = variant_of(&Release::find()?, first, "9.0.0", "story.next")?;
    let mut upgrade = begin(first, &format!("upgrade -f --image {next} b a"))?;
    upgrade.expect("has the upgrade")?;
    // Dropping the command kills it.
    drop(upgrade);
    std::fs::remove_dir_all(first.store())?;
    std::fs::create_dir(first.store())?;

    step("the upgrade", || {
        let status = second.try_rmachine(&["status", "--cluster", "home"])?;
        ensure!(format!("{status:?}").contains("the cluster is upgrading `b`"), "{status:?}");
        begin(second, "upgrade --watch home")?.succeed()?;
        for name in ["a", "b"] {
            ensure!(run(second, &format!("ssh {name} cat /proc/cmdline"))?.contains("story.next"));
        }
        healthy()
    })
}
