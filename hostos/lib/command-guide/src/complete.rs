//! Completes the last word of an unfinished command line.
//!
//! A shell's completion script calls the program with the hidden command [`COMMAND`] and the words typed so far. The
//! program prints one candidate per line, followed by a tab and a description. The exit code [`FILES`] makes the shell
//! offer file names too.

use std::time::Duration;

use clap::{Arg, ArgAction, Command, ValueHint};

/// The hidden command that scripts call.
pub const COMMAND: &str = "complete-words";
/// The exit code that makes the shell offer file names too.
pub const FILES: u8 = 2;

/// A completion and its description.
pub type Candidate = (String, String);

/// The context of the value being completed, from which a program can suggest values.
#[derive(Debug)]
pub struct Position<'a> {
    /// The subcommands typed so far, such as `["cluster", "join"]`.
    pub commands: &'a [&'a str],
    /// Id of the flag or argument.
    pub argument: &'a str,
    /// The command's positional arguments so far.
    pub given: &'a [String],
    /// The ids of the flags so far, with their values if they take any.
    pub flags: &'a [(String, String)],
    /// The part of the word that has been typed.
    pub current: &'a str,
}

/// The completions for a word.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Answer {
    /// The suggested words, with their descriptions.
    pub candidates: Vec<Candidate>,
    /// Whether the shell should offer file names too.
    pub files: bool,
}

impl Answer {
    /// Formats the candidates for the completion scripts. [`Self::code`] gives the exit code.
    #[must_use]
    pub fn text(&self) -> String {
        self.candidates.iter().map(|(word, about)| format!("{word}\t{about}\n")).collect()
    }

    /// The exit code that goes with the text.
    #[must_use]
    pub fn code(&self) -> u8 {
        if self.files { FILES } else { 0 }
    }
}

#[deprecated = "use `Position`"]
#[doc(hidden)]
pub type Place<'a> = Position<'a>;

/// Exits the process after `limit`. A user is waiting for the completion, and an empty result is better than a prompt
/// that hangs.
pub fn end_after(limit: Duration) {
    std::thread::spawn(move || {
        std::thread::sleep(limit);
        std::process::exit(0);
    });
}

/// Completes the last word, which may be empty. `values` returns the candidates for an argument, or `None` if the
/// program does not know that argument's values.
pub fn answer(
    mut root: Command,
    words: &[String],
    values: impl Fn(&Position<'_>) -> Option<Vec<Candidate>>,
) -> Answer {
    root.build();
    let Some((current, before)) = words.split_last() else { return Answer::default() };
    let mut line = Line {
        command: &root,
        commands: Vec::new(),
        awaited: None,
        is_plain: false,
        given: Vec::new(),
        flags: Vec::new(),
    };
    before.iter().for_each(|word| line.read(word));
    line.complete(current, &values)
}

/// The parser's state after the words so far.
struct Line<'a> {
    command: &'a Command,
    commands: Vec<&'a str>,
    /// A flag whose value comes next.
    awaited: Option<&'a Arg>,
    /// Whether all remaining words are positional arguments.
    is_plain: bool,
    given: Vec<String>,
    flags: Vec<(String, String)>,
}

impl<'a> Line<'a> {
    fn read(&mut self, word: &str) {
        if let Some(flag) = self.awaited.take() {
            self.flags.push((flag.get_id().to_string(), word.to_owned()));
        } else if self.is_plain {
            self.given.push(word.to_owned());
        } else if word == "--" {
            self.is_plain = true;
        } else if let Some((flag, value)) = self.flag(word) {
            match value {
                Some(value) => self.flags.push((flag.get_id().to_string(), value.to_owned())),
                None if flag.get_action().takes_values() && !flag.is_require_equals_set() => {
                    self.awaited = Some(flag);
                }
                None => self.flags.push((flag.get_id().to_string(), String::new())),
            }
        } else if self.given.is_empty()
            && let Some(command) = self.command.find_subcommand(word)
        {
            self.command = command;
            self.commands.push(command.get_name());
        } else if !word.starts_with('-') || self.argument().is_some_and(Arg::is_allow_hyphen_values_set) {
            // Trailing arguments belong to another program, so they are not parsed as this command's flags.
            self.is_plain = self.argument().is_some_and(Arg::is_trailing_var_arg_set);
            self.given.push(word.to_owned());
        }
    }

