//! Checks the prerequisites for building and running rmachine on any Linux, before the long build. `setup` handles the
//! tests' packages.
//!
//! Each prerequisite is probed directly, so it does not matter how a program was installed. Package names are used only
//! to install what is missing.

use std::fs;
use std::process::Command;

use anyhow::{Result, ensure};
use hostos_api::Arch;

use crate::{cargo, image, setup};

#[derive(Clone, Copy)]
pub(crate) enum Need {
    /// A C toolchain with a static C library.
    CToolchain,
    Curl,
    Gpgv,
    Qemu,
    Dpkg,
    Git,
    DockerClient,
}

/// Distributions that share a package manager and the names of packages.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Family {
    Debian,
    Fedora,
    ArchLinux,
}

/// Checks the prerequisites of an image build, and those in `also`. As root on a Debian-based system, installs what is
/// missing.
pub(crate) fn check(also: &[Need]) -> Result<()> {
    let mut missing = [&[Need::CToolchain], also].concat();
    if !images::uses_apt(&image::package_cache()) {
        missing.extend([Need::Curl, Need::Gpgv]);
    }
    missing.retain(|need| !need.is_met());
    if Family::of(&os_release()) == Some(Family::Debian) && setup::is_root()? {
        setup::apt_install(&packages(&missing, Family::Debian, Arch::NATIVE))?;
        missing.retain(|need| !need.is_met());
    }
    ensure!(missing.is_empty(), "{}", advice(&missing));
    eprintln!("    reading Debian's package lists, for the image's kernel and boot loader");
    Ok(images::check_archive(&image::package_cache())?)
}

/// Names what is missing, and the command that installs it on this computer.
pub(crate) fn advice(missing: &[Need]) -> String {
    advice_for(missing, &os_release(), Arch::NATIVE)
}

fn advice_for(missing: &[Need], os_release: &str, arch: Arch) -> String {
    let names: Vec<&str> = missing.iter().map(|need| need.name(arch)).collect();
    let hint = match Family::of(os_release) {
        Some(family) => format!("sudo {} {}", family.installer(), packages(missing, family, arch).join(" ")),
        None => "install that with your distribution's package manager".to_owned(),
    };
    format!("this computer lacks {}\nhint: {hint}", names.join(", "))
}

fn packages(needs: &[Need], family: Family, arch: Arch) -> Vec<&'static str> {
    needs.iter().flat_map(|need| need.packages(family, arch).split(' ')).collect()
}

impl Need {
    pub(crate) fn is_met(self) -> bool {
        match self {
            Self::CToolchain => {
                let source = "#include <stdio.h>\nint main(void) { return puts(\"\"); }\n";
                compile(Command::new("cc").args(["-static", "-lm"]), "probe.c", source).is_ok()
            }
            program => cargo::which(program.name(Arch::NATIVE)).is_some(),
        }
    }

    fn name(self, arch: Arch) -> &'static str {
        match self {
            Self::CToolchain => "a C compiler with a static C library",
            Self::Curl => "curl",
            Self::Gpgv => "gpgv",
            Self::Qemu if arch == Arch::Amd64 => "qemu-system-x86_64",
            Self::Qemu => "qemu-system-aarch64",
            Self::Dpkg => "dpkg-deb",
            Self::Git => "git",
            Self::DockerClient => "docker",
        }
    }

    fn packages(self, family: Family, arch: Arch) -> &'static str {
        let [debian, fedora, arch_linux] = match self {
            Self::CToolchain => ["gcc libc6-dev", "gcc glibc-static", "gcc"],
            Self::Curl => ["curl ca-certificates", "curl", "curl"],
            Self::Gpgv => ["gpgv", "/usr/bin/gpgv", "gnupg"],
            Self::Qemu if arch == Arch::Amd64 => ["qemu-system-x86"; 3],
            Self::Qemu => ["qemu-system-arm", "qemu-system-aarch64", "qemu-system-aarch64"],
            Self::Dpkg => ["dpkg"; 3],
            Self::Git => ["git"; 3],
            Self::DockerClient => ["docker.io", "docker-cli", "docker"],
        };
        match family {
            Family::Debian => debian,
            Family::Fedora => fedora,
            Family::ArchLinux => arch_linux,
        }
    }
}

impl Family {
    fn of(os_release: &str) -> Option<Self> {
        let values =
            os_release.lines().filter_map(|line| line.strip_prefix("ID=").or(line.strip_prefix("ID_LIKE=")));
        values.flat_map(|value| value.split(['"', '\'', ' '])).find_map(|id| match id {
            "debian" | "ubuntu" => Some(Self::Debian),
            "fedora" => Some(Self::Fedora),
            "arch" => Some(Self::ArchLinux),
            _ => None,
        })
    }

    fn installer(self) -> &'static str {
        match self {
            Self::Debian => "apt-get install",
            Self::Fedora => "dnf install",
            Self::ArchLinux => "pacman -S --needed",
        }
    }
}

fn os_release() -> String {
    fs::read_to_string("/etc/os-release")
        .or_else(|_| fs::read_to_string("/usr/lib/os-release"))
        .unwrap_or_default()
}

fn compile(compiler: &mut Command, file: &str, source: &str) -> Result<()> {
    let dir = tempfile::tempdir()?;
    fs::write(dir.path().join(file), source)?;
    let output = compiler.arg(dir.path().join(file)).arg("-o").arg(dir.path().join("probe")).output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_distribution_gets_its_own_command() {
        for (os_release, hint) in [
            ("VERSION_ID=\"13\"\nID=debian", "sudo apt-get install gcc libc6-dev qemu-system-x86"),
            ("ID=pop\nID_LIKE=\"ubuntu debian\"", "sudo apt-get install gcc libc6-dev qemu-system-x86"),
            ("ID=fedora", "sudo dnf install gcc glibc-static qemu-system-x86"),
            ("ID='manjaro'\nID_LIKE='arch'", "sudo pacman -S --needed gcc qemu-system-x86"),
            ("ID=nixos\nBUILD_ID=arch", "install that with your distribution's package manager"),
        ] {
            let advice = advice_for(&[Need::CToolchain, Need::Qemu], os_release, Arch::Amd64);
            assert!(advice.ends_with(&format!("C library, qemu-system-x86_64\nhint: {hint}")), "{advice}");
        }
    }
}
