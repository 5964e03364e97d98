//! `cargo xtask tidy`: checks the rules that no lint covers. Each rule returns its findings, and all findings are
//! printed.

mod crates;
mod dependencies;
mod features;
mod idioms;
mod layout;
mod links;
mod renames;
mod sources;

use std::collections::BTreeMap;

use anyhow::{Result, ensure};

pub(crate) use self::crates::PURE;
use crate::cargo;
use crate::workspace::Workspace;

/// Rust and Markdown files by their path in the checkout.
type Files = BTreeMap<String, String>;

/// Runs every rule; an error lists all findings.
pub(crate) fn run() -> Result<()> {
    let workspace = Workspace::read()?;
    let files = files()?;
    let findings = [
        crates::check(&workspace.ours, &files),
        dependencies::check(&workspace.theirs),
        features::check()?,
        layout::check(&workspace.ours),
        sources::check(&files),
        idioms::check(&files),
        renames::check(&files),
        links::check(&files, &|path| cargo::root().join(path).exists()),
    ]
    .concat();
    for finding in &findings {
        eprintln!("tidy: {finding}");
    }
    ensure!(findings.is_empty(), "tidy found {} places to fix", findings.len());
    Ok(())
}

/// Reads the Rust and Markdown files that git tracks or would add.
pub(crate) fn files() -> Result<Files> {
    let mut list = cargo::git(["ls-files", "--cached", "--others", "--exclude-standard", "*.rs", "*.md"]);
    let read = |path: &str| Some((path.to_owned(), std::fs::read_to_string(cargo::root().join(path)).ok()?));
    Ok(cargo::output(&mut list)?.lines().filter_map(read).collect())
}
