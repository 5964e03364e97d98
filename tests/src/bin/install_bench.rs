//! Measures how long an empty computer takes from power-on to being an installed member, for `cargo xtask bench --only
//! install`.
//!
//! The baseline is two plain boots through the firmware, because an installation needs two boots. Each baseline boot
//! starts from the installed disk and ends at the first line that PID 1 prints.

use std::time::{Duration, Instant};

use anyhow::Result;
use system_tests::lan::{Boot, Lan};
use system_tests::{Console, Release, Workstation, poll};
use test_kit::Wait;

const LIMIT: Duration = Duration::from_secs(900);

fn main() -> Result<()> {
    let lan = Lan::new()?;
    let here = Workstation::new()?;
    let mut computer = lan.computer(Boot::Bios)?.disk_first();
    let mut create =
        here.command(&["create", "-d", "metal", "--metal-interface", "eth0", "--cluster", "home", "a"]);
    create.args(["--metal-mac", &computer.mac(), "--metal-image"]).arg(Release::find()?.dir());
    let mut create = Console::of(&mut create, LIMIT)?;
    create.expect("to boot from the network")?;
    let began = Instant::now();
    computer.power_on()?;
    create.succeed()?;
    let installed = began.elapsed().as_secs_f64();

    let mut bare = 0.0;
    for _ in 0..2 {
        computer.cut_power();
        let began = Instant::now();
        computer.power_on()?;
        poll(Wait::up_to(LIMIT).every_ms(20), "PID 1 runs", || computer.console().contains("] init"))?;
        bare += began.elapsed().as_secs_f64();
    }
    println!("{}", serde_json::json!({ "installed_s": installed, "two_bare_boots_s": bare }));
    Ok(())
}
