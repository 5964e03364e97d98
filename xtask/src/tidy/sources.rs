//! Checks the names and opening comments of Rust files, and that each mechanism is implemented in one crate.

use super::Files;

const VAGUE_NAMES: &[&str] = &["common", "helper", "helpers", "misc", "shared", "util", "utils"];

/// Pairs of a code fragment and a crate's directory. Outside tests, only that crate may contain the fragment.
const ONE_OF_EACH: &[(&str, &str)] = &[
    ("ClientConfig::builder", "hostos/lib/net-tls/"),
    ("ServerConfig::builder", "hostos/lib/net-tls/"),
    ("ServerCertVerifier for", "hostos/lib/net-tls/"),
    ("ClientCertVerifier for", "hostos/lib/net-tls/"),
    ("client::conn::", "hostos/lib/net-transport/"),
    ("hyper_util::client", "hostos/lib/net-transport/"),
    ("Client::builder", "hostos/lib/internet-client/"),
    ("EFI PART", "hostos/disks/block-devices/"),
    ("/ 2 + 1", "fleetd/cluster/cluster-core/"),
];

/// The strings that mark architecture-specific code. An x86 build cannot show whether such code compiles for arm64.
/// `cfg!` is not listed, since the code that it guards is compiled for both architectures.
const ARCH_SPECIFIC: &[&str] =
    &["cfg(target_arch", "cfg(not(target_arch", "cfg(all(target_arch", "cfg(any(target_arch", "libc::SYS_"];
/// The files that have architecture-specific code but are exempt from the arm64 type check, because their crates are
/// too large for it. The first file only queries an x86 CPU's level, and the others name system calls that every
/// architecture has.
const UNCHECKED: &[&str] = &[
    "engine/engine-image/src/platform.rs",
    "engine/engine-daemon/src/shutdown.rs",
    "hostos/boot/hostos-stage1/src/kexec.rs",
    "hostos/network/hostos-sshd/src/identity.rs",
];

pub(super) fn check(files: &Files) -> Vec<String> {
    let vague = |part: &str| VAGUE_NAMES.contains(&part.strip_suffix(".rs").unwrap_or(part));
    let mut findings = Vec::new();
    for (path, text) in files.iter().filter(|(path, _)| path.ends_with(".rs")) {
        if path.split(['/', '-']).any(vague) {
            findings.push(format!("{path}: name it for its job, not `common` or `util`"));
        }
        if !text.starts_with("//!") {
            findings.push(format!("{path}: open the file with `//!`: what it is, what it does not do"));
        }
        let is_checked =
            crate::arm64::CHECKED.iter().any(|directory| path.starts_with(&format!("{directory}/")));
        let is_exempt = is_checked || path == file!() || UNCHECKED.contains(&path.as_str());
        if !is_exempt && let Some(code) = ARCH_SPECIFIC.iter().find(|code| product_uses(path, text, code)) {
            findings.push(format!(
                "{path}: `{code}` is not type-checked for arm64: use `Arch::NATIVE`, or add the crate to CHECKED in xtask/src/arm64.rs"
            ));
        }
        for (code, home) in ONE_OF_EACH {
            let is_home = path == file!() || path.starts_with(home);
            if !is_home && product_uses(path, text, code) {
                findings.push(format!("{path}: `{code}` belongs in {home}: use what is there"));
            }
        }
    }
    findings
}

/// Returns whether the file contains `code` outside of comments and tests.
pub(super) fn product_uses(path: &str, text: &str, code: &str) -> bool {
    let is_test = path
        .split('/')
        .any(|part| ["tests", "tests.rs", "simulation"].contains(&part) || part.ends_with("-testbed"));
    let product = text.split("\n#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let says = |line: &str| {
        let in_word = |at: usize| {
            code.starts_with(char::is_alphabetic)
                && line[..at].ends_with(|c: char| c.is_alphanumeric() || c == '_')
        };
        !line.trim_start().starts_with("//") && line.match_indices(code).any(|(at, _)| !in_word(at))
    };
    !is_test && product.contains(code) && product.lines().any(says)
}

#[cfg(test)]
mod tests {
    use super::{check, product_uses};

    #[test]
    fn code_for_one_architecture_belongs_in_a_crate_that_is_checked_for_both() {
        let findings =
            |path: &str, code: &str| check(&[(path.to_owned(), format!("//! A.\n{code}"))].into()).len();
        let gated = r#"#[cfg(target_arch = "x86_64")]"#;
        assert_eq!(findings("kv/kvd/src/lib.rs", gated), 1);
        assert_eq!(findings("engine/engine-shim/src/lib.rs", gated), 0);
        assert_eq!(findings("kv/kvd/src/lib.rs", r#"cfg!(target_arch = "x86_64")"#), 0);
    }

    #[test]
    fn only_the_products_own_code_counts() {
        assert!(product_uses("a/src/lib.rs", "let file = File::open(path);", "File::open"));
        assert!(!product_uses("a/tests/it.rs", "File::open(path);", "File::open"));
        for text in ["// File::open", "UnitFile::open(text)", "\n#[cfg(test)]\nmod tests {\n File::open"] {
            assert!(!product_uses("a/src/lib.rs", text, "File::open"), "{text}");
        }
    }
}
