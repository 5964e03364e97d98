//! Checks that every command, flag and variable of the earlier releases still exists.

use anyhow::{Result, ensure};
use clap::{Arg, Command};

const RELEASED: &str = concat!(
    include_str!("../../../tests/released/099d3b7/commands.txt"),
    include_str!("../../../tests/released/8b7df3c8/commands.txt"),
    include_str!("../../../tests/released/b5a5d753/commands.txt"),
    include_str!("../../../tests/released/25b80520/commands.txt"),
    include_str!("../../../tests/released/2ee22a2e/commands.txt"),
);

/// Fails if `programs` lack anything that an earlier release had. The error lists what is missing.
pub(crate) fn check(programs: Vec<Command>) -> Result<()> {
    let missing = missing(RELEASED, programs);
    ensure!(
        missing.is_empty(),
        "an earlier release had these; keep them, hidden if need be:\n  {}",
        missing.join("\n  ")
    );
    Ok(())
}

fn missing(released: &str, mut programs: Vec<Command>) -> Vec<String> {
    // Hands global flags down to subcommands.
    programs.iter_mut().for_each(Command::build);
    let mut missing = Vec::new();
    let lines = released.lines().filter(|line| !line.starts_with('#'));
    for (path, items) in lines.filter_map(|line| line.split_once(':')) {
        let Some(command) = find(&programs, path) else {
            missing.push(path.to_owned());
            continue;
        };
        let present: Vec<String> = command.get_arguments().flat_map(spellings).collect();
        let absent = items.split_whitespace().filter(|item| !present.iter().any(|it| it == item));
        missing.extend(absent.map(|item| format!("{path} {item}")));
    }
    missing.dedup();
    missing
}

fn find<'a>(programs: &'a [Command], path: &str) -> Option<&'a Command> {
    let mut names = path.split(' ');
    let first = names.next()?;
    let program = programs.iter().find(|program| program.get_name() == first)?;
    names.try_fold(program, Command::find_subcommand)
}

fn spellings(arg: &Arg) -> impl Iterator<Item = String> {
    let longs = arg.get_long().into_iter().chain(arg.get_all_aliases().unwrap_or_default());
    let shorts = arg.get_short().into_iter().chain(arg.get_all_short_aliases().unwrap_or_default());
    let variable = arg.get_env().map(|name| format!("${}", name.display()));
    longs.map(|name| format!("--{name}")).chain(shorts.map(|name| format!("-{name}"))).chain(variable)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_gone_is_named_and_an_alias_counts() {
        let flag = Arg::new("new").long("new").alias("old").short('o').env("OLD").global(true);
        let program = Command::new("tool").arg(flag).subcommand(Command::new("list").alias("ls"));
        let released = "tool ls: --old -o $OLD --gone $GONE\ntool rm: -f\n";
        assert_eq!(missing(released, vec![program]), ["tool ls --gone", "tool ls $GONE", "tool rm"]);
    }

    #[test]
    fn a_missing_program_fails_the_check() {
        assert!(check(Vec::new()).is_err_and(|error| error.to_string().contains("rmachine create")));
    }
}
