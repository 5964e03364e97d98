//! Tests everyday tasks on one arm64 machine.

use std::fs;

use anyhow::{Result, ensure};
use system_tests::Workstation;

use super::{on, workstation};

#[test]
fn a_machine_runs_containers_builds_shares_a_directory_and_stops() -> Result<()> {
    let here = workstation()?;
    here.sh(
        "mkdir site; echo first > site/page; rmachine create --arch arm64 --timeout 400 --mount ~/site m",
    )?;
    let seen =
        on(&here, "m", "docker info --format {{.Architecture}}; docker version --format {{.Server.Arch}}")?;
    ensure!(seen == "aarch64\narm64\n", "{seen}");
    on(
        &here,
        "m",
        "docker import arm64/root.tar box; docker import --platform linux/arm/v7 armhf/root.tar box32",
    )?;

    // Run all steps even if one fails, because booting again for another run is slow.
    let steps = [
        is_confined(&here, "box"),
        is_confined(&here, "--platform linux/arm/v7 box32"),
        builds(&here),
        shares(&here),
        stops_cleanly(&here),
    ];
    let failures: Vec<_> =
        steps.into_iter().filter_map(Result::err).map(|error| format!("{error:#}")).collect();
    ensure!(failures.is_empty(), "{}", failures.join("\n\n"));
    Ok(())
}

/// Checks that the default seccomp profile applies, by trying to create a user namespace in a container. Without the
/// profile, the attempt succeeds.
fn is_confined(here: &Workstation, image: &str) -> Result<()> {
    let script = "grep Seccomp: /proc/self/status; unshare -U true 2>&1 && echo allowed; true";
    let run = |flags: &str| on(here, "m", &format!("docker run --rm {flags} {image} sh -c '{script}'"));
    let confined = run("")?;
    let free = run("--security-opt seccomp=unconfined")?;
    ensure!(
        confined.starts_with("Seccomp:\t2\n") && confined.contains("not permitted"),
        "{image}: {confined}"
    );
    ensure!(free == "Seccomp:\t0\nallowed\n", "{image}: {free}");
    Ok(())
}

fn builds(here: &Workstation) -> Result<()> {
    let script = r"mkdir app; printf 'FROM box\nARG TARGETARCH\nRUN echo $TARGETARCH $(uname -m) > /built\n' > app/Dockerfile
        docker build -t app app >&2
        docker run --rm app cat /built; docker image inspect -f {{.Architecture}} app";
    let seen = on(here, "m", script)?;
    ensure!(seen == "arm64 aarch64\narm64\n", "{seen}");
    Ok(())
}

/// Checks that shared directories work across architectures, although the values of the `open` flags differ. arm64's
/// `O_LARGEFILE`, which every `open` sets, has the value of x86's `O_NOFOLLOW`, and arm64's `O_DIRECT` has that of
/// x86's `O_DIRECTORY`.
fn shares(here: &Workstation) -> Result<()> {
    let script = "cd /site; cat page; echo second >> page; mkdir made; ln -s ../page made/link; \
                  dd if=made/link of=made/copy iflag=direct bs=4096 status=none; ls made";
    let seen = on(here, "m", &format!("docker run --rm -v ~/site:/site box sh -ec '{script}'"))?;
    ensure!(seen == "first\ncopy\nlink\n", "{seen}");
    ensure!(fs::read_to_string(here.home().join("site/made/copy"))? == "first\nsecond\n");
    Ok(())
}

/// Checks that a container is notified of the shutdown, and that the machine powers itself off.
fn stops_cleanly(here: &Workstation) -> Result<()> {
    let script = r#"trap "echo > /site/stopped; exit" TERM; echo > /site/started; sleep 1d & wait"#;
    on(here, "m", &format!("docker run -d -v ~/site:/site box sh -c '{script}'"))?;
    system_tests::eventually("the container starts", super::TIMEOUT, || {
        here.home().join("site/started").exists()
    })?;
    let stop = here.try_rmachine(&["stop", "m"])?;
    ensure!(stop.code == Some(0) && !stop.stderr.contains("warning"), "{stop:?}");
    ensure!(here.rmachine(&["status", "m"])?.trim() == "Stopped");
    ensure!(here.home().join("site/stopped").exists(), "the container got no SIGTERM");
    Ok(())
}
