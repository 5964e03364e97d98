//! Compares a sleeping machine with the same machine awake and idle.

use std::path::Path;

use anyhow::Result;
use serde_json::Value;

use super::machine::{Home, Machine as _};
use super::ours::Ours;
use super::{IDLE, SETTLE, compare, idle_cost};

const IS_ASLEEP: &str = "rmachine logs --log stages dev | tail -n 1 | grep -q asleep";

pub(super) fn figures(dir: &Path) -> Result<Value> {
    let machine = Ours::new(Home::create(dir.join("ours"), dir)?)?;
    let home = machine.home();
    let delay = (SETTLE + IDLE).as_secs() + 20;
    home.sh(&format!(
        "exec 2>&1; rmachine create --qemu-accel tcg --sleep-after {delay}s dev; rmachine use dev
        tar -ch -C /bin busybox | docker import - box; docker run --rm box /busybox true"
    ))?;
    let awake = idle_cost(dir)?;
    home.sh(&format!("if {IS_ASLEEP}; then exit 1; fi; until {IS_ASLEEP}; do sleep 2; done"))?;
    let asleep = idle_cost(dir)?;
    home.sh(IS_ASLEEP)?;
    Ok(compare(&asleep, &awake))
}
