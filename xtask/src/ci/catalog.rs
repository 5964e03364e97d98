//! Classifies tests by level (ring), and determines what must be prepared for each test. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result};

use super::needs::Need;

/// The system tests of CI that use the packages.
const USE_PACKAGES: [&str; 2] = ["install::", "workstation::"];

/// A test as nextest lists it.
#[derive(Clone, Debug, Default)]
pub(super) struct Test {
    /// The test's name in the results.
    pub(super) id: String,
    pub(super) package: String,
    pub(super) binary_id: String,
    pub(super) name: String,
    pub(super) is_ignored: bool,
    /// Whether nextest runs no other test at the same time.
    pub(super) runs_alone: bool,
    pub(super) is_long: bool,
    pub(super) needs: BTreeSet<Need>,
}

/// The level of a test in a `tests/` directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ring {
    Contract,
    /// The tests that boot machines, and the test of a rolling upgrade.
    System,
    Arm64,
}

impl Test {
    /// Returns whether the test belongs to one of the workspace's default members. In those crates, tests that need the
    /// setup are marked as ignored, so that a plain `cargo test` skips them.
    pub(super) fn is_of_default_member(&self) -> bool {
        self.package == "rmachine" || crate::tidy::PURE.contains(&self.package.as_str())
    }

    pub(super) fn ring(&self) -> Ring {
        if self.name.starts_with("arm64::") || self.name.contains("::arm64::") {
            return Ring::Arm64;
        }
        match self.package.as_str() {
            "system-tests" | "machine-driver-qemu" => Ring::System,
            "upgrade-tests" if self.name.starts_with("rolling::") => Ring::System,
            _ => Ring::Contract,
        }
    }
}

/// The contents of `long-tests.toml`: each test's needs, by package and name prefix.
pub(super) struct Catalog {
    packages: BTreeMap<String, BTreeMap<String, Vec<Need>>>,
}

impl Catalog {
    pub(super) fn new() -> Result<Self> {
        let packages = toml::from_str(include_str!("../../long-tests.toml"));
        packages.map(|packages| Self { packages }).context("xtask/long-tests.toml does not parse")
    }

    /// Fills in whether a contract or system test is long, and which prerequisites it needs. Returns `None` for a test
    /// that is marked as ignored, unless it belongs to a default member or the catalogue lists it by its full name.
    pub(super) fn classify(&self, mut test: Test) -> Option<Test> {
        if test.is_of_default_member() {
            test.is_ignored = false;
        }
        for (prefix, needs) in self.packages.get(&test.package).into_iter().flatten() {
            if test.name.starts_with(prefix) {
                test.is_long = true;
                test.is_ignored &= test.name != *prefix;
                test.needs.extend(needs);
            }
        }
        match test.ring() {
            Ring::Arm64 => {
                test.is_long = true;
                test.needs.insert(Need::Arm64Machines);
            }
            Ring::System if USE_PACKAGES.iter().any(|prefix| test.name.starts_with(prefix)) => {
                test.needs.insert(Need::Packages);
            }
            Ring::System | Ring::Contract => {}
        }
        (!test.is_ignored).then_some(test)
    }

    /// Returns the catalogue's entries that match no test. An ignored test runs only if the catalogue names it, so
    /// without this check, renaming such a test would silently stop it from being run.
    pub(super) fn unmatched(&self, tests: &[Test]) -> Vec<String> {
        let mut unmatched = Vec::new();
        for (package, entries) in &self.packages {
            for prefix in entries.keys() {
                if !tests.iter().any(|test| test.package == *package && test.name.starts_with(prefix)) {
                    unmatched.push(format!("{package} {prefix}"));
                }
            }
        }
        unmatched
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn classify(package: &str, name: &str, is_ignored: bool) -> Option<Test> {
        let test = Test { package: package.into(), name: name.into(), is_ignored, ..Test::default() };
        Catalog::new().unwrap().classify(test)
    }

    #[test]
    fn a_test_has_the_needs_of_every_matching_entry_of_its_package() {
        let name = "software::year::with_database_and_web";
        let story = classify("system-tests", name, false).unwrap();
        assert!(story.is_long);
        assert_eq!(story.needs, [Need::PreviousRelease, Need::Traefik].into());
        assert!(!classify("kvd", name, false).unwrap().is_long);
    }

    #[test]
    fn an_ignored_test_runs_only_under_its_whole_name() {
        assert!(classify("machine-directories", "work::npm_ci_works", true).unwrap().is_long);
        assert!(classify("system-tests", "updates::in_turn::slowly", true).is_none());
    }

    #[test]
    fn ci_runs_what_a_plain_cargo_test_ignores() {
        assert!(!classify("rmachine", "drivers::moto::a_cluster", true).unwrap().is_long);
    }

    #[test]
    fn only_a_module_puts_a_test_into_the_ring_of_arm64() {
        let ring = |name| classify("system-tests", name, false).unwrap().ring();
        let names = ["arm64::boots", "updates::arm64::boots", "not_arm64::boots"];
        assert_eq!(names.map(ring), [Ring::Arm64, Ring::Arm64, Ring::System]);
    }

    #[test]
    fn an_entry_without_a_test_is_reported() {
        let catalog = Catalog { packages: toml::from_str("kvd = { here = [], gone = [] }").unwrap() };
        assert_eq!(catalog.unmatched(&[classify("kvd", "here::a", false).unwrap()]), ["kvd gone"]);
    }
}
