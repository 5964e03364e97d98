//! Checks the installed QEMU's version. Clusters need 7.2 for `-netdev stream`, which connects a machine to the
//! cluster's switch. An emulated arm64 machine needs 7.2 for its CPU model.

use std::io::{self, Read as _};
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use machine_core::driver::DriverError;
use scaled_timeout::scaled;

use crate::config::{Network, QemuConfig};

type Version = (u32, u32);

const FOR_CLUSTERS: Version = (7, 2);
const FOR_ARM_EMULATION: Version = (7, 2);
const LIMIT: Duration = Duration::from_secs(10);

/// Checks that this QEMU supports the machine's kind of network.
pub(crate) fn check(program: &Path, config: &QemuConfig) -> Result<(), DriverError> {
    if config.network != Network::Cluster {
        return Ok(());
    }
    match installed(program)? {
        Some((major, minor)) if (major, minor) < FOR_CLUSTERS => Err(DriverError::check(format!(
            "clusters need QEMU {}.{}; {} is {major}.{minor}",
            FOR_CLUSTERS.0,
            FOR_CLUSTERS.1,
            program.display()
        ))
        .hint("install a newer QEMU, or name one with `--qemu-program`; single machines work with this one")),
        _ => Ok(()),
    }
}

/// Checks that this QEMU can emulate the CPU of an arm64 machine.
pub(crate) fn check_arm_emulation(program: &Path) -> Result<(), DriverError> {
    let Some((major, minor)) = installed(program)?.filter(|found| *found < FOR_ARM_EMULATION) else {
        return Ok(());
    };
    let needed = FOR_ARM_EMULATION;
    let program = program.display();
    Err(DriverError::check(format!(
        "emulated arm64 machines need QEMU {}.{}; {program} is {major}.{minor}",
        needed.0, needed.1
    ))
    .hint("install a newer QEMU, or name one with `--qemu-program`"))
}

pub(crate) fn installed(program: &Path) -> Result<Option<Version>, DriverError> {
    let output = query(program).map_err(|error| {
        DriverError::check(format!("`{} --version` does not work", program.display()))
            .source(error)
            .hint("name a working QEMU with `--qemu-program`")
    })?;
    tracing::debug!(said = output, "QEMU's version");
    Ok(parse(&output))
}

/// Parses a line such as `QEMU emulator version 7.2.22 (Debian 1:7.2+dfsg-7+deb12u18)`.
fn parse(output: &str) -> Option<Version> {
    let (_, version) = output.split_once("version ")?;
    let mut numbers = version.split(|letter: char| !letter.is_ascii_digit());
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

fn query(program: &Path) -> io::Result<String> {
    let mut child = Command::new(program)
        .arg("--version")
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()?;
    let start = Instant::now();
    // The output is only two lines, so it fits in the pipe and can be read after the child exits.
    while child.try_wait()?.is_none() {
        if start.elapsed() > scaled(LIMIT) {
            child.kill()?;
            child.wait()?;
            return Err(io::Error::new(
                io::ErrorKind::TimedOut,
                format!("no answer within {} s", scaled(LIMIT).as_secs()),
            ));
        }
        thread::sleep(Duration::from_millis(5));
    }
    let mut output = String::new();
    if let Some(stdout) = child.stdout {
        stdout.take(4096).read_to_string(&mut output)?;
    }
    Ok(output)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt as _;

    use machine_core::driver::ErrorKind;
    use uuid::Uuid;

    use super::*;

    #[test]
    fn versions_are_read_as_distributions_print_them() {
        for (output, version) in [
            ("QEMU emulator version 6.2.0 (Debian 1:6.2+dfsg-2ubuntu6.24)\nCopyright", Some((6, 2))),
            ("QEMU emulator version 7.2.22 (Debian 1:7.2+dfsg-7+deb12u18+b3)", Some((7, 2))),
            ("QEMU emulator version 10.0.2", Some((10, 0))),
            ("QEMU emulator version 9.1.91 (v9.2.0-rc1)", Some((9, 1))),
            ("something else", None),
        ] {
            assert_eq!(parse(output), version, "{output}");
        }
    }

    #[test]
    fn an_old_qemu_is_refused_for_clusters_and_arm_emulation_only() {
        let dir = tempfile::tempdir().expect("a directory");
        let program = |version: &str| {
            let path = dir.path().join(version);
            fs::write(&path, format!("#!/bin/sh\necho QEMU emulator version {version}\n")).expect("written");
            fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).expect("executable");
            path
        };
        let mut config = QemuConfig::new("w1", Uuid::from_u128(1), "x");
        check(&program("6.2.0"), &config).expect("a single machine needs no switch");
        config.network = Network::Cluster;
        for old in ["6.2.0", "7.0.0", "7.1.0"] {
            let error = check(&program(old), &config).expect_err("too old");
            assert_eq!(error.kind, ErrorKind::Check);
            assert!(error.message.contains("need QEMU 7.2") && error.message.contains(old), "{error}");
        }
        for new in ["7.2.0", "8.0.0", "10.1.0"] {
            check(&program(new), &config).expect("new enough");
        }
        assert!(
            check_arm_emulation(&program("7.1.0")).is_err() && check_arm_emulation(&program("7.2.0")).is_ok()
        );
        assert!(check(&dir.path().join("gone"), &config).is_err());
    }
}
