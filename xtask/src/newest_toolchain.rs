//! Builds the image with Debian unstable's GCC, glibc and Rust, for the long test that boots it.
//!
//! The compilers run in a chroot, which needs root. The chroot is unpacked again for each build, because Debian
//! unstable changes daily.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use hostos_api::Arch;
use hostos_api::manifest::Flavor;
use images::programs::{self, Profile, Programs, TARGET};
use images::{Options, Series};

use crate::{cargo, private_apt};

/// The packages of the chroot. lld is omitted, so that linking without it is tested too. `base-files` provides the
/// links `/bin` and `/lib`.
const PACKAGES: [&str; 7] = ["base-files", "cargo", "coreutils", "dash", "gcc", "libc6-dev", "rustc"];

/// The script that runs cargo in the chroot, with private mounts. Its arguments are the checkout, the compiler's flags,
/// and cargo's arguments.
const RUN_CARGO: &str = r#"
    checkout=$1
    flags=$2
    shift 2
    mkdir -p dev proc source tmp
    # The scripts of the packages, which create this link, have not run.
    ln -sf gcc usr/bin/cc
    mount --rbind /dev dev
    mount --rbind /proc proc
    mount --bind -o ro "$checkout" source
    exec env -i PATH=/usr/sbin:/usr/bin CARGO_HOME=/cargo CARGO_TARGET_DIR=/target CARGO_ENCODED_RUSTFLAGS="$flags" \
        chroot . sh -ec 'cd /source; cc --version; rustc --version; exec cargo "$@"' sh "$@""#;

/// Writes the image to `image/vm-newest-toolchain`.
pub(crate) fn build_image() -> Result<()> {
    let target = cargo::target_dir();
    let root = target.join("newest-toolchain");
    let mut download = vec!["install", "-y", "--download-only", "--no-install-recommends"];
    download.extend(PACKAGES);
    private_apt::unpack(&root, &["unstable"], &download)?;
    let built = compile(&root)?;

    let mut options = Options::for_workspace(&cargo::root(), &target, Flavor::Vm, built);
    options.output = target.join("image/vm-newest-toolchain");
    let report = |what: &str| eprintln!("    {what}");
    images::build_with(&options, Arch::NATIVE, Series::default(), Profile::Quick, &report)
        .context("could not assemble the release")?;
    fs::remove_dir_all(&root).with_context(|| format!("could not remove {}", root.display()))
}

fn compile(root: &Path) -> Result<Programs> {
    // With a copy of the dependencies, the other cargo needs neither this computer's cache nor its proxy settings.
    let mut vendor = cargo::cargo(["vendor", "--quiet", "--locked", "--respect-source-config"]);
    // uucore needs versioned directory names to find the messages of the core utilities.
    cargo::run(vendor.arg("--versioned-dirs").arg(root.join("vendor")))?;

    let profile = Profile::Quick.name();
    let mut build = Command::new("unshare");
    build.current_dir(root).args(["--mount", "sh", "-ec", RUN_CARGO, "sh"]).arg(cargo::root());
    build.arg(programs::flags(Path::new("/source"), Path::new("/target")));
    build.args(["build", "--frozen", "--profile", profile, "--target", TARGET]);
    build.args(["--config", "source.crates-io.replace-with='vendored'"]);
    build.args(["--config", "source.vendored.directory='/vendor'"]);
    build.args(["--package=hostos-stage1", "--package=hostbox", "--package=engine-shim"]);
    cargo::run(&mut build)?;

    let dir = root.join("target").join(TARGET).join(profile);
    Ok(Programs {
        stage1: dir.join("hostos-stage1"),
        hostbox: dir.join("hostbox"),
        engine_shim: Some(dir.join("engine-shim")),
    })
}
