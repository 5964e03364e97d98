//! The software bill of materials of a release, in SPDX 2.3: every crate that is linked into its programs, by the exact
//! version and digest of Cargo.lock, the kernel and the boot loader.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use hostos_api::Arch;
use hostos_api::manifest::{EFI_LOADER_FILE, MANIFEST_FILE, Manifest, SHIM_FILE};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::cargo;

/// The programs of a release.
const ROOTS: [&str; 4] = ["rmachine", "hostbox", "engine-shim", "hostos-stage1"];

#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Package>,
    resolve: Resolve,
}

#[derive(Deserialize)]
struct Package {
    id: String,
    name: String,
    version: String,
    license: Option<String>,
    /// Nothing for crates of the workspace.
    source: Option<String>,
}

#[derive(Deserialize)]
struct Resolve {
    nodes: Vec<Node>,
}

#[derive(Deserialize)]
struct Node {
    id: String,
    deps: Vec<Dependency>,
}

#[derive(Deserialize)]
struct Dependency {
    pkg: String,
    dep_kinds: Vec<Kind>,
}

#[derive(Deserialize)]
struct Kind {
    /// Nothing for what is linked; `build` or `dev` otherwise.
    kind: Option<String>,
}

#[derive(Deserialize)]
struct Lock {
    package: Vec<Locked>,
}

#[derive(Deserialize)]
struct Locked {
    name: String,
    version: String,
    checksum: Option<String>,
}

/// Writes the list for the release of `arch` to the directory `output`.
pub(super) fn write(arch: Arch, image: &Path, output: &Path, date: &str) -> Result<()> {
    let suffix = if arch == Arch::Amd64 { String::new() } else { format!("-{arch}") };
    let to = output.join(format!("rmachine-{}{suffix}.spdx.json", env!("CARGO_PKG_VERSION")));
    let words = ["metadata", "--format-version", "1", "--locked", "--filter-platform", arch.rust_target()];
    let metadata: Metadata = serde_json::from_str(&cargo::output(&mut cargo::cargo(words))?)
        .context("cargo's answer does not read")?;
    let lock = fs::read_to_string(cargo::root().join("Cargo.lock")).context("there is no Cargo.lock")?;
    let lock: Lock = toml::from_str(&lock).context("Cargo.lock does not read")?;
    let manifest: Manifest = serde_json::from_slice(&fs::read(image.join(MANIFEST_FILE))?)?;
    let text = serde_json::to_string_pretty(&document(&metadata, &lock, &manifest, &suffix, date)?)?;
    fs::write(&to, text + "\n").with_context(|| format!("could not write {}", to.display()))
}

fn document(
    metadata: &Metadata,
    lock: &Lock,
    manifest: &Manifest,
    suffix: &str,
    date: &str,
) -> Result<Value> {
    let sums: BTreeMap<(&str, &str), &str> = lock
        .package
        .iter()
        .filter_map(|it| Some(((it.name.as_str(), it.version.as_str()), it.checksum.as_deref()?)))
        .collect();
    let linked = linked(metadata);
    let mut packages: Vec<Value> = metadata
        .packages
        .iter()
        .filter(|package| linked.contains(package.id.as_str()))
        .map(|package| {
            let mut entry = entry(&package.name, &package.version, package.license.as_deref());
            if package.source.is_some() {
                let url = format!("pkg:cargo/{}@{}", package.name, package.version);
                entry["externalRefs"] = json!([{
                    "referenceCategory": "PACKAGE-MANAGER", "referenceType": "purl", "referenceLocator": url,
                }]);
            }
            if let Some(sum) = sums.get(&(package.name.as_str(), package.version.as_str())) {
                entry["checksums"] = json!([{ "algorithm": "SHA256", "checksumValue": sum }]);
            }
            entry
        })
        .collect();
    packages.push(entry("linux", &manifest.kernel_version, Some("GPL-2.0-only")));
    for (name, file, license) in
        [("grub", EFI_LOADER_FILE, "GPL-3.0-or-later"), ("shim", SHIM_FILE, "BSD-2-Clause")]
    {
        // The manifest identifies them by digest only.
        packages.extend(manifest.files.get(file).map(|file| entry(name, &file.sha256, Some(license))));
    }
    packages.sort_by_key(|package| package["SPDXID"].to_string());
    let described: Vec<String> = ROOTS.map(|name| id(name, env!("CARGO_PKG_VERSION"))).to_vec();
    let created =
        cargo::output(std::process::Command::new("date").args(["-u", "-d", &format!("@{date}"), "+%FT%TZ"]))?;
    Ok(json!({
        "spdxVersion": "SPDX-2.3",
        "dataLicense": "CC0-1.0",
        "SPDXID": "SPDXRef-DOCUMENT",
        "name": format!("rmachine-{}{suffix}", env!("CARGO_PKG_VERSION")),
        // SPDX's prefix for creators without a web site. It names the document and is never fetched.
        "documentNamespace": format!("https://spdx.org/spdxdocs/rmachine-{}{suffix}-{date}", manifest.version),
        "creationInfo": { "created": created.trim(), "creators": ["Tool: cargo-xtask-release"] },
        "documentDescribes": described,
        "packages": packages,
    }))
}

