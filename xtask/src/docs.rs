//! Implements `cargo xtask docs`, which generates the manual's list of crates, the pages that `manual-pages` writes, and
//! the manual's site.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use hostos_api::Arch;

use crate::workspace::Workspace;
use crate::{cargo, site};

/// The name of the package and program that generate the manual's pages.
pub(crate) const MANUAL_PAGES: &str = "manual-pages";
const CRATES: &str = "docs/contributing/crates.md";

/// Flags of `docs`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Only compare the committed pages with the generated ones
    #[arg(long)]
    pub(crate) check: bool,
}

pub(crate) fn run(args: &Args) -> Result<()> {
    // With the whole workspace and its examples cargo chooses the same features as for `test --fast`.
    let mut build = cargo::cargo(["build", "--quiet", "--workspace", "--bin", MANUAL_PAGES, "--examples"]);
    cargo::run(cargo::checked(&mut build))?;
    write(&cargo::target_dir().join("debug"), args.check)?;
    if !args.check {
        site::build(&site::default_dir())?;
        eprintln!("    the manual's site begins at {}", site::default_dir().join("index.html").display());
    }
    Ok(())
}

/// Writes all pages with the generator in the directory `programs`. With `check`, it only compares the result with the
/// committed pages.
pub(crate) fn write(programs: &Path, check: bool) -> Result<()> {
    let path = cargo::root().join(CRATES);
    let text = crates_page(&Workspace::read()?);
    if std::fs::read_to_string(&path).unwrap_or_default() != text {
        ensure!(!check, "{CRATES} is out of step: run `cargo xtask docs`");
        std::fs::write(path, text).with_context(|| format!("could not write {CRATES}"))?;
    }
    manual_pages(programs, Arch::NATIVE, &Args { check })
}

/// Runs the generator of the manual's pages. The generator is in the directory `programs`, and was built for `arch`.
pub(crate) fn manual_pages(programs: &Path, arch: Arch, args: &Args) -> Result<()> {
    let program = programs.join(MANUAL_PAGES);
    let emulator = images::programs::emulator(arch);
    let mut command = Command::new(emulator.as_ref().map_or(program.as_path(), Path::new));
    command.args(emulator.is_some().then_some(&program));
    command.arg(cargo::root()).arg(cargo::target_dir().join("docs"));
    cargo::run(command.args(args.check.then_some("--check")))
}

fn crates_page(workspace: &Workspace) -> String {
    let mut groups: BTreeMap<String, BTreeMap<&str, &str>> = BTreeMap::new();
    for package in &workspace.ours {
        let description = package.description.as_deref().unwrap_or_default();
        groups.entry(package.group()).or_default().insert(&package.name, description);
    }
    let mut page = "# Crates\n\nEvery crate of the workspace, by area. `cargo xtask docs` writes this page from their \
                    descriptions;\n[ARCHITECTURE.md](../../ARCHITECTURE.md) explains how the areas fit together.\n"
        .to_owned();
    for (group, crates) in groups {
        let _ = write!(page, "\n## `{group}/`\n\n| crate | what it does |\n| --- | --- |\n");
        for (name, description) in crates {
            let _ = writeln!(page, "| `{name}` | {description} |");
        }
    }
    page
}
