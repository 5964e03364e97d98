//! Implements `cargo xtask setup`, which installs the Debian packages that tests and benchmarks need.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail, ensure};
use hostos_api::Arch;
use serde::Deserialize;

use crate::cargo;

/// Flags of `setup`.
#[derive(clap::Args, Default)]
pub(crate) struct Args {
    /// Also fetch the reference programs that benchmarks and comparison tests run
    #[arg(long, alias = "elders")]
    pub(crate) references: bool,
}

#[derive(Deserialize)]
struct Packages {
    install: List,
    unpack: List,
    on_demand: List,
    /// The packages that run machines, by architecture name.
    machines: BTreeMap<String, List>,
    cross: BTreeMap<String, List>,
}

/// Names of packages, each with its reason.
type List = BTreeMap<String, String>;

impl Packages {
    fn read() -> Result<Self> {
        toml::from_str(include_str!("../packages.toml")).context("xtask/packages.toml does not parse")
    }
}

/// Installs the missing packages. Prints nothing if all are installed.
pub(crate) fn run(args: &Args) -> Result<()> {
    let mut packages = Packages::read()?;
    packages.install.extend(packages.machines.remove(Arch::NATIVE.name()).unwrap_or_default());
    install(&packages.install)?;
    ensure_nextest()?;
    if args.references { references() } else { Ok(()) }
}

/// Fetches the reference programs. Call it after [`run`]. It installs nothing on this system, so a build may run at the
/// same time.
pub(crate) fn references() -> Result<()> {
    unpack(&Packages::read()?.unpack)?;
    crate::current_docker::install_clients()?;
    crate::kubernetes::install()?;
    crate::python::install("moto", crate::python::MOTO)?;
    crate::qemus::OLDEST.install()?;
    crate::qemus::CURRENT.install()
}

/// Adds what the container of a CI job lacks. It opens `/dev/kvm` to all users, because tests also start machines as
/// ordinary users who are in no group.
pub(crate) fn runner() -> Result<()> {
    ensure!(
        std::env::var_os("CI").is_some(),
        "this opens /dev/kvm to all users, so it runs only where CI is set"
    );
    cargo::run(Command::new("rustup").args(["component", "add", "clippy", "rustfmt"]))?;
    if !Path::new("/dev/kvm").exists() {
        eprintln!("this runner has no /dev/kvm, so machines are emulated");
        return Ok(());
    }
    cargo::run(Command::new("chmod").args(["a+rw", "/dev/kvm"]))
}

/// Installs a package that only one task or long test needs.
pub(crate) fn on_demand(package: &str) -> Result<()> {
    let entry = Packages::read()?.on_demand.remove_entry(package);
    install(&[entry.with_context(|| format!("xtask/packages.toml does not list {package}"))?].into())
}

/// Installs the packages that are needed to run machines of `arch`.
pub(crate) fn machine_tools(arch: Arch) -> Result<()> {
    install(&Packages::read()?.machines.remove(arch.name()).unwrap_or_default())
}

/// Installs the packages that are needed to cross-compile the programs for `arch`.
pub(crate) fn cross_tools(arch: Arch) -> Result<()> {
    install(&Packages::read()?.cross.remove(arch.name()).unwrap_or_default())
}

/// Returns the directory into which reference programs are unpacked. It has `usr/bin` and `usr/sbin`.
pub(crate) fn references_dir() -> PathBuf {
    cargo::target_dir().join("references")
}

/// Returns `PATH` with the directory of the tests' default QEMU prepended. The reference programs' directories,
/// `/usr/sbin` and `/sbin` are appended.
pub(crate) fn path_with_references() -> std::ffi::OsString {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let references = references_dir();
    let dirs = [crate::qemus::CURRENT.bin_dir()].into_iter().chain(std::env::split_paths(&path)).chain([
        references.join("usr/bin"),
        references.join("usr/sbin"),
        "/usr/sbin".into(),
        "/sbin".into(),
    ]);
    std::env::join_paths(dirs).unwrap_or(path)
}

