//! Tests a QEMU that ends before its machine has reported anything.

use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::json;
use system_tests::{Workstation, eventually, ran};

/// Ends the QEMU of the machine `a`.
type EndQemu = fn(&Workstation) -> Result<()>;

fn crash(here: &Workstation) -> Result<()> {
    let pid = here.qemu_pid("a")?.to_string();
    ran(Command::new("kill").args(["-KILL", &pid]))?.stdout_if_ok("kill").map(drop)
}

fn quit(here: &Workstation) -> Result<()> {
    here.qmp("a", "quit", &json!({}))
}

/// Creates the machine `a`, and ends its QEMU early in each of the first `boots` boots. Returns whether `create`
/// succeeded, and its standard error.
fn create(here: &Workstation, cpus: &str, end: EndQemu, boots: usize) -> Result<(bool, String)> {
    let words = ["create", "--qemu-accel=tcg", "--qemu-cpu-count", cpus, "a"];
    let create = here.command(&words).stderr(Stdio::piped()).spawn()?;
    for _ in 0..boots {
        // QEMU ignores `stop` until the guest has been started.
        eventually("the guest is paused early in its boot", Duration::from_secs(60), || {
            here.qmp("a", "stop", &json!({})).is_ok()
                && here.rmachine(&["status", "a"]).is_ok_and(|status| status.trim() == "Paused")
        })?;
        // `create` prints nothing when it begins to watch the boot, so there is no condition to wait for.
        sleep(Duration::from_secs(2));
        end(here)?;
    }
    let output = create.wait_with_output()?;
    Ok((output.status.success(), String::from_utf8(output.stderr)?))
}

#[test]
fn a_machine_with_several_emulated_cpus_is_started_again() -> Result<()> {
    let here = Workstation::new()?;
    let (succeeded, stderr) = create(&here, "2", crash, 1)?;
    ensure!(succeeded && stderr.contains("QEMU crashed during the boot"), "{stderr}");
    ensure!(here.as_root("a", "nproc")?.trim() == "2");
    Ok(())
}

#[test]
fn a_repeated_crash_a_crash_with_one_cpu_and_a_requested_exit_are_errors() -> Result<()> {
    let cases: [(&str, EndQemu, usize, &str); 3] = [
        ("2", crash, 3, "crashed or was killed"),
        ("1", crash, 1, "crashed or was killed"),
        ("2", quit, 1, "turned itself off"),
    ];
    for (cpus, end, boots, error) in cases {
        let (succeeded, stderr) = create(&Workstation::new()?, cpus, end, boots)?;
        ensure!(!succeeded && stderr.contains(error), "{stderr}");
        ensure!(stderr.matches("starting again").count() == boots - 1, "{stderr}");
    }
    Ok(())
}
