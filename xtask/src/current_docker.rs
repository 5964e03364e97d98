//! Installs a current Docker under `target/references` for tests and benchmarks. This includes the client with buildx
//! and compose, and the Debian 13 programs that the benchmarks compare against.
//!
//! The client is in PATH as the link `docker-current`. The directory `cli-plugins` is next to the link's target.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::{cargo, fetch, private_apt, setup};

/// A program's conda-forge package and its upstream download.
struct Program {
    package: &'static str,
    version: &'static str,
    /// The download URL, in which `{}` is replaced by the version.
    url: &'static str,
    sha256: &'static str,
}

const CLI: Program = Program {
    package: "docker-cli",
    version: "29.5.2",
    url: "https://download.docker.com/linux/static/stable/x86_64/docker-{}.tgz",
    sha256: "6d81a5be56232d9cc047e60b7110a087793536ae5a8b465719cd303f05fc56ec",
};
const BUILDX: Program = Program {
    package: "docker-buildx",
    version: "0.34.1",
    url: "https://github.com/docker/buildx/releases/download/v{}/buildx-v{}.linux-amd64",
    sha256: "f1332ddb9010bd0b72628266c3a906d9a6979848033df4c8d9bd2cd113bae12b",
};
const COMPOSE: Program = Program {
    package: "docker-compose",
    version: "5.5.1",
    url: "https://github.com/docker/compose/releases/download/v{}/docker-compose-linux-x86_64",
    sha256: "db1889184726840f75c4f9c001048430d4f25b3be3cb084d3ddd762bc0aed576",
};

/// Installs the client and its plugins, unless these versions are there.
pub(crate) fn install_clients() -> Result<()> {
    let references = setup::references_dir();
    let name = format!("docker-{}-{}-{}", CLI.version, BUILDX.version, COMPOSE.version);
    let dir = references.join(&name);
    let link = references.join("usr/bin/docker-current");
    let target = Path::new("../..").join(&name).join("docker");
    if link.read_link().is_ok_and(|linked| linked == target) && link.exists() {
        return Ok(());
    }
    eprintln!("installing Docker's client {} with buildx and compose", CLI.version);
    let _ = fs::remove_dir_all(&dir);
    for needed in [dir.join("cli-plugins"), references.join("usr/bin")] {
        fs::create_dir_all(&needed).with_context(|| format!("could not create {}", needed.display()))?;
    }
    if fetch::has_micromamba() { from_conda_forge(&dir) } else { from_releases(&dir) }?;
    let _ = fs::remove_file(&link);
    symlink(target, &link).with_context(|| format!("could not create {}", link.display()))
}

fn from_conda_forge(dir: &Path) -> Result<()> {
    let destinations = [
        ("docker", "docker"),
        ("docker-compose", "cli-plugins/docker-compose"),
        ("docker-buildx", "cli-plugins/buildx"),
    ];
    fetch::from_conda_forge(
        dir,
        &[CLI, BUILDX, COMPOSE].map(|it| format!("{}={}", it.package, it.version)),
        &destinations,
    )?;
    // This build of buildx reports version 0.0.0, which compose refuses.
    let metadata = serde_json::json!({
        "SchemaVersion": "0.1.0",
        "Vendor": "Docker Inc.",
        "Version": format!("v{}", BUILDX.version),
        "ShortDescription": "Docker Buildx",
    });
    let script = format!(
        "#!/bin/sh\nif [ \"$1\" = docker-cli-plugin-metadata ]; then echo '{metadata}'; exit; fi\n\
         exec \"${{0%/*}}/buildx\" \"$@\"\n"
    );
    let wrapper = dir.join("cli-plugins/docker-buildx");
    fs::write(&wrapper, script).with_context(|| format!("could not write {}", wrapper.display()))?;
    fetch::make_executable(&wrapper)
}

fn from_releases(dir: &Path) -> Result<()> {
    for plugin in [BUILDX, COMPOSE] {
        let path = dir.join("cli-plugins").join(plugin.package);
        download(&plugin, &path)?;
        fetch::make_executable(&path)?;
    }
    let archive = dir.join("docker.tgz");
    download(&CLI, &archive)?;
    let mut tar = Command::new("tar");
    cargo::run(tar.args(["-xzf", "docker.tgz", "--strip-components=1", "docker/docker"]).current_dir(dir))?;
    fs::remove_file(&archive).with_context(|| format!("could not remove {}", archive.display()))
}

fn download(program: &Program, path: &Path) -> Result<()> {
    fetch::download(&program.url.replace("{}", program.version), program.sha256, path)
}

/// Installs Debian 13's dockerd, and returns its path. It uses the runc of the other reference programs, because Debian
/// 13's runc needs a newer C library.
pub(crate) fn dockerd() -> Result<PathBuf> {
    debian13("debian13", &["docker.io", "containerd"], "usr/sbin/dockerd")
}

/// Installs Debian 13's Podman with crun, and returns Podman's path. To run them, engine-bench overlays their libraries
/// on `/usr` in a private mount namespace.
pub(crate) fn podman() -> Result<PathBuf> {
    let packages = "podman crun conmon netavark golang-github-containers-common golang-github-containers-image libc6 \
        libgpgme11t64 libassuan9 libgpg-error0 libsubid5 libglib2.0-0t64 libatomic1 libyajl2 libseccomp2";
    debian13("debian13-podman", &packages.split_whitespace().collect::<Vec<_>>(), "usr/bin/podman")
}

/// Unpacks Debian 13 packages into a directory of reference programs, unless that was done before. Returns the path of
/// `program`.
pub(crate) fn debian13(directory: &str, packages: &[&str], program: &str) -> Result<PathBuf> {
    let dir = setup::references_dir().join(directory);
    let program = dir.join(program);
    let apt = dir.join("apt");
    if program.exists() && !apt.exists() {
        return Ok(program);
    }
    eprintln!("unpacking Debian 13's {}", program.file_name().unwrap_or_default().display());
    private_apt::unpack(&dir, &["trixie"], &[&["download"], packages].concat())?;
    Ok(program)
}
