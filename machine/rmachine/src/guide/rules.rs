//! Walks the tree of commands, and holds the rules that keep the command line regular.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;

use clap::{Arg, Command};

use super::{EVERYDAY, EXAMPLES, SYNONYMS, asks_for_all};

/// Returns every command that help shows, by its path.
fn commands() -> BTreeMap<String, Command> {
    let mut found = BTreeMap::new();
    let mut pending = vec![(String::new(), crate::command())];
    while let Some((path, command)) = pending.pop() {
        for child in command.get_subcommands().filter(|it| !it.is_hide_set()) {
            let path = format!("{path} {}", child.get_name()).trim_start().to_owned();
            found.insert(path.clone(), child.clone());
            pending.push((path, child.clone()));
        }
    }
    found
}

fn shown(command: &Command) -> impl Iterator<Item = &Arg> {
    command.get_arguments().filter(|arg| !arg.is_hide_set())
}

fn has_flag(command: &Command, long: &str) -> bool {
    shown(command).any(|arg| arg.get_long() == Some(long))
}

fn help_of(arg: &Arg) -> String {
    arg.get_help().map(ToString::to_string).unwrap_or_default()
}

/// Returns the commands that a help page lists.
fn listed(mut command: Command) -> BTreeSet<String> {
    let page = command.render_help().to_string();
    let (list, _) = page.split_once("Options:").expect("there are global flags");
    let rows = list.lines().filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    rows.filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

#[test]
fn help_lists_at_most_thirty_commands_and_help_all_lists_every_one() {
    let everyday = listed(crate::command());
    assert!(everyday.len() <= 30, "{everyday:?}");
    assert_eq!(everyday.len(), EVERYDAY.iter().map(|(_, names)| names.len()).sum::<usize>());
    let all = commands().into_keys().filter(|path| !path.contains(' ')).collect();
    assert_eq!(listed(crate::with_all_commands()), all);

    let asks = |line: &str| asks_for_all(&Vec::from_iter(line.split(' ').map(OsString::from)));
    assert!(asks("rmachine help --all") && asks("rmachine -s store help --all"));
    assert!(!asks("rmachine ssh web help --all"));
}

#[test]
fn every_command_has_an_example_that_it_accepts() {
    let examples = BTreeMap::from_iter(EXAMPLES.iter().copied());
    assert_eq!(Vec::from_iter(examples.keys().copied()), Vec::from_iter(commands().keys()));
    for (path, lines) in examples {
        assert!(lines.contains(&format!("rmachine {path}")), "the examples of `{path}` do not use it");
        for line in lines.lines() {
            let line = line.split("  #").next().unwrap_or_default().trim();
            let Some((_, line)) = line.split_once("rmachine ") else { panic!("{line}") };
            let line = line.split([')', '|', '>']).next().unwrap_or_default();
            // Every second piece is quoted, and is therefore one word.
            let pieces = line.split('\'').enumerate();
            let words = pieces
                .flat_map(|(at, it)| if at % 2 == 0 { it.split_whitespace().collect() } else { vec![it] });
            let words = Vec::from_iter(std::iter::once("rmachine").chain(words));
            let result = crate::command().try_get_matches_from(&words);
            assert!(result.is_ok(), "{words:?}: {}", result.expect_err("it is wrong"));
        }
    }
}

#[test]
fn an_existing_cluster_is_named_only_with_its_flag() {
    for (path, command) in commands() {
        for arg in shown(&command).filter(|arg| arg.get_long() != Some("cluster")) {
            let is_called_so =
                arg.get_value_names().is_some_and(|names| names.iter().any(|it| it == "CLUSTER"));
            assert!(
                !is_called_so && !help_of(arg).starts_with("Name of the cluster"),
                "{path}: {}",
                arg.get_id()
            );
        }
        let is_about_no_one_cluster = ["create", "ls", "login", "leave", "backups keygen"];
        if let Some(action) = path.strip_prefix("cluster ")
            && !command.has_subcommands()
        {
            assert_eq!(has_flag(&command, "cluster"), !is_about_no_one_cluster.contains(&action), "{path}");
        }
    }
}

#[test]
fn whatever_lists_or_plans_can_print_json() {
    let others = ["audit", "df", "doctor", "mount", "snapshots", "status"];
    for (path, command) in commands() {
        let name = command.get_name();
        let lists = name == "ls" || others.contains(&name) || path == "volume backups";
        if lists || has_flag(&command, "dry-run") {
            assert!(has_flag(&command, "json"), "{path}");
        }
        assert_ne!(name, "list", "{path}");
    }
}

#[test]
fn flags_of_one_meaning_have_one_spelling() {
    let meanings = [
        ("Do not prompt for confirmation", "yes"),
        ("Do not prompt before", "yes"),
        ("Print as JSON", "json"),
        ("Print the plan", "dry-run"),
        ("Replace the file", "overwrite"),
    ];
    let mut shorts = BTreeMap::new();
    for (path, command) in commands() {
        for (arg, long) in shown(&command).filter_map(|arg| Some((arg, arg.get_long()?))) {
            let (first, short) = shorts.entry(long.to_owned()).or_insert((path.clone(), arg.get_short()));
            assert_eq!(arg.get_short(), *short, "--{long} of `{path}` and of `{first}`");
            // `--force` also gives consent where it overrides a refusal.
            let meaning = meanings
                .iter()
                .find(|(help, _)| help_of(arg).starts_with(help) && !help_of(arg).contains("even if"));
            assert!(meaning.is_none_or(|(_, spelling)| long == *spelling), "--{long} of `{path}`");
        }
        assert!(shown(&command).all(|arg| arg.is_positional() || arg.get_long().is_some()), "{path}");
    }
}

#[test]
fn words_of_others_are_not_our_own_commands() {
    /// The top-level commands that users mistakenly type as subcommands.
    const NESTED: &[&str] = &["inspect"];
    let command = crate::command();
    for (_, wrong) in SYNONYMS.iter().filter(|(right, _)| !right.contains(' ')) {
        for word in *wrong {
            let ours = command.find_subcommand(word).is_some();
            assert!(!ours || NESTED.contains(word), "`{word}` is a command");
        }
    }
}
