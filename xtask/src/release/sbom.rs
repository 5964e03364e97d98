//! The software bill of materials of a release, in SPDX 2.3. It lists the same components as the licence notices of an
//! image, and adds the digests that Cargo.lock has for crates.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use hostos_api::Arch;
use hostos_api::manifest::{Flavor, MANIFEST_FILE, Manifest};
use images::notices::{Component, Notices, PROGRAMS};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::cargo;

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

/// Writes the bill of materials to `output`. It covers the programs for `arch` and the image in the directory `image`.
pub(super) fn write(arch: Arch, image: &Path, output: &Path, date: &str) -> Result<()> {
    let lock = fs::read_to_string(cargo::root().join("Cargo.lock")).context("there is no Cargo.lock")?;
    let lock: Lock = toml::from_str(&lock).context("Cargo.lock does not read")?;
    let manifest: Manifest = serde_json::from_slice(&fs::read(image.join(MANIFEST_FILE))?)?;
    let flavor = if manifest.flavor == Flavor::Metal { "-metal" } else { "" };
    let suffix = if arch == Arch::Amd64 { flavor.to_owned() } else { format!("{flavor}-{arch}") };
    let to = output.join(format!("rmachine-{}{suffix}.spdx.json", env!("CARGO_PKG_VERSION")));
    let text = serde_json::to_string_pretty(&document(
        &Notices::read(image)?,
        &lock,
        &manifest.version,
        &suffix,
        date,
    )?)?;
    fs::write(&to, text + "\n").with_context(|| format!("could not write {}", to.display()))
}

fn document(notices: &Notices, lock: &Lock, version: &str, suffix: &str, date: &str) -> Result<Value> {
    let mut packages: Vec<Value> =
        notices.components().iter().map(|component| entry(component, lock)).collect();
    packages.sort_by_key(|package| package["SPDXID"].to_string());
    let programs =
        notices.components().iter().filter(|component| PROGRAMS.contains(&component.name.as_str()));
    let described: Vec<String> = programs.map(|program| id(&program.name, &program.version)).collect();
    let created =
        cargo::output(std::process::Command::new("date").args(["-u", "-d", &format!("@{date}"), "+%FT%TZ"]))?;
    Ok(json!({
        "spdxVersion": "SPDX-2.3",
        "dataLicense": "CC0-1.0",
        "SPDXID": "SPDXRef-DOCUMENT",
        "name": format!("rmachine-{}{suffix}", env!("CARGO_PKG_VERSION")),
        // SPDX's prefix for creators without a web site. It names the document and is never fetched.
        "documentNamespace": format!("https://spdx.org/spdxdocs/rmachine-{version}{suffix}-{date}"),
        "creationInfo": { "created": created.trim(), "creators": ["Tool: cargo-xtask-release"] },
        "documentDescribes": described,
        "packages": packages,
    }))
}

fn id(name: &str, version: &str) -> String {
    let sanitize =
        |character: char| if character.is_ascii_alphanumeric() || character == '.' { character } else { '-' };
    format!("SPDXRef-{name}-{version}").chars().map(sanitize).collect()
}

fn entry(component: &Component, lock: &Lock) -> Value {
    let Component { name, version, .. } = component;
    let license = component.license.as_deref().unwrap_or("NOASSERTION");
    let mut entry = json!({
        "SPDXID": id(name, version), "name": name, "versionInfo": version,
        "downloadLocation": "NOASSERTION", "filesAnalyzed": false,
        "licenseConcluded": "NOASSERTION", "licenseDeclared": license, "copyrightText": "NOASSERTION",
    });
    if let Some(purl) = &component.purl {
        entry["externalRefs"] = json!([{
            "referenceCategory": "PACKAGE-MANAGER", "referenceType": "purl", "referenceLocator": purl,
        }]);
    }
    let locked = lock.package.iter().find(|locked| locked.name == *name && locked.version == *version);
    if let Some(sum) = locked.and_then(|locked| locked.checksum.as_ref()) {
        entry["checksums"] = json!([{ "algorithm": "SHA256", "checksumValue": sum }]);
    }
    if let Some(note) = &component.note {
        entry["comment"] = json!(note);
    }
    if !component.sources.is_empty() {
        let files: Vec<String> = component.sources.iter().map(|source| source.file_name()).collect();
        entry["sourceInfo"] = json!(format!("Built from {}.", files.join(" and ")));
    }
    entry
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::release::copyright::tests::notices;

    #[test]
    fn every_component_with_a_notice_is_listed() {
        let lock =
            toml::from_str("package = [{ name = 'hostbox', version = '1', checksum = 'abc' }]").unwrap();
        let document = document(&notices(), &lock, "1", "", "0").unwrap();
        assert_eq!(document["documentDescribes"], json!(["SPDXRef-hostbox-1"]));
        let [firmware, program] = &document["packages"].as_array().unwrap()[..] else { panic!("{document}") };
        assert_eq!(firmware["SPDXID"], "SPDXRef-firmware-2-b1");
        assert_eq!(firmware["licenseDeclared"], "NOASSERTION");
        assert_eq!(firmware["externalRefs"][0]["referenceLocator"], "pkg:deb/debian/firmware@2%2Bb1");
        assert_eq!(program["licenseDeclared"], "Apache-2.0");
        assert_eq!(program["checksums"][0]["checksumValue"], "abc");
    }
}