fn install(packages: &List) -> Result<()> {
    let mut query = Command::new("dpkg-query");
    let listing = cargo::output(query.args(["-W", "-f", "${db:Status-Status} ${Package},${Provides}\n"]))
        .context(
            "this task needs Debian's packages; `demo`, `install` and `test --quick` work on any Linux",
        )?;
    let installed = installed(&listing);
    let missing: Vec<&str> =
        packages.keys().map(String::as_str).filter(|name| !installed.contains(name)).collect();
    apt_install(&missing)
}

/// Installs packages if run as root. Otherwise shows the command to run.
pub(crate) fn apt_install(missing: &[&str]) -> Result<()> {
    if missing.is_empty() {
        return Ok(());
    }
    let line = format!("apt-get install -y --no-install-recommends {}", missing.join(" "));
    if !is_root()? {
        bail!("these Debian packages are missing; run this line as root, then try again:\n  {line}");
    }
    eprintln!("installing {}", missing.join(" "));
    apt(&["update", "-q"])?;
    let mut words = vec!["install", "-y", "-q", "--no-install-recommends"];
    words.extend(missing);
    if apt(&words).is_ok() {
        return Ok(());
    }
    // qemu-utils from backports breaks stable's qemu-system-x86, so install both packages from stable.
    words.extend(["--allow-downgrades", "qemu-utils/bookworm"]);
    apt(&words).with_context(|| format!("could not install packages; try by hand: {line}"))
}

fn apt(words: &[&str]) -> Result<()> {
    let mut command = Command::new("apt-get");
    command.args(words).env("DEBIAN_FRONTEND", "noninteractive").stdin(Stdio::null()).stdout(Stdio::null());
    cargo::run(&mut command)
}

/// Returns the names of the installed packages, and the names that those packages provide. Provided names count because
/// a later release of Debian may have renamed a package.
fn installed(listing: &str) -> BTreeSet<&str> {
    let names =
        listing.lines().filter_map(|line| line.strip_prefix("installed ")).flat_map(|line| line.split(','));
    names.filter_map(|name| name.split_whitespace().next()).collect()
}

pub(crate) fn is_root() -> Result<bool> {
    Ok(cargo::output(Command::new("id").arg("-u"))?.trim() == "0")
}

fn ensure_nextest() -> Result<()> {
    let there = Command::new("cargo-nextest").arg("--version").stdout(Stdio::null()).status().is_ok();
    if there {
        return Ok(());
    }
    eprintln!("installing cargo-nextest (some minutes, once)");
    cargo::run(&mut cargo::cargo(["install", "--locked", "--quiet", "cargo-nextest"]))
}

fn unpack(packages: &List) -> Result<()> {
    let dir = references_dir();
    let marks = dir.join("packages");
    let missing: Vec<&str> =
        packages.keys().map(String::as_str).filter(|name| !marks.join(name).exists()).collect();
    if missing.is_empty() {
        return Ok(());
    }
    std::fs::create_dir_all(&marks).with_context(|| format!("could not make {}", marks.display()))?;
    let debs = dir.join("debs");
    eprintln!("unpacking {}", missing.join(" "));
    let _ = std::fs::remove_dir_all(&debs);
    std::fs::create_dir_all(&debs).with_context(|| format!("could not make {}", debs.display()))?;
    // By default apt downloads as the user `_apt`, who may have no access to the checkout.
    let mut download = Command::new("apt-get");
    download.args(["-o", "APT::Sandbox::User=root", "-q", "download"]).args(&missing);
    cargo::run(download.current_dir(&debs).stdout(Stdio::null()))
        .context("could not download the reference programs; is `apt-get update` up to date?")?;
    for deb in std::fs::read_dir(&debs)? {
        cargo::run(Command::new("dpkg-deb").arg("-x").arg(deb?.path()).arg(&dir))?;
    }
    missing.iter().try_for_each(|package| std::fs::write(marks.join(package), ""))?;
    let _ = std::fs::remove_dir_all(&debs);
    Ok(())
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_package_counts_under_the_names_that_it_provides() {
        let listing =
            "installed libgpgme11t64,libgpgme11 (= 1.24), other\nconfig-files zip,\ninstalled curl,\n";
        assert_eq!(super::installed(listing), ["curl", "libgpgme11", "libgpgme11t64", "other"].into());
    }
}
