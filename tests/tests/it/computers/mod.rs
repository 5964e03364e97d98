//! Tests computers that rmachine did not start, on a network whose router runs dnsmasq.

mod bad_disk;
mod controllers;
pub(crate) mod guide;
mod life;
mod second_workstation;
mod servers;
mod stored_upgrade;
mod takeover;
mod unattended;

use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use system_tests::lan::{Boot, Lan};
use system_tests::{Config, Console, Release, Workstation, eventually, ran, stock_client};

/// The timeout of any step that boots emulated computers.
const TIMEOUT: Duration = Duration::from_secs(2400);

#[test]
fn an_empty_computer_becomes_a_cluster_by_network_boot() -> Result<()> {
    let lan = Lan::new()?;
    let here = &Workstation::new()?;
    let mut computer = lan.computer(Boot::Bios)?;
    let create = format!("{} --metal-mac {}", create_with_vm_image()?, computer.mac());
    let mut command = begin(here, &format!("{create} --cluster home --ignition {} a", motd(here, "hello")?))?;
    command.expect("to boot from the network")?;
    computer.power_on()?;
    command.expect("/dev/vda, 8.6 GB, empty")?;
    command.succeed()?;

    let seen = run(here, "ssh a cat /etc/hostname /etc/motd /proc/cmdline")?;
    ensure!(seen.starts_with("a\nhello\n") && seen.contains("rmachine.slot="), "{seen}");
    ensure!(here.docker("a", &["info", "--format", "{{.Name}}"])? == "a\n");
    ensure!(run(here, "fleetctl list-machines")?.contains(&computer.address().to_string()));
    for (key, code) in [("machines/a/id_ed25519", 0), ("installer/id_ed25519", 255)] {
        let mut ssh = stock_client("ssh", &here.store().join(key));
        let outcome = ran(ssh.arg(format!("root@{}", computer.address())).arg("true"))?;
        ensure!(outcome.code == Some(code), "{key}: {outcome:?}");
    }
    refused(here, &format!("{create} b"), "is machine `a` already")?;
    refused(here, "reinstall -y a", "the only manager")?;

    run(here, "rm -y --erase a")?;
    eventually("it powers off", TIMEOUT, || !computer.is_on())?;
    ensure!(head(&computer)?.iter().all(|byte| *byte == 0), "the disk is not erased");
    Ok(())
}

/// Returns a `create` command for the `vm` image, which is smaller than `metal` and has drivers for the test's devices.
fn create_with_vm_image() -> Result<String> {
    Ok(format!("create -d metal --metal-interface eth0 --metal-image {}", Release::find()?.dir().display()))
}

/// Writes a config with this message of the day, and returns its path.
fn motd(here: &Workstation, text: &str) -> Result<String> {
    let path = here.store().join(format!("{text}.ign"));
    std::fs::write(&path, Config::default().file("/etc/motd", 0o644, &format!("{text}\n")).text())?;
    Ok(path.display().to_string())
}

/// Reads the first MiB of the computer's first disk.
fn head(computer: &system_tests::lan::Computer) -> Result<Vec<u8>> {
    let mut bytes = vec![0; 1 << 20];
    std::io::Read::read_exact(&mut std::fs::File::open(computer.disk(0))?, &mut bytes)?;
    Ok(bytes)
}

fn rmachine(here: &Workstation, line: &str) -> Command {
    let mut command = here.command(&line.split_whitespace().collect::<Vec<_>>());
    command.current_dir(here.store());
    command
}

fn run(here: &Workstation, line: &str) -> Result<String> {
    let outcome = ran(&mut rmachine(here, line))?;
    eprint!("{}", outcome.stderr);
    outcome.stdout_if_ok(line)
}

fn refused(here: &Workstation, line: &str, reason: &str) -> Result<()> {
    let outcome = ran(&mut rmachine(here, line))?;
    eprint!("{}", outcome.stderr);
    ensure!(outcome.code != Some(0) && outcome.stderr.contains(reason), "`{line}`: {outcome:?}");
    Ok(())
}

fn begin(here: &Workstation, line: &str) -> Result<Console> {
    Console::of(&mut rmachine(here, line), TIMEOUT)
}

fn begin_on_terminal(here: &Workstation, line: &str) -> Result<Console> {
    let mut script = Command::new("script");
    script.args(["-qefc", &format!(r#"exec "$RMACHINE_BIN" {line}"#), "/dev/null"]);
    Console::of(script.env("RMACHINE_STORAGE_PATH", here.store()).env("SHELL", "/bin/sh"), TIMEOUT)
}

/// Runs one step of a long test. With `STORY_PAUSE=FILE`, a failure creates that file and keeps the computers running.
/// Deleting the file repeats the step with the program that is then at `RMACHINE_BIN`. Emptying the file continues with
/// the next step.
pub(crate) fn step(name: &str, mut work: impl FnMut() -> Result<()>) -> Result<()> {
    loop {
        let start = Instant::now();
        let Err(error) = work() else {
            eprintln!("==== {name}: {} s", start.elapsed().as_secs());
            return Ok(());
        };
        let Some(file) = std::env::var_os("STORY_PAUSE").map(PathBuf::from) else {
            return Err(error.context(name.to_owned()));
        };
        let thread = std::fs::read_link("/proc/thread-self")?;
        std::fs::write(
            &file,
            format!("{name}: {error:#}\nnsenter --net=/proc/{}/ns/net\n", thread.display()),
        )?;
        eventually("the pause ends", TIMEOUT, || std::fs::read(&file).unwrap_or_default().is_empty())?;
        if file.exists() {
            return Ok(());
        }
    }
}
