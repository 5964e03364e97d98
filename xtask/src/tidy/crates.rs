//! Checks that our crates respect the layering of areas, that pure crates stay pure, and that every test is built.

use std::collections::BTreeMap;

use super::{Files, sources};
use crate::workspace::Package;

/// The areas from the bottom up. A crate may use its own area and the layers below it, so `engine` and `kv` do not
/// know each other.
const LAYERS: &[&[&str]] =
    &[&["hostos"], &["engine", "kv"], &["fleetd"], &["machine"], &["images"], &["tests", "xtask"]];

/// The crates that the tests of every area may use. They depend only on the bottom layer.
const TEST_SUPPORT: &[&str] = &["must-run", "test-kit"];

/// The pure crates, which get the time, the disk and the network only through arguments.
pub(crate) const PURE: &[&str] = &[
    "access-core",
    "apply-core",
    "autoscale-core",
    "backup-core",
    "cluster-core",
    "compose-core",
    "discovery-core",
    "engine-core",
    "engine-options",
    "engine-types",
    "fleet-core",
    "fleet-unit",
    "floating-core",
    "hostos-api",
    "hostos-config",
    "hostos-translate",
    "install-api",
    "iptables-rules",
    "kube-core",
    "kube-policy",
    "kv-core",
    "machine-core",
    "machine-types",
    "metrics-api",
    "replication-core",
    "rollout-core",
    "shell-core",
    "sleep-core",
    "swarm-api",
    "swarm-core",
    "takeover-core",
    "unit-file",
    "units-core",
    "update-core",
    "volume-health",
];
const IMPURE: &[&str] =
    &["hyper", "nix", "redb", "reqwest", "rtnetlink", "rustix", "russh", "tokio", "tonic"];

/// The APIs of the standard library, `time` and `jiff` that access the clock, disk or network.
const EFFECTS: &[&str] = &[
    "std::fs",
    "fs::",
    "File::open",
    "Instant::now",
    "SystemTime::now",
    "Timestamp::now",
    "ZonedDateTime::now",
    "now_utc",
    "TcpListener",
    "TcpStream",
    "UdpSocket",
    "UnixStream",
    "process::Command",
    "thread::sleep",
    "env::var",
];
/// The files in pure crates that are exempt from the purity check. The drivers' conformance suite is exempt because
/// only tests call it, and its path is part of the public API.
const NOT_PURE: &[&str] = &["machine/machine-core/src/contract.rs"];

pub(super) fn check(ours: &[Package], files: &Files) -> Vec<String> {
    let mut findings = wrong_edges(ours);
    for package in ours {
        if PURE.contains(&package.name.as_str()) {
            findings.extend(impurities(package, files));
        }
        findings.extend(unbuilt_tests(package, files));
    }
    findings
}

fn wrong_edges(ours: &[Package]) -> Vec<String> {
    let areas: BTreeMap<&str, String> =
        ours.iter().map(|package| (package.name.as_str(), package.area())).collect();
    let mut findings = Vec::new();
    for package in ours {
        let name = package.name.as_str();
        let from = if TEST_SUPPORT.contains(&name) { LAYERS[0][0] } else { &areas[name] };
        for dependency in package.dependencies.iter().map(|dependency| dependency.name.as_str()) {
            let Some(to) = areas.get(dependency) else { continue };
            if !may_use(from, to) && !TEST_SUPPORT.contains(&dependency) {
                findings.push(format!("{name} depends on {dependency}, but {to}/ is not below {from}/"));
            }
        }
    }
    findings
}

fn may_use(from: &str, to: &str) -> bool {
    let layer = |area| LAYERS.iter().position(|areas| areas.contains(&area));
    from == to || layer(to).zip(layer(from)).is_some_and(|(to, from)| to < from)
}

fn sources_of<'a>(
    package: &Package,
    files: &'a Files,
) -> impl Iterator<Item = (&'a String, &'a String)> + use<'a> {
    let directory = format!("{}/src/", package.directory().display());
    files.iter().filter(move |(path, _)| path.starts_with(&directory) && path.ends_with(".rs"))
}

fn impurities(package: &Package, files: &Files) -> Vec<String> {
    let mut findings = Vec::new();
    for dependency in package.dependencies.iter().filter(|dependency| dependency.kind.is_none()) {
        if IMPURE.contains(&dependency.name.as_str()) {
            findings.push(format!("{} is pure and must not depend on {}", package.name, dependency.name));
        }
    }
    for (path, text) in sources_of(package, files).filter(|(path, _)| !NOT_PURE.contains(&path.as_str())) {
        for effect in EFFECTS.iter().filter(|effect| sources::product_uses(path, text, effect)) {
            findings.push(format!("{path}: {} is pure and must not use `{effect}`", package.name));
        }
    }
    findings
}

/// Finds tests that would never run because their target has `test = false`. Targets without unit tests use that
/// setting so that they are not compiled twice.
fn unbuilt_tests(package: &Package, files: &Files) -> Vec<String> {
    let programs =
        || package.targets.iter().filter(|target| target.kind == ["lib"] || target.kind == ["bin"]);
    let is_built = |path: &str| match programs().find(|target| target.src_path.ends_with(path)) {
        Some(target) => target.test,
        None => {
            programs().find(|it| it.kind == ["lib"]).or(programs().next()).is_none_or(|target| target.test)
        }
    };
    let has_test = |text: &str| {
        text.lines()
            .any(|line| ["#[test]", "#[tokio::test"].iter().any(|mark| line.trim_start().starts_with(mark)))
    };
    sources_of(package, files)
        .filter(|(path, text)| has_test(text) && !is_built(path))
        .map(|(path, _)| format!("{path}: its tests never run: remove `test = false` from Cargo.toml"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::may_use;

    #[test]
    fn an_area_uses_itself_and_what_is_below() {
        assert!(may_use("kv", "kv") && may_use("kv", "hostos") && may_use("machine", "engine"));
        assert!(!may_use("hostos", "kv") && !may_use("engine", "kv") && !may_use("kv", "engine"));
        assert!(!may_use("machine", "new") && !may_use("new", "hostos"));
    }
}
