//! Tests that the manual is accurate: its example configs work as described, and the commands on its first pages work
//! when pasted.

mod apply;
mod configs;
mod hub;
pub(crate) mod markdown;
mod pages;

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use system_tests::ran;

use crate::computers::guide as rack;

/// Checks the command blocks of the README, "Your first hour" and the `apply` guide. Each block must either be run by a
/// test, or state why it is not run. The tests that run the blocks are not part of CI, but this check is, so a page
/// cannot lose its test unnoticed.
#[test]
fn every_block_is_in_a_story_or_says_why_not() -> Result<()> {
    for page in [pages::README, pages::FIRST_HOUR, pages::APPLY] {
        for block in markdown::read(page)? {
            let is_run = pages::STORIES.iter().any(|story| story.page == page && story.has(&block));
            ensure!(
                is_run || block.not_run.is_some(),
                "{page}:{}: add \"{}\" to a story in pages.rs, or write `<!-- not run: REASON -->` above the block",
                block.line,
                block.section
            );
        }
    }
    pages::STORIES.iter().try_for_each(|story| story.blocks().map(drop))
}

#[test]
fn the_rack_story_has_the_commands_of_its_guide() -> Result<()> {
    let mut shown = BTreeSet::new();
    for block in markdown::read(rack::GUIDE)? {
        if block.not_run.is_none() {
            shown.extend(block.script.replace("\\\n  ", "").lines().map(str::to_owned));
        }
    }
    assert_eq!(shown, BTreeSet::from(rack::COMMANDS.map(|line| format!("rmachine {line}"))));
    Ok(())
}

#[test]
fn the_tests_that_invariants_name_exist() -> Result<()> {
    let checkout = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut grep = Command::new("grep");
    grep.args(["-rhE", "-A3", "--include=*.rs", "--exclude-dir=target", r"#\[(tokio::)?test"]);
    grep.args(["engine", "fleetd", "hostos", "kv", "machine", "tests"]).current_dir(&checkout);
    let tests = ran(&mut grep)?.stdout_if_ok("grep")?;
    for page in ["ARCHITECTURE.md", "docs/contributing/invariants.md"] {
        let text = std::fs::read_to_string(checkout.join(page))?;
        let tables = text.split("\n\n").filter(|paragraph| paragraph.starts_with("| invariant |"));
        let cells = tables.flat_map(str::lines).filter_map(|row| row.strip_suffix("` |")?.rsplit_once("| `"));
        let names: Vec<_> = cells.map(|(_, name)| name).filter(|name| !name.ends_with(".toml")).collect();
        ensure!(!names.is_empty(), "{page} names no test");
        for name in names {
            ensure!(tests.contains(&format!("fn {name}(")), "{page}: there is no test `{name}`");
        }
    }
    Ok(())
}