/// What ends up in the programs: no build scripts' and no tests' dependencies.
fn linked(metadata: &Metadata) -> BTreeSet<&str> {
    let nodes: BTreeMap<&str, &Node> =
        metadata.resolve.nodes.iter().map(|node| (node.id.as_str(), node)).collect();
    let is_root = |package: &&Package| package.source.is_none() && ROOTS.contains(&package.name.as_str());
    let mut queue: Vec<&str> =
        metadata.packages.iter().filter(is_root).map(|package| package.id.as_str()).collect();
    let mut found = BTreeSet::new();
    while let Some(id) = queue.pop() {
        if !found.insert(id) {
            continue;
        }
        let dependencies = nodes.get(id).map_or(&[][..], |node| &node.deps);
        let is_linked = |it: &&Dependency| it.dep_kinds.iter().any(|kind| kind.kind.is_none());
        queue.extend(dependencies.iter().filter(is_linked).map(|it| it.pkg.as_str()));
    }
    found
}

fn id(name: &str, version: &str) -> String {
    let safe =
        |character: char| if character.is_ascii_alphanumeric() || character == '.' { character } else { '-' };
    format!("SPDXRef-{name}-{version}").chars().map(safe).collect()
}

fn entry(name: &str, version: &str, license: Option<&str>) -> Value {
    // Older crates write `MIT/Apache-2.0`, which SPDX does not know.
    let license = license.map_or("NOASSERTION".to_owned(), |license| license.replace('/', " OR "));
    json!({
        "SPDXID": id(name, version), "name": name, "versionInfo": version,
        "downloadLocation": "NOASSERTION", "filesAnalyzed": false,
        "licenseConcluded": "NOASSERTION", "licenseDeclared": license, "copyrightText": "NOASSERTION",
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_linked_is_listed() {
        let package = |name: &str, source: bool| {
            json!({"id": name, "name": name, "version": "1.0.0", "license": "MIT/Apache-2.0",
                   "source": source.then_some("registry")})
        };
        let dependency = |name: &str, kind: Value| json!({"pkg": name, "dep_kinds": [{ "kind": kind }]});
        let metadata: Metadata = serde_json::from_value(json!({
            "packages": [package("rmachine", false), package("linked", true), package("deeper", true),
                         package("for-tests", true), package("unused", true)],
            "resolve": {"nodes": [
                {"id": "rmachine", "deps": [dependency("linked", Value::Null), dependency("for-tests", "dev".into())]},
                {"id": "linked", "deps": [dependency("deeper", Value::Null), dependency("rmachine", Value::Null)]},
                {"id": "deeper", "deps": []}, {"id": "for-tests", "deps": []}, {"id": "unused", "deps": []},
            ]},
        }))
        .expect("metadata");
        assert_eq!(linked(&metadata), BTreeSet::from(["rmachine", "linked", "deeper"]));
        assert_eq!(entry("a", "1", Some("MIT/Apache-2.0"))["licenseDeclared"], "MIT OR Apache-2.0");
        assert_eq!(id("zstd-sys", "2.0.16+zstd.1.5.7"), "SPDXRef-zstd-sys-2.0.16-zstd.1.5.7");
    }
}
