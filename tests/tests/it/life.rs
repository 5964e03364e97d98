//! Tests the life cycle of a single machine.

use std::os::unix::fs::PermissionsExt as _;
use std::process::{Command, Stdio};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, Result, ensure};
use system_tests::{Workstation, eventually, ran};

#[test]
fn a_machine_is_made_used_stopped_started_and_removed() -> Result<()> {
    let here = Workstation::new()?;
    here.rmachine(&["create", "-d", "qemu", "worker1"])?;
    ensure!(here.rmachine(&["status", "worker1"])?.trim() == "Running");
    let version = here.docker("worker1", &["version"])?;
    ensure!(version.contains("Server:"), "{version}");
    ensure!(here.try_rmachine(&["ssh", "worker1", "exit 7"])?.code == Some(7));
    ensure!(here.rmachine(&["ssh", "worker1", "echo $USER"])?.trim() == "core");
    let ipv6 = here.rmachine(&["ssh", "worker1", "cat /proc/net/tcp6"])?;
    ensure!(ipv6.contains(&format!(":{:04X} ", 2376)), "the engine does not listen on IPv6: {ipv6}");
    build_with_todays_client(&here, "worker1")?;
    here.as_root("worker1", include_str!("../../nesting/busybox.sh"))?;
    here.as_root("worker1", "mkdir -p /data/db /work/a /workspace/a && chmod 700 /work/")?;

    it_stops_and_starts_in_a_moved_store(&here)?;
    ensure!(here.docker("worker1", &["info", "--format", "{{.Name}}"])?.trim() == "worker1");
    let modes = here.rmachine(&["ssh", "worker1", "stat -c %a /data/db /work/ /workspace/a"])?;
    ensure!(modes == "755\n700\n755\n", "{modes}");
    here.rmachine(&["rm", "-y", "worker1"])?;
    ensure!(here.rmachine(&["ls", "-q"])?.is_empty());
    ensure!(!here.machine_dir("worker1").exists());
    Ok(())
}

fn it_stops_and_starts_in_a_moved_store(here: &Workstation) -> Result<()> {
    let moved = here.store().with_extension("moved");
    std::fs::rename(here.store(), &moved)?;
    let rmachine = |words: &[&str]| {
        let mut command = Command::new(here.command(&[]).get_program());
        ran(command.arg("-s").arg(&moved).args(words).stdin(Stdio::null()))
    };
    let story = || {
        ensure!(rmachine(&["ssh", "worker1", "exit 3"])?.code == Some(3));
        for (subcommand, state) in [("stop", "Stopped"), ("start", "Running")] {
            rmachine(&[subcommand, "worker1"])?.stdout_if_ok(subcommand)?;
            ensure!(rmachine(&["status", "worker1"])?.stdout.trim() == state);
        }
        Ok(())
    };
    let outcome = story();
    std::fs::rename(&moved, here.store()).context("the store did not move back")?;
    outcome
}

/// Builds an image with the current Docker client and its buildx plugin, through `rmachine env`.
fn build_with_todays_client(here: &Workstation, machine: &str) -> Result<()> {
    const SCRIPT: &str = r#"
        client=$(readlink -f "$(command -v docker-current)")
        mkdir config c; ln -s "${client%/*}/cli-plugins" config; export DOCKER_CONFIG=$PWD/config
        cp "$(command -v busybox)" c/sh; echo from the client >token
        printf '%s\n' 'FROM scratch' 'COPY sh /bin/' \
            'RUN --mount=type=secret,id=token --mount=type=cache,target=/cache read a </run/secrets/token; echo $a >/made' \
            'CMD read a </made; echo $a' >c/Dockerfile
        "$client" build -t app --secret id=token,src=token c
        "$client" run --rm app"#;
    let env = here.rmachine(&["env", "--shell", "sh", machine])?;
    let project = tempfile::tempdir()?;
    let mut shell = Command::new("sh");
    shell.args(["-ec", &format!("{env}\n{SCRIPT}")]).current_dir(&project).env_remove("DOCKER_BUILDKIT");
    let printed = ran(&mut shell)?.stdout_if_ok("docker build")?;
    ensure!(printed.trim() == "from the client", "{printed}");
    Ok(())
}

#[test]
fn a_killed_machine_is_stopped_at_once_and_starts_again() -> Result<()> {
    let here = Workstation::new()?;
    // Use the oldest supported QEMU, which no other test in CI uses. The clock starts in 1970, as if its battery were
    // dead.
    let qemu = here.store().join("qemu-of-1970");
    std::fs::write(&qemu, "#!/bin/sh\nexec qemu-7 -rtc base=1970-01-01T00:00:00 \"$@\"\n")?;
    std::fs::set_permissions(&qemu, std::fs::Permissions::from_mode(0o755))?;
    let created = here.try_rmachine(&[
        "create",
        "--qemu-program",
        &qemu.to_string_lossy(),
        "--qemu-accel",
        "tcg",
        "worker1",
    ])?;
    for said in [created, here.try_rmachine(&["ls"])?] {
        ensure!(said.code == Some(0), "{said:?}");
        ensure!(said.stderr.contains("emulated") && said.stderr.contains("--qemu-accel tcg"), "{said:?}");
    }
    a_clock_of_1970_keeps_no_client_out(&here)?;
    let killed = ran(Command::new("kill").args(["-9", &here.qemu_pid("worker1")?.to_string()]))?;
    ensure!(killed.code == Some(0), "{killed:?}");
    eventually("ls says Stopped", Duration::from_secs(10), || {
        here.rmachine(&["ls", "--format", "{{.State}}"]).is_ok_and(|state| state.trim() == "Stopped")
    })?;
    here.rmachine(&["start", "worker1"])?;
    ensure!(here.docker("worker1", &["version"])?.contains("Server:"));
    Ok(())
}

fn a_clock_of_1970_keeps_no_client_out(here: &Workstation) -> Result<()> {
    ensure!(here.docker("worker1", &["version"])?.contains("Server:"));
    let seconds = |command: &str| -> Result<u64> {
        let text = here.rmachine(&["ssh", "worker1", command])?;
        text.trim().parse().with_context(|| format!("`{command}` says {text}"))
    };
    let now = seconds("date +%s")?;
    let built = seconds("cat /usr/lib/build-date")?;
    ensure!(now >= built, "the clock shows {now}, the image was built at {built}");
    // However old the image is, the clock must be nearly right, because the machine's certificate was issued today.
    let right = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs();
    ensure!(right.abs_diff(now) < 2 * 3600, "the clock shows {now}, it is {right}");
    Ok(())
}
