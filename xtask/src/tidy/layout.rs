//! Rules for where our crates are, and for their manifests.

use std::collections::BTreeMap;

use crate::workspace::Package;

/// The maximum number of crates in one directory, chosen so that their names fit on one screen.
const MAX_CRATES_IN_A_DIRECTORY: usize = 26;
/// The general libraries, which know nothing of the product.
const LIBRARIES: &str = "hostos/lib";

pub(super) fn check(ours: &[Package]) -> Vec<String> {
    let mut findings = [crowded_directories(ours), dependencies_of_libraries(ours)].concat();
    for package in ours {
        let manifest = std::fs::read_to_string(&package.manifest_path).unwrap_or_default();
        findings.extend(misplaced(package));
        findings.extend(manifest_faults(&package.name, &manifest));
    }
    findings
}

fn crowded_directories(ours: &[Package]) -> Vec<String> {
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for package in ours {
        *counts.entry(package.group()).or_default() += 1;
    }
    counts.retain(|_, count| *count > MAX_CRATES_IN_A_DIRECTORY);
    counts
        .iter()
        .map(|(group, count)| format!("{group}/ holds {count} crates: group them by subject"))
        .collect()
}

fn dependencies_of_libraries(ours: &[Package]) -> Vec<String> {
    let (libraries, others): (Vec<_>, Vec<_>) = ours.iter().partition(|package| package.group() == LIBRARIES);
    let mut findings = Vec::new();
    for library in libraries {
        for dependency in library.dependencies.iter().filter(|dependency| dependency.kind.is_none()) {
            if others.iter().any(|other| other.name == dependency.name) {
                findings.push(format!(
                    "{} depends on {}, which is not in {LIBRARIES}/",
                    library.name, dependency.name
                ));
            }
        }
    }
    findings
}

fn misplaced(package: &Package) -> Option<String> {
    let name = &package.name;
    let directory = package.directory();
    let expected = if name == "system-tests" { "tests" } else { name };
    let is_in_place = directory.iter().count() <= 3 && directory.ends_with(expected);
    (!is_in_place).then(|| format!("{}: move it to AREA/{name} or AREA/GROUP/{name}", directory.display()))
}

fn manifest_faults(name: &str, manifest: &str) -> Vec<String> {
    let mut findings = Vec::new();
    if !manifest.contains("[lints]\nworkspace = true") && !manifest.contains("lints.workspace = true") {
        findings.push(format!("crate {name} does not take the workspace's lints"));
    }
    if manifest.contains("{ path =") {
        findings.push(format!("crate {name} names a dependency's path: move it to the root Cargo.toml"));
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn package(group: &str, name: &str, dependency: &str) -> Package {
        let fields = serde_json::json!({
            "name": name,
            "manifest_path": format!("{group}/{name}/Cargo.toml"),
            "dependencies": [{ "name": dependency }],
            "targets": [],
        });
        serde_json::from_value(fields).unwrap()
    }

    #[test]
    fn a_group_does_not_count_towards_its_area() {
        let mut ours = Vec::from_iter((0..26).map(|index| package("kv", &format!("kv-{index}"), "serde")));
        ours.push(package("kv/tools", "kvctl", "serde"));
        assert!(crowded_directories(&ours).is_empty());
        ours.push(package("kv", "kvd", "serde"));
        assert_eq!(crowded_directories(&ours), ["kv/ holds 27 crates: group them by subject"]);
    }

    #[test]
    fn general_libraries_use_only_each_other() {
        let ours =
            [package(LIBRARIES, "a", "b"), package(LIBRARIES, "b", "c"), package("hostos/boot", "c", "a")];
        assert_eq!(dependencies_of_libraries(&ours), ["b depends on c, which is not in hostos/lib/"]);
    }
}
