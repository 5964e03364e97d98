//! Installs the programs that only long tests need: Traefik, etcd 3.5, PostgreSQL and SeaweedFS.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::{cargo, current_docker, fetch, private_apt, setup};

const SEAWEEDFS: &str = "4.18";
const TRAEFIK: &str = "3.7.1";

pub(crate) fn install_traefik() -> Result<()> {
    provide(&format!("traefik-{TRAEFIK}"), "traefik", |dir| {
        if fetch::has_micromamba() {
            return fetch::from_conda_forge(dir, &[format!("traefik={TRAEFIK}")], &[("traefik", "traefik")]);
        }
        let release = format!("https://github.com/traefik/traefik/releases/download/v{TRAEFIK}");
        let archive = format!("traefik_v{TRAEFIK}_linux_amd64.tar.gz");
        let checksums = fetch::curl(&format!("{release}/traefik_v{TRAEFIK}_checksums.txt"), &[])?;
        let checksum = checksums.lines().find_map(|line| line.strip_suffix(&archive));
        let checksum = checksum.with_context(|| format!("{release} has no checksum of {archive}"))?;
        fetch::download(&format!("{release}/{archive}"), checksum.trim(), &dir.join(&archive))?;
        cargo::run(Command::new("tar").args(["-xzf", &archive, "traefik"]).current_dir(dir))
    })
}

/// Installs SeaweedFS as an S3 server, and Debian's age and restic.
pub(crate) fn install_backup_tools() -> Result<()> {
    setup::on_demand("age")?;
    setup::on_demand("restic")?;
    provide(&format!("seaweedfs-{SEAWEEDFS}"), "weed", |dir| {
        ensure!(fetch::has_micromamba(), "SeaweedFS comes from conda-forge: put micromamba in PATH");
        fetch::from_conda_forge(dir, &[format!("seaweedfs={SEAWEEDFS}")], &[("weed", "weed")])
    })
}

/// Installs Debian 13's etcd as `etcd-3.5` and `etcdctl-3.5`.
pub(crate) fn install_current_etcd() -> Result<()> {
    current_docker::debian13("debian13-etcd", &["etcd-server", "etcd-client"], "usr/bin/etcdctl")?;
    for program in ["etcd", "etcdctl"] {
        link(&format!("{program}-3.5"), &Path::new("debian13-etcd/usr/bin").join(program))?;
    }
    Ok(())
}

/// Unpacks Debian 13's PostgreSQL with its libraries, and provides `initdb-17`. The package is not installed, because
/// that would start a server on this computer.
pub(crate) fn install_postgresql() -> Result<()> {
    let initdb = Path::new("debian13-postgresql/usr/lib/postgresql/17/bin/initdb");
    let dir = setup::references_dir().join("debian13-postgresql");
    if !setup::references_dir().join(initdb).exists() || dir.join("apt").exists() {
        let download = ["install", "-y", "--download-only", "--no-install-recommends", "postgresql-17"];
        private_apt::unpack(&dir, &["trixie"], &download)?;
    }
    link("initdb-17", initdb)
}

/// Calls `fill` to install a reference program if it is missing, and links the program into `PATH`.
fn provide(directory: &str, program: &str, fill: impl FnOnce(&Path) -> Result<()>) -> Result<()> {
    let dir = setup::references_dir().join(directory);
    if !dir.join(program).exists() {
        // Remove anything that an interrupted run left behind.
        let _ = fs::remove_dir_all(&dir);
        fs::create_dir_all(&dir).with_context(|| format!("could not create {}", dir.display()))?;
        fill(&dir)?;
    }
    link(program, &Path::new(directory).join(program))
}

/// Links a reference program into `PATH`.
fn link(name: &str, file: &Path) -> Result<()> {
    let link = setup::references_dir().join("usr/bin").join(name);
    // An existing link may point to another version.
    let _ = fs::remove_file(&link);
    symlink(Path::new("../..").join(file), &link)
        .with_context(|| format!("could not create {}", link.display()))
}
