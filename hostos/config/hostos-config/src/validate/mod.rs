//! The rules that a well-formed config must also satisfy, with one file per section.
//!
//! The rules are those of Ignition's validator. Where Ignition's releases differ, we follow the newest.

mod disks;
mod duplicates;
mod firewall;
mod luks;
mod nodes;
mod resources;
mod systemd;
mod unit_text;
mod url;

use std::collections::BTreeSet;

use crate::diagnostic::Diagnostic;
use crate::schema::NEWEST_MINOR;
use crate::types::Config;

/// Checks a config that was built or merged rather than parsed. The diagnostics have no positions.
#[must_use]
pub fn validate(config: &Config) -> Vec<Diagnostic> {
    check(config, NEWEST_MINOR)
}

/// Everything that is wrong with a config by the rules of `3.minor`.
pub(crate) fn check(config: &Config, minor: u32) -> Vec<Diagnostic> {
    let mut findings = Findings { minor, found: Vec::new() };
    resources::check(&mut findings, &config.ignition);
    duplicates::check(&mut findings, config);
    nodes::check(&mut findings, config);
    disks::check(&mut findings, &config.storage);
    luks::check(&mut findings, &config.storage.luks);
    systemd::check(&mut findings, &config.systemd);
    firewall::check(&mut findings, config);
    findings.found
}

/// The diagnostics collected so far.
struct Findings {
    minor: u32,
    found: Vec<Diagnostic>,
}

impl Findings {
    fn error(&mut self, path: impl Into<String>, message: impl Into<String>) {
        self.found.push(Diagnostic::error(path, message));
    }

    fn error_with(&mut self, path: impl Into<String>, message: impl Into<String>, hint: &str) {
        self.found.push(Diagnostic::error(path, message).hint(hint));
    }

    fn warning(&mut self, path: impl Into<String>, message: impl Into<String>) {
        self.found.push(Diagnostic::warning(path, message));
    }

    /// Checks that a path is absolute and normalised.
    fn path(&mut self, at: &str, path: &str) {
        if path.is_empty() {
            self.error(at, "the path is missing");
        } else if !path.starts_with('/') {
            self.error(at, format!("the path `{path}` is not absolute"));
        } else if !is_clean(path) {
            let hint = "write it without `.`, `..`, double slashes and a slash at the end";
            self.error_with(at, format!("the path `{path}` is not in its simplest form"), hint);
        }
    }

    /// Checks that no name occurs twice. `at` returns the JSON path for an index.
    fn unique<'n>(
        &mut self,
        names: impl IntoIterator<Item = &'n str>,
        what: &str,
        at: impl Fn(usize) -> String,
    ) {
        let mut seen = BTreeSet::new();
        for (index, name) in names.into_iter().enumerate() {
            if !seen.insert(name) {
                self.error(at(index), format!("{what} `{name}` is declared twice"));
            }
        }
    }
}

/// Returns whether an absolute path is already normalised.
fn is_clean(path: &str) -> bool {
    path == "/" || path.split('/').skip(1).all(|component| !matches!(component, "" | "." | ".."))
}

/// Normalises an absolute path.
fn clean(path: &str) -> String {
    let mut components: Vec<&str> = Vec::new();
    for component in path.split('/') {
        match component {
            "" | "." => {}
            ".." => {
                components.pop();
            }
            component => components.push(component),
        }
    }
    format!("/{}", components.join("/"))
}