    /// Parses `--flag`, `--flag=value`, `-f` or `-fvalue`.
    fn flag<'w>(&self, word: &'w str) -> Option<(&'a Arg, Option<&'w str>)> {
        let mut flags = self.command.get_arguments();
        if let Some(long) = word.strip_prefix("--") {
            let (name, value) =
                long.split_once('=').map_or((long, None), |(name, value)| (name, Some(value)));
            let is_named =
                |arg: &&Arg| arg.get_long_and_visible_aliases().is_some_and(|it| it.contains(&name));
            return flags.find(is_named).map(|flag| (flag, value));
        }
        let letter = word.strip_prefix('-')?.chars().next()?;
        let flag = flags.find(|arg| arg.get_short() == Some(letter))?;
        let rest = &word[1 + letter.len_utf8()..];
        Some((flag, (!rest.is_empty() && flag.get_action().takes_values()).then_some(rest)))
    }

    /// Returns the positional argument that comes next.
    fn argument(&self) -> Option<&'a Arg> {
        let mut before = self.given.len();
        self.command.get_positionals().filter(|arg| self.is_plain || !arg.is_last_set()).find(|arg| {
            let capacity = arg.get_num_args().map_or(1, |range| range.max_values());
            let is_next = before < capacity;
            before = before.saturating_sub(capacity);
            is_next
        })
    }

    fn complete(&self, current: &str, values: &dyn Fn(&Position<'_>) -> Option<Vec<Candidate>>) -> Answer {
        if let Some(flag) = self.awaited {
            return self.values(flag, current, values);
        }
        if !self.is_plain
            && current.starts_with("--")
            && let Some((flag, Some(value))) = self.flag(current)
        {
            let mut answer = self.values(flag, value, values);
            let name = &current[..current.len() - value.len()];
            answer.candidates.iter_mut().for_each(|(word, _)| word.insert_str(0, name));
            return answer;
        }
        let mut answer = match self.argument() {
            Some(argument) if self.is_plain || takes(argument, current) => {
                self.values(argument, current, values)
            }
            _ => Answer::default(),
        };
        if !self.is_plain {
            let mut words = if current.starts_with('-') { self.free_flags() } else { self.subcommands() };
            words.retain(|(word, _)| word.starts_with(current));
            words.append(&mut answer.candidates);
            answer.candidates = words;
        }
        answer
    }

    fn subcommands(&self) -> Vec<Candidate> {
        let visible = self.command.get_subcommands().filter(|it| self.given.is_empty() && !it.is_hide_set());
        visible.map(|it| (it.get_name().to_owned(), first_line(it.get_about()))).collect()
    }

    /// Returns the flags that have not been given yet or may be repeated.
    fn free_flags(&self) -> Vec<Candidate> {
        let is_free = |flag: &&Arg| {
            !flag.is_hide_set()
                && (matches!(flag.get_action(), ArgAction::Append | ArgAction::Count)
                    || !self.flags.iter().any(|(id, _)| flag.get_id() == id.as_str()))
        };
        let flags = self.command.get_arguments().filter(is_free);
        flags.filter_map(|it| Some((format!("--{}", it.get_long()?), first_line(it.get_help())))).collect()
    }

    fn values(
        &self,
        argument: &Arg,
        current: &str,
        values: &dyn Fn(&Position<'_>) -> Option<Vec<Candidate>>,
    ) -> Answer {
        let position = Position {
            commands: &self.commands,
            argument: argument.get_id().as_str(),
            given: &self.given,
            flags: &self.flags,
            current,
        };
        let possible = || {
            let values = argument.get_possible_values();
            let named = values.iter().filter(|value| !value.is_hide_set());
            named.map(|value| (value.get_name().to_owned(), first_line(value.get_help()))).collect()
        };
        let mut candidates = values(&position).unwrap_or_else(possible);
        candidates.retain(|(word, _)| word.starts_with(current));
        let hint = argument.get_value_hint();
        Answer {
            candidates,
            files: matches!(hint, ValueHint::AnyPath | ValueHint::FilePath | ValueHint::DirPath),
        }
    }
}

fn takes(argument: &Arg, word: &str) -> bool {
    !word.starts_with('-') || argument.is_allow_hyphen_values_set()
}

fn first_line(text: Option<&clap::builder::StyledStr>) -> String {
    text.map(ToString::to_string).unwrap_or_default().lines().next().unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use clap::value_parser;

    use super::*;

    fn command() -> Command {
        let driver = Arg::new("driver").long("driver").short('d').value_parser(["qemu", "none"]);
        let file = Arg::new("file").long("file").value_parser(value_parser!(PathBuf));
        let force = Arg::new("force").long("force").action(ArgAction::SetTrue).help("Do not ask");
        let names = Arg::new("names").num_args(1..).action(ArgAction::Append);
        let words = Arg::new("words").num_args(0..).trailing_var_arg(true).allow_hyphen_values(true);
        Command::new("tool").disable_help_flag(true).disable_help_subcommand(true).subcommands([
            Command::new("rm").args([driver, file, force, names]),
            Command::new("run").arg(words),
            Command::new("secret").hide(true),
        ])
    }

    /// Completes the last word of a line, and returns the candidates joined by spaces. Appends `+files` if file names
    /// are offered too.
    fn at(line: &str) -> String {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let answer = answer(command(), &words, |position| match position.argument {
            "names" => Some(vec![("web".into(), String::new()), ("db".into(), String::new())]),
            "words" => {
                Some(vec![(format!("{}:{}", position.given.join(","), position.current), String::new())])
            }
            _ => None,
        });
        let mut words: Vec<&str> = answer.candidates.iter().map(|(word, _)| word.as_str()).collect();
        words.extend(answer.files.then_some("+files"));
        words.join(" ")
    }

    #[test]
    fn every_kind_of_word_is_completed() {
        for (line, expected) in [
            ("", "rm run"),
            ("ru", "run"),
            ("rm ", "web db"),
            ("rm web d", "db"),
            ("rm --", "--driver --file --force"),
            ("rm --force --f", "--file"),
            ("rm -d ", "qemu none"),
            ("rm -d none ", "web db"),
            ("rm --driver=q", "--driver=qemu"),
            ("rm --file ", "+files"),
            ("rm -- w", "web"),
            ("nonsense ", ""),
        ] {
            assert_eq!(at(line), expected, "{line:?}");
        }
    }

    #[test]
    fn the_words_of_another_program_are_left_to_it() {
        let words = |line: &str| line.split(' ').map(str::to_owned).collect::<Vec<_>>();
        let given = |line: &str| {
            let found = std::cell::RefCell::default();
            answer(command(), &words(line), |position| {
                *found.borrow_mut() = (position.given.to_vec(), position.current.to_owned());
                None
            });
            found.into_inner()
        };
        assert_eq!(given("run rm --force -x w"), (words("rm --force -x"), "w".to_owned()));
    }
}
