//! Checks the licences of third-party crates, and that only one version of each crate is used.

use std::collections::BTreeMap;

use crate::workspace::Package;

const LICENSES: &[&str] = &[
    "0BSD",
    "Apache-2.0",
    "BSD-2-Clause",
    "BSD-3-Clause",
    "BSL-1.0",
    "CC0-1.0",
    "CDLA-Permissive-2.0",
    "ISC",
    "MIT",
    "MIT-0",
    "MPL-2.0",
    "OpenSSL",
    "Unicode-3.0",
    "Unlicense",
    "WTFPL",
    "bzip2-1.0.6",
    "Zlib",
];

/// The crates that are compiled in several versions, grouped by the dependency that needs the older version.
const DUPLICATES: &[(&str, &str)] = &[
    ("proptest", "bit-set"),
    ("cgroups-rs", "nix thiserror thiserror-impl"),
    ("openraft", "block-buffer cpufeatures crypto-common digest sha2"),
    ("tonic and protox", "base64 foldhash hashbrown unicode-width"),
    ("rcgen and x509-parser", "bit-vec nom num-bigint syn synstructure"),
    ("ring, imbl and turmoil", "getrandom rand rand_chacha rand_core"),
    ("smoltcp and fatfs", "bitflags defmt"),
    (
        "uutils",
        "constant_time_eq jiff jiff-core jiff-static lock_api parking_lot parking_lot_core parse_datetime",
    ),
    ("gix-pack", "gix-fs"),
    ("tonic-build", "prettyplease"),
    ("the macros of age", "toml"),
];

pub(super) fn check(theirs: &[Package]) -> Vec<String> {
    let listed: Vec<&str> = DUPLICATES.iter().flat_map(|(_, names)| names.split(' ')).collect();
    [unlisted_licenses(theirs), duplicates(theirs.iter().map(|package| package.name.as_str()), &listed)]
        .concat()
}

fn duplicates<'a>(names: impl Iterator<Item = &'a str>, listed: &[&'a str]) -> Vec<String> {
    let mut versions: BTreeMap<&str, usize> = listed.iter().map(|name| (*name, 0)).collect();
    for name in names {
        *versions.entry(name).or_default() += 1;
    }
    let finding = |(name, count)| match (count > 1, listed.contains(&name)) {
        (true, false) => {
            Some(format!("{name} is compiled in {count} versions: use one, or add it to DUPLICATES"))
        }
        (false, true) => Some(format!("{name} has one version now: remove it from DUPLICATES")),
        _ => None,
    };
    versions.into_iter().filter_map(finding).collect()
}

fn unlisted_licenses(theirs: &[Package]) -> Vec<String> {
    let allowed = |license: spdx::LicenseItem| license.id().is_some_and(|id| LICENSES.contains(&id.name));
    let fits = |text: &str| {
        spdx::Expression::parse_mode(text, spdx::ParseMode::LAX)
            .is_ok_and(|expression| expression.evaluate(|requirement| allowed(requirement.license.clone())))
    };
    theirs
        .iter()
        .filter(|package| !package.license.as_deref().is_some_and(fits))
        .map(|package| {
            let declared =
                package.license.as_deref().or(package.license_file.as_deref()).unwrap_or("nothing");
            format!(
                "dependency {} is licensed under `{declared}`, which is not in the allow list",
                package.name
            )
        })
        .collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_list_of_duplicates_is_exact() {
        let findings =
            super::duplicates(["known", "known", "new", "new", "mended"].into_iter(), &["known", "mended"]);
        assert!(
            matches!(&findings[..], [old, new] if old.starts_with("mended has") && new.starts_with("new is"))
        );
    }
}
