//! An amd64 machine that runs and builds Arm images, with the emulators that rmachine downloads from this host's mirror.

use anyhow::{Result, ensure};
use system_tests::Registry;

use super::{on, workstation};

const CREATE: &str = r#"
    export RMACHINE_DEBIAN_MIRROR=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | head -1)
    rmachine create --emulate --engine-insecure-registry REGISTRY m"#;

const BUILD: &str = r#"
    mkdir app; cp root.tar app/amd64.tar; cp arm64/root.tar app/arm64.tar; cp armhf/root.tar app/arm.tar
    printf '%s\n' 'FROM scratch' 'ARG TARGETARCH' 'ADD $TARGETARCH.tar /' 'RUN uname -m >/built' >app/Dockerfile
    docker build --platform linux/amd64,linux/arm64,linux/arm/v7 --push -t REGISTRY/app app
    docker rmi REGISTRY/app >&2
    for platform in amd64 arm/v7 arm64; do
        docker run --rm --platform linux/$platform REGISTRY/app sh -c 'echo $(cat /built) $(uname -m)'
    done
    docker tag REGISTRY/app foreign
    printf '%s\n' 'services:' '  one: {image: foreign, platform: linux/arm64, network_mode: none}' >app/compose.yaml
    docker compose -f app/compose.yaml run --rm -T one uname -m"#;

const RESTARTED: &str = "
    for _ in $(seq 60); do docker exec kept uname -m && break; sleep 1; done
    docker inspect -f '{{.RestartCount}}' kept";

/// A script that does what tonistiigi/binfmt does: it mounts binfmt_misc itself, registers its own emulator, and
/// unmounts.
const INSTALLER: &str = r#"
    docker import root.tar native >&2
    docker run --rm --privileged -v /opt/kept:/kept native sh -ec '
        cp /kept/aarch64-binfmt-P /; at=/proc/sys/fs/binfmt_misc
        mount -t binfmt_misc binfmt_misc $at
        printf %s ":qemu-aarch64:M:18:\xb7\x00::/aarch64-binfmt-P:CFP" >$at/register
        umount $at'"#;

#[test]
fn one_setting_runs_and_builds_arm_images() -> Result<()> {
    let here = workstation()?;
    let registry = Registry::start()?;
    let named = |script: &str| script.replace("REGISTRY", &registry.from_machine());
    here.sh(&named(CREATE))?;
    let platforms = on(&here, "m", "docker buildx inspect | grep Platforms")?;
    ensure!(platforms.contains("linux/arm64") && platforms.contains("linux/arm/v7"), "{platforms}");
    let built = on(&here, "m", &named(BUILD))?;
    ensure!(built.trim() == "x86_64 x86_64\narmv7l armv7l\naarch64 aarch64\naarch64", "{built}");

    // The emulators are there before the engine starts its containers.
    on(&here, "m", "docker run -d --name kept --init --restart always --network none foreign sleep 999")?;
    here.rmachine(&["restart", "m"])?;
    let restarted = on(&here, "m", RESTARTED)?;
    ensure!(restarted.trim() == "aarch64\n0", "{restarted}");

    let run = || on(&here, "m", "docker run --rm --network none foreign uname -m");
    here.rmachine(&["set", "--emulate", "m"])?;
    here.rmachine(&["ssh", "m", "sudo cp -r /opt/rmachine/emulators /opt/kept"])?;
    here.rmachine(&["set", "--emulate=false", "m"])?;
    let refused = format!("{:?}", run());
    ensure!(refused.contains("rmachine set --emulate"), "{refused}");

    // Run the installer after a boot without `--emulate`, when only the image itself has mounted binfmt_misc.
    on(&here, "m", "docker rm -f kept")?;
    here.rmachine(&["restart", "m"])?;
    ensure!(run().is_err(), "the emulators are back");
    on(&here, "m", INSTALLER)?;
    here.rmachine(&["set", "--emulate=false", "m"])?;
    ensure!(run()?.trim() == "aarch64");
    Ok(())
}
