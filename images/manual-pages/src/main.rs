//! Writes help pages, man pages and completions, all from the clap definitions. `cargo xtask docs` and `release` run
//! it.
//!
//! Each program's help page is committed beside its source (`help.txt`), so that a reviewer sees what a user will see.
//! This generator is a separate program because it links all the other programs. It is built together with them, in
//! whichever profile is being built.

mod interface;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use clap::{Command, Parser};

#[derive(Parser)]
struct Args {
    /// The root of the checkout
    workspace: PathBuf,
    /// Output directory for man pages and shell completions
    output: PathBuf,
    /// Only compare the committed help pages with the generated ones
    #[arg(long)]
    check: bool,
}

/// Every program of ours: the directory of its crate and its definition.
fn programs() -> Vec<(&'static str, Command)> {
    vec![
        ("machine/rmachine", rmachine::command()),
        ("engine/engined", engined::command()),
        ("kv/kvd", kvd::command()),
        ("kv/kvctl", kvctl::command()),
        ("fleetd/fleetd", fleetd::command()),
        ("fleetd/fleetctl", fleetctl::command()),
    ]
}

fn main() -> Result<()> {
    let args = Args::parse();
    interface::check(programs().into_iter().map(|(_, command)| command).collect())?;
    let mut stale = Vec::new();
    for (directory, command) in programs() {
        let page = args.workspace.join(directory).join("help.txt");
        let text = help_page(command.clone());
        if let Some(line) = text.lines().find(|line| line.chars().count() > 80) {
            bail!("{directory}: a help line is longer than 80 columns: {line}");
        }
        let committed = std::fs::read_to_string(&page).unwrap_or_default();
        if committed != text && args.check {
            stale.push(directory);
        } else if committed != text {
            std::fs::write(&page, text).with_context(|| format!("could not write {}", page.display()))?;
        }
        write_man_and_completions(command, &args.output)?;
    }
    eprintln!("    man pages and completions are in {}", args.output.display());
    if !stale.is_empty() {
        bail!("the committed help of {} is out of step: run `cargo xtask docs`", stale.join(", "));
    }
    Ok(())
}

/// The `--help` of a program and, below it, of each of its subcommands.
fn help_page(command: Command) -> String {
    let mut page = String::new();
    let mut root = command.term_width(80);
    root.build();
    append(&mut page, &mut root);
    page
}

fn append(page: &mut String, command: &mut Command) {
    let name = command.get_bin_name().unwrap_or(command.get_name()).to_owned();
    let mut shown = command.clone().term_width(80);
    // As `--help` does, use the long form, with its blank lines, only if the command or an argument has long help.
    let is_long = shown.get_long_about().or(shown.get_after_long_help()).is_some()
        || shown.get_arguments().filter(|arg| !arg.is_hide_set()).any(|arg| {
            let mut values = arg.get_possible_values().into_iter();
            let explains = values.any(|value| value.get_help().is_some());
            arg.get_long_help().is_some() || !arg.is_hide_possible_values_set() && explains
        });
    let help = if is_long { shown.render_long_help() } else { shown.render_help() }.to_string();
    page.push_str(&format!("$ {name} --help\n"));
    for line in help.lines() {
        page.push_str(line.trim_end());
        page.push('\n');
    }
    page.push('\n');
    for subcommand in command.get_subcommands_mut().filter(|it| !it.is_hide_set() && it.get_name() != "help")
    {
        append(page, subcommand);
    }
}

fn write_man_and_completions(mut command: Command, dir: &Path) -> Result<()> {
    let name = command.get_name().to_owned();
    let man = make(&dir.join("man"))?;
    clap_mangen::generate_to(command.clone(), &man).context("could not write man pages")?;
    for shell in [clap_complete::Shell::Bash, clap_complete::Shell::Fish, clap_complete::Shell::Zsh] {
        let to = make(&dir.join("completions").join(shell.to_string()))?;
        clap_complete::generate_to(shell, &mut command, &name, &to).context("could not write completions")?;
    }
    Ok(())
}

fn make(dir: &Path) -> Result<PathBuf> {
    std::fs::create_dir_all(dir).with_context(|| format!("could not make {}", dir.display()))?;
    Ok(dir.to_owned())
}
