//! Accepts flags in Go's syntax: with one or two dashes, and with `=true` or `=false` after a switch. The clap
//! definition says which flags exist and which take a value.

use std::ffi::OsString;

use clap::{Arg, Command};

/// Translates the arguments to clap's syntax. A remote command (`ssh MACHINE ls -la`) and everything after `--` stay
/// unchanged.
pub(crate) fn translated(args: Vec<OsString>, mut root: Command) -> Vec<OsString> {
    // clap propagates global flags to subcommands only when the command is built.
    root.build();
    let mut command = &root;
    let mut args = args.into_iter().peekable();
    let mut translated: Vec<OsString> = args.next().into_iter().collect();
    while let Some(arg) = args.next() {
        let text = arg.to_str().unwrap_or_default();
        let flag = text.strip_prefix("--").or_else(|| text.strip_prefix('-')).filter(|it| !it.is_empty());
        let Some(flag) = flag else {
            let ends = text == "--" || takes_all_words(command);
            command = command.find_subcommand(text).unwrap_or(command);
            translated.push(arg);
            if ends {
                break;
            }
            continue;
        };
        let (name, value) = flag.split_once('=').map_or((flag, None), |(name, value)| (name, Some(value)));
        let Some(known) = definition(command, name) else {
            translated.push(if is_misspelt(command, text) { format!("-{text}").into() } else { arg });
            continue;
        };
        let long = if name.chars().count() == 1 { format!("-{name}") } else { format!("--{name}") };
        if !known.get_action().takes_values() {
            match value.map(parse_bool) {
                None | Some(Some(true)) => translated.push(long.into()),
                Some(Some(false)) => {}
                // Pass the invalid value on, so that clap reports it.
                Some(None) => translated.push(format!("{long}={}", value.unwrap_or_default()).into()),
            }
        } else if let Some(value) = value {
            let value = match parse_bool(value) {
                Some(boolean) if is_boolean(known) => boolean.to_string(),
                _ => value.to_owned(),
            };
            translated.push(format!("{long}={value}").into());
        } else if is_boolean(known)
            && args.peek().is_none_or(|next| next.to_str().and_then(parse_bool).is_none())
        {
            translated.push(format!("{long}=true").into());
        } else {
            translated.push(long.into());
            if !known.is_require_equals_set() {
                translated.extend(args.next());
            }
        }
    }
    translated.extend(args);
    translated
}

fn definition<'a>(command: &'a Command, name: &str) -> Option<&'a Arg> {
    let letter = name.parse::<char>().ok();
    command.get_arguments().find(|arg| match letter {
        Some(_) => arg.get_short() == letter,
        None => arg.get_long_and_visible_aliases().is_some_and(|names| names.contains(&name)),
    })
}

/// Returns whether a word with a single dash is neither a long flag nor a group of short flags. The caller passes such
/// a word to clap as a long flag, because clap's error would otherwise name only its first letter.
fn is_misspelt(command: &Command, text: &str) -> bool {
    let letters = text.trim_start_matches('-');
    let is_known = |letter: char| command.get_arguments().any(|arg| arg.get_short() == Some(letter));
    !text.starts_with("--")
        && letters.chars().count() > 1
        && letters.starts_with(|letter: char| letter.is_ascii_alphabetic() && !is_known(letter))
}

/// Returns whether the command's first positional argument begins an external command.
fn takes_all_words(command: &Command) -> bool {
    command.get_positionals().any(Arg::is_trailing_var_arg_set)
}

/// Returns whether a flag takes a boolean. Go allows such a flag without a value.
fn is_boolean(arg: &Arg) -> bool {
    let values = arg.get_possible_values();
    values.len() == 2 && values.iter().all(|value| parse_bool(value.get_name()).is_some())
}

fn parse_bool(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(line: &str) -> String {
        let words = std::iter::once("fleetctl").chain(line.split_whitespace()).map(OsString::from).collect();
        let words = translated(words, crate::command());
        words[1..].iter().map(|word| word.to_string_lossy()).collect::<Vec<_>>().join(" ")
    }

    /// Every long flag, including future ones, also works with one dash.
    #[test]
    fn every_flag_takes_one_dash() {
        let mut root = crate::command();
        root.build();
        let mut tried = 0;
        for command in std::iter::once(&root).chain(root.get_subcommands()) {
            let before = if command.get_name() == "fleetctl" { "" } else { command.get_name() };
            for arg in command.get_arguments() {
                if command.get_name() == "help" {
                    continue;
                }
                let Some(long) = arg.get_long() else { continue };
                let value = if arg.get_action().takes_values() { "=true" } else { "" };
                let expected = format!("{before} --{long}{value}");
                assert_eq!(of(&format!("{before} -{long}{value}")), expected.trim_start());
                tried += 1;
            }
        }
        assert!(tried > 300, "{tried}");
    }

    #[test]
    fn values_and_switches_are_read_as_go_reads_them() {
        for (typed, read) in [
            ("-debug list-units -full=true -no-legend=false", "--debug list-units --full"),
            ("-endpoint unix:///x list-machines -l", "--endpoint unix:///x list-machines -l"),
            ("journal -lines 5 -output cat -f web", "journal --lines 5 --output cat -f web"),
            ("-strict-host-key-checking list-units", "--strict-host-key-checking=true list-units"),
            ("--strict-host-key-checking false list-units", "--strict-host-key-checking false list-units"),
            ("--strict-host-key-checking=0 list-units", "--strict-host-key-checking=false list-units"),
            ("-experimental-api list-units", "--experimental-api list-units"),
            ("start -no-block a -nonsense", "start --no-block a --nonsense"),
            ("start -- -full", "start -- -full"),
        ] {
            assert_eq!(of(typed), read, "{typed}");
        }
    }

    #[test]
    fn words_of_a_remote_command_are_its_own() {
        for (typed, read) in [
            ("ssh -forward-agent a ls -full=false -la", "ssh --forward-agent a ls -full=false -la"),
            ("ssh -unit web journalctl -follow", "ssh --unit web journalctl -follow"),
        ] {
            assert_eq!(of(typed), read, "{typed}");
        }
    }
}
