//! The life of one machine.

use std::time::Duration;

use anyhow::{Result, ensure};
use system_tests::{Workstation, eventually};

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

    here.rmachine(&["stop", "worker1"])?;
    ensure!(here.rmachine(&["status", "worker1"])?.trim() == "Stopped");
    here.rmachine(&["start", "worker1"])?;
    ensure!(here.docker("worker1", &["info", "--format", "{{.Name}}"])?.trim() == "worker1");
    let modes = here.rmachine(&["ssh", "worker1", "stat -c %a /data/db /work/ /workspace/a"])?;
    ensure!(modes == "755\n700\n755\n", "{modes}");
    here.rmachine(&["rm", "-y", "worker1"])?;
    ensure!(here.rmachine(&["ls", "-q"])?.is_empty());
    ensure!(!here.machine_dir("worker1").exists());
    Ok(())
}

/// Through `rmachine env`, with buildx as a plugin.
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
    let mut shell = std::process::Command::new("sh");
    shell.args(["-ec", &format!("{env}\n{SCRIPT}")]).current_dir(&project).env_remove("DOCKER_BUILDKIT");
    let printed = system_tests::ran(&mut shell)?.stdout_if_ok("docker build")?;
    ensure!(printed.trim() == "from the client", "{printed}");
    Ok(())
}

#[test]
fn a_killed_machine_is_stopped_at_once_and_starts_again() -> Result<()> {
    let here = Workstation::new()?;
    // On the oldest supported QEMU: all other tests of CI use the current one.
    let created =
        here.try_rmachine(&["create", "--qemu-program", "qemu-7", "--qemu-accel", "tcg", "worker1"])?;
    for said in [created, here.try_rmachine(&["ls"])?] {
        ensure!(said.code == Some(0), "{said:?}");
        ensure!(said.stderr.contains("emulated") && said.stderr.contains("--qemu-accel tcg"), "{said:?}");
    }
    let killed = system_tests::ran(
        std::process::Command::new("kill").args(["-9", &here.qemu_pid("worker1")?.to_string()]),
    )?;
    ensure!(killed.code == Some(0), "{killed:?}");
    eventually("ls says Stopped", Duration::from_secs(10), || {
        here.rmachine(&["ls", "--format", "{{.State}}"]).is_ok_and(|state| state.trim() == "Stopped")
    })?;
    here.rmachine(&["start", "worker1"])?;
    ensure!(here.docker("worker1", &["version"])?.contains("Server:"));
    Ok(())
}
