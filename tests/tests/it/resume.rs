//! Tests a `create` or `start` that is killed or interrupted midway.

use std::os::unix::fs::PermissionsExt as _;
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use system_tests::{Workstation, eventually, processes_naming, ran};

#[test]
fn a_create_that_is_killed_again_and_again_ends_with_one_machine() -> Result<()> {
    let here = Workstation::new()?;
    let kill_after = |ms| {
        let mut create = here.command(&["create", "worker1"]).spawn()?;
        sleep(Duration::from_millis(ms));
        create.kill()?;
        let status = create.wait()?;
        ensure!(matches!(status.code(), None | Some(0)), "create failed within {ms} ms");
        here.rmachine(&["ls", "-f", "{{.State}} {{.Error}}"])
    };
    let is_interrupted = |state: &String| state.contains("create was interrupted");
    let is_finished = |state: &String| state.starts_with("Running") && !is_interrupted(state);
    let mut states = Vec::new();
    for delay in [5, 30, 80, 150, 250, 400, 700, 1500, 3000] {
        // The machine keeps booting between the attempts, so on a fast computer one of the attempts may finish.
        if !states.last().is_some_and(is_finished) {
            states.push(kill_after(delay)?);
        }
    }
    ensure!(states.iter().any(is_interrupted), "{states:?}");
    if !states.last().is_some_and(is_finished) {
        here.rmachine(&["create", "worker1"])?;
    }
    let id = here.rmachine(&["inspect", "-f", "{{.Id}}", "worker1"])?;
    ensure!(processes_naming(id.trim()).len() == 1, "not one QEMU");
    ensure!(here.rmachine(&["status", "worker1"])?.trim() == "Running");
    ensure!(here.docker("worker1", &["version"])?.contains("Server:"));
    here.rmachine(&["rm", "-y", "worker1"])?;
    ensure!(processes_naming(id.trim()).is_empty(), "a QEMU is left");
    Ok(())
}

/// Kills `rmachine WORDS…` while the wrapper from [`slow_qemu`] sleeps at `point`.
fn kill_at(here: &Workstation, point: &str, words: &[&str]) -> Result<()> {
    let marker = here.store().join(point);
    std::fs::write(&marker, "")?;
    let mut command = here.command(words).spawn()?;
    let reached = eventually("QEMU is spawned", Duration::from_secs(60), || !marker.exists());
    command.kill()?;
    command.wait()?;
    reached
}

/// Writes a wrapper that sleeps before or after QEMU initialises, if the store has a file named `before` or `after`.
/// The wrapper removes that file when it begins to sleep.
fn slow_qemu(here: &Workstation) -> Result<String> {
    const SCRIPT: &str = r#"#!/bin/sh
        [ "$1" = --version ] && exec qemu-system-x86_64 "$@"
        store=$(dirname "$0")
        if rm "$store/before" 2>/dev/null; then sleep 1; fi
        qemu-system-x86_64 "$@" || exit
        exec 2>/dev/null
        if rm "$store/after"; then exec sleep 1; fi"#;
    let path = here.store().join("slow-qemu");
    std::fs::write(&path, SCRIPT)?;
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755))?;
    Ok(path.display().to_string())
}

#[test]
fn rm_ends_a_qemu_that_has_no_pid_file_yet() -> Result<()> {
    let here = Workstation::new()?;
    kill_at(&here, "before", &["create", "--qemu-program", &slow_qemu(&here)?, "worker1"])?;
    let id = here.rmachine(&["inspect", "-f", "{{.Id}}", "worker1"])?;
    ensure!(here.rmachine(&["status", "worker1"])?.trim() == "Starting");
    here.rmachine(&["rm", "-y", "worker1"])?;
    ensure!(processes_naming(id.trim()).is_empty(), "a QEMU is left");
    Ok(())
}

#[test]
fn a_command_that_is_killed_while_it_launches_qemu_can_be_repeated() -> Result<()> {
    let here = Workstation::new()?;
    let shared = tempfile::tempdir()?;
    std::fs::write(shared.path().join("file"), "shared")?;
    let mount = format!("{}:/mnt/shared", shared.path().display());
    let create = ["create", "--qemu-program", &slow_qemu(&here)?, "--mount", &mount, "worker1"];
    let start = ["start", "worker1"];
    for (point, words) in [("before", &create[..]), ("before", &start), ("after", &start)] {
        kill_at(&here, point, words)?;
        ensure!(here.rmachine(&["status", "worker1"])?.trim() == "Starting", "{point} {words:?}");
        here.rmachine(words)?;
        ensure!(here.as_root("worker1", "cat /mnt/shared/file")? == "shared");
        here.rmachine(&["stop", "worker1"])?;
    }
    kill_at(&here, "after", &start)?;
    here.rmachine(&["stop", "worker1"])?;
    ensure!(here.rmachine(&["status", "worker1"])?.trim() == "Stopped");
    Ok(())
}

#[test]
fn ctrl_c_in_the_middle_leaves_nothing() -> Result<()> {
    let here = Workstation::new()?;
    let mut create = here.command(&["create", "worker1"]).stderr(Stdio::null()).spawn()?;
    let pid_file = here.machine_dir("worker1").join("qemu.pid");
    eventually("QEMU runs", Duration::from_secs(20), || pid_file.exists())?;
    let id = here.rmachine(&["inspect", "-f", "{{.Id}}", "worker1"])?;
    ran(Command::new("kill").args(["-INT", &create.id().to_string()]))?.stdout_if_ok("kill")?;
    let began = Instant::now();
    ensure!(create.wait()?.code() == Some(130));
    ensure!(began.elapsed() < Duration::from_secs(5), "it took {:?}", began.elapsed());
    ensure!(here.rmachine(&["ls", "-q"])?.is_empty());
    ensure!(processes_naming(id.trim()).is_empty(), "a QEMU is left");
    Ok(())
}

#[test]
fn a_store_that_is_full_is_told_of_before_anything_is_made() -> Result<()> {
    let here = Workstation::new()?;
    // Size the store so that it holds the image and little else.
    let files = std::fs::read_dir(system_tests::image().context("there is no image")?)?;
    let image: u64 = files.flatten().filter_map(|file| Some(file.metadata().ok()?.len())).sum();
    let size = image + (2 << 20);
    let script = format!("mount -t tmpfs -o size={size} tmpfs \"$1\" && shift && exec \"$@\"");
    let create = here.command(&["create", "worker1"]);
    let mut unshare = Command::new("unshare");
    unshare.args(["--map-root-user", "--mount", "sh", "-c", &script, "sh"]).arg(here.store());
    unshare.arg(create.get_program()).args(create.get_args());
    let output = ran(unshare.stdin(Stdio::null())).context("unshare is part of Debian's base")?;
    ensure!(output.code == Some(3), "{output:?}");
    ensure!(
        output.stderr.contains("is full") && output.stderr.contains("hint: make room"),
        "{}",
        output.stderr
    );
    Ok(())
}
