//! Installs the Kubernetes programs and Helm for tests and benchmarks. They go into one directory under
//! `target/references`, which serves as `--kubernetes-dir`, and are linked into PATH.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use kube_core::Version;

use crate::{cargo, fetch, setup};

/// The newest version whose servers conda-forge has. Long tests take newer ones from `NEWER_KUBERNETES`.
const KUBERNETES: Version = Version { minor: 34, patch: 3 };
const HELM: &str = "4.2.0";
/// Kubernetes' programs, followed by Helm.
const PROGRAMS: [&str; 7] = [
    "kube-apiserver",
    "kube-controller-manager",
    "kube-scheduler",
    "kubelet",
    "kube-proxy",
    "kubectl",
    "helm",
];

/// Installs Kubernetes' programs and Helm, unless these versions are already installed.
pub(crate) fn install() -> Result<()> {
    let references = setup::references_dir();
    let version = KUBERNETES.to_string();
    let name = format!("kubernetes-{version}-{HELM}");
    let dir = references.join(&name);
    let bin = references.join("usr/bin");
    let target = Path::new("../..").join(&name);
    if bin.join("helm").read_link().is_ok_and(|linked| linked == target.join("helm")) && dir.exists() {
        return Ok(());
    }
    eprintln!("installing Kubernetes {version} and Helm {HELM}");
    let _ = fs::remove_dir_all(&dir);
    for needed in [&dir, &bin] {
        fs::create_dir_all(needed).with_context(|| format!("could not create {}", needed.display()))?;
    }
    if fetch::has_micromamba() {
        let number = version.trim_start_matches('v');
        let packages = [("server", number), ("node", number), ("client", number), ("helm", HELM)];
        let packages = packages.map(|(part, version)| format!("kubernetes-{part}={version}"));
        fetch::from_conda_forge(&dir, &packages, &PROGRAMS.map(|name| (name, name)))?;
    } else {
        from_releases(&dir, &version)?;
    }
    PROGRAMS.iter().try_for_each(|name| {
        let link = bin.join(name);
        let _ = fs::remove_file(&link);
        symlink(target.join(name), &link).with_context(|| format!("could not create {}", link.display()))
    })
}

fn from_releases(dir: &Path, version: &str) -> Result<()> {
    for name in PROGRAMS.iter().filter(|name| **name != "helm") {
        let url = format!("https://dl.k8s.io/release/{version}/bin/linux/amd64/{name}");
        fetch::download_with_its_checksum(&url, "sha256", &dir.join(name))?;
        fetch::make_executable(&dir.join(name))?;
    }
    let url = format!("https://get.helm.sh/helm-v{HELM}-linux-amd64.tar.gz");
    let archive = dir.join("helm.tgz");
    fetch::download_with_its_checksum(&url, "sha256sum", &archive)?;
    let mut tar = Command::new("tar");
    cargo::run(tar.args(["-xzf", "helm.tgz", "--strip-components=1", "linux-amd64/helm"]).current_dir(dir))?;
    fs::remove_file(&archive).with_context(|| format!("could not remove {}", archive.display()))
}
