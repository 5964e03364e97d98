//! The arm64 part of `cargo xtask test`. Every full run type-checks for arm64, and `--arch arm64` runs the unit tests
//! under qemu-user.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result};
use hostos_api::Arch;
use images::programs;

use crate::workspace::{Package, Workspace};
use crate::{cargo, cross, current_docker, setup};

const ARCH: Arch = Arch::Arm64;

/// The crates that every full run type-checks for arm64, because they have architecture-specific code or numbered
/// system calls. `tidy` confines such code to these crates and a few exempt files. The crates must not depend on C
/// code, which would need the cross compiler and take minutes.
pub(crate) const CHECKED: &[&str] = &[
    "engine/engine-runtime",
    "engine/engine-shim",
    "hostos/units/hostos-units",
    "machine/drivers/kvm-probe",
];

/// The unit tests that qemu-user cannot run, each identified by a substring of its name.
const NEED_A_KERNEL: &[&str] = &[
    // qemu-user does not pass the `bpf` system call to the kernel.
    "bpf::tests::the_kernel_accepts",
    // qemu-user emulates `/proc/self/stat`, with most fields set to zero.
    "tests::a_process_knows_itself",
];

/// Type-checks [`CHECKED`] and all that it uses.
pub(crate) fn check() -> Result<()> {
    let flags = cross::prepare_check(ARCH)?;
    let mut check = cargo::cargo(["check", "--quiet", "--target", ARCH.rust_target(), "--target-dir"]);
    // Use a separate target directory, so that the check does not wait for another build's lock.
    check.arg(cargo::target_dir().join("check-arm64"));
    for directory in CHECKED {
        check.args(["--package", directory.rsplit('/').next().unwrap_or_default()]);
    }
    cargo::run(check.env("CARGO_ENCODED_RUSTFLAGS", flags).env("CARGO_INCREMENTAL", "0"))
}

/// Selects the unit tests that this computer can run.
pub(crate) fn filterset() -> String {
    match programs::emulator(ARCH) {
        Some(_) => format!("not test(/{}/)", NEED_A_KERNEL.join("|")),
        None => "all()".to_owned(),
    }
}

/// Builds the command `cargo nextest VERB` for the unit tests of the engine and the store.
///
/// These tests are built without optimisation. An optimised build could reuse little of the image's build anyway,
/// because the tests' dependencies enable further features.
pub(crate) fn nextest(verb: &str) -> Result<Command> {
    cross::prepare(ARCH)?;
    let mut tests = programs::cargo(ARCH, &cargo::root(), &cargo::target_dir())?;
    tests.args(["nextest", verb, "--lib", "--target", ARCH.rust_target()]);
    for package in Workspace::read()?.ours.iter().filter(|package| has_unit_tests(package)) {
        tests.args(["--package", &package.name]);
    }
    if let Some(emulator) = programs::emulator(ARCH) {
        // Debian 12's qemu-user lacks `openat2`, through which the engine opens every path of a container.
        let emulator =
            current_docker::debian13("debian13-qemu", &["qemu-user"], &format!("usr/bin/{emulator}"))?;
        tests.env("CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_RUNNER", emulator);
    }
    tests.env("CARGO_INCREMENTAL", "0");
    Ok(tests)
}

fn has_unit_tests(package: &Package) -> bool {
    ["engine", "kv"].contains(&package.area().as_str())
        && !package.name.ends_with("-bench")
        && package.targets.iter().any(|target| target.test && target.kind == ["lib"])
}

/// Fetches Debian's static busybox for 64-bit and 32-bit Arm, as the reference programs `busybox-ARCH`.
pub(crate) fn fetch_busybox() -> Result<()> {
    let cache = crate::image::package_cache();
    for arch in ["arm64", "armhf"] {
        let destination = setup::references_dir().join(format!("busybox-{arch}"));
        if !destination.exists() {
            let files =
                images::foreign_package("busybox-static", arch, &cache, &|what| eprintln!("    {what}"))?;
            fs::hard_link(files.join("bin/busybox"), &destination)
                .with_context(|| format!("could not create {}", destination.display()))?;
        }
    }
    Ok(())
}
