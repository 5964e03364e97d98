//! Collects the messages that an invalid config causes on the workstation and on the console.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::{Plain, Workstation};

/// The timeout for a config to be rejected. A rejection takes about 6 s on an idle computer.
const LIMIT: Duration = Duration::from_secs(60);

/// A config that was refused.
#[derive(Debug)]
pub struct Refusal {
    /// The standard error of `rmachine create`.
    pub create: String,
    /// The failure message on the console of a machine with that config.
    pub console: String,
}

/// The text of `configs/bad/NAME.ign` of this crate.
///
/// # Errors
/// The file does not exist.
pub fn bad_config(name: &str) -> Result<String> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("configs/bad/{name}.ign"));
    std::fs::read_to_string(&path).with_context(|| format!("no {}", path.display()))
}

/// Returns the messages with which `rmachine create` and a machine's console reject a config. If `create` rejects the
/// config before booting, a plain machine is booted with it to get the console's message.
///
/// # Errors
/// The config is not rejected in time, or something is left behind.
pub fn refusal(name: &str, config: &str) -> Result<Refusal> {
    let here = Workstation::new()?;
    let file = here.store().join(format!("{name}.ign"));
    std::fs::write(&file, config)?;
    let ran =
        here.try_rmachine(&["create", "-d", "qemu", "--ignition", &file.to_string_lossy(), "worker1"])?;
    ensure!(ran.code.is_some_and(|code| code != 0), "{name} is not refused: {ran:?}");
    ensure!(ran.took < LIMIT, "refusing {name} took {:?}", ran.took);
    ensure!(here.rmachine(&["ls", "-q"])?.is_empty(), "a machine with {name} is left");
    ensure!(!here.machine_dir("worker1").exists(), "files of a machine with {name} are left");
    let kept = here.store().join("failed/worker1.serial.log");
    let console = match std::fs::read(&kept) {
        Ok(log) => sentence(&String::from_utf8_lossy(&log).replace('\r', ""))?,
        // There is no log, because the config was refused before a machine was started.
        Err(_) => Plain::new()?.config(config)?.start()?.failure()?,
    };
    Ok(Refusal { create: ran.stderr, console })
}

fn sentence(console: &str) -> Result<String> {
    let said = console.lines().find_map(|line| line.split_once("rmachine: failed: "));
    Ok(said.with_context(|| format!("no reason on the console:\n{console}"))?.1.to_owned())
}
