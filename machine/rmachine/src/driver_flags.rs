//! Handles drivers' flags on the command line. The set of flags depends on `--driver`, so that flag is read before the
//! command line is parsed.

use std::ffi::OsString;
use std::fmt::Write as _;

use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};
use machine_control::drivers::{self, BUILT_IN};
use machine_control::failure::Failure;
use machine_driver::DriverKind;

use crate::cli::go_bool;

/// The parsed command line, from which a driver reads its flags. With `ALL`, the command has the flags of every built-in
/// driver; otherwise only those that [`adapt`] adds.
#[derive(Debug)]
pub(crate) struct DriverFlags<const ALL: bool> {
    pub(crate) matches: ArgMatches,
}

impl DriverFlags<true> {
    /// Warns of each flag on the command line that only another driver reads. Scripts that serve several drivers pass
    /// such flags, so they are not an error.
    pub(crate) fn warn_of_foreign(&self, kind: &dyn DriverKind) -> Result<(), Failure> {
        let own = kind.add_flags(Command::new("driver"))?;
        for other in BUILT_IN {
            for flag in other.add_flags(Command::new("driver"))?.get_arguments() {
                let id = flag.get_id();
                let is_given = self.matches.ids().any(|given| given == id)
                    && self.matches.value_source(id.as_str()) == Some(ValueSource::CommandLine);
                if is_given && own.get_arguments().all(|own| own.get_long() != flag.get_long()) {
                    eprintln!(
                        "warning: `--{}` has no effect with the driver {}: it needs `-d {}`",
                        flag.get_long().unwrap_or_default(),
                        kind.info().name,
                        other.info().name
                    );
                }
            }
        }
        Ok(())
    }
}

impl<const ALL: bool> FromArgMatches for DriverFlags<ALL> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(Self { matches: matches.clone() })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.matches.clone_from(matches);
        Ok(())
    }
}

impl<const ALL: bool> Args for DriverFlags<ALL> {
    fn augment_args(command: Command) -> Command {
        let drivers = if ALL { BUILT_IN } else { &[] };
        drivers
            .iter()
            .fold(command, |command, kind| kind.add_flags(command).expect("built-in flags are static"))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

/// Adapts the command definition to these arguments. It adds the flags of the selected driver, and accepts Go's
/// `--flag=true` and `--flag=`.
pub(crate) fn adapt(command: Command, line: &mut Vec<OsString>) -> Result<Command, Failure> {
    let words: Vec<String> = line.iter().skip(1).map(|arg| arg.to_string_lossy().into_owned()).collect();
    let args: Vec<&str> = words.iter().map(String::as_str).collect();
    let (global, rest) = args.split_at(subcommand_position(&command, &args));
    let command = accept_boolean_values(command, global);
    let rest = rest.strip_prefix(&["help"]).unwrap_or(rest);
    let Some(mut subcommand) = rest.first().and_then(|name| command.find_subcommand(name)).cloned() else {
        return Ok(command);
    };
    if let Some(driver) = selected_driver(&subcommand, rest) {
        subcommand = select(subcommand, drivers::find(&driver)?)?;
        subcommand = mention_other_drivers(subcommand, &driver);
        subcommand = drop_empty_values(subcommand, line);
    }
    let name = subcommand.get_name().to_owned();
    Ok(command.mut_subcommand(name, |_| accept_boolean_values(subcommand, rest)))
}

fn spellings(flag: &Arg) -> impl Iterator<Item = String> {
    let long = flag.get_long().map(|long| format!("--{long}"));
    long.into_iter().chain(flag.get_short().map(|short| format!("-{short}")))
}

/// Returns the number of words that the global flags take.
pub(crate) fn subcommand_position(command: &Command, args: &[&str]) -> usize {
    let with_value = command.get_arguments().filter(|flag| flag.get_action().takes_values());
    let with_value: Vec<String> = with_value.flat_map(spellings).collect();
    let mut position = 0;
    while let Some(arg) = args.get(position).filter(|arg| arg.starts_with('-')) {
        position += if with_value.iter().any(|flag| flag == arg) { 2 } else { 1 };
    }
    position.min(args.len())
}

/// Returns the value that `--driver` will have.
fn selected_driver(command: &Command, args: &[&str]) -> Option<String> {
    let flag = command.get_arguments().find(|flag| flag.get_long() == Some("driver"))?;
    let values =
        args.iter().enumerate().take_while(|(_, arg)| **arg != "--").filter_map(|(at, arg)| match *arg {
            "-d" | "--driver" => args.get(at + 1).copied(),
            arg => ["--driver=", "-d=", "-d"].iter().find_map(|prefix| arg.strip_prefix(prefix)),
        });
    let default = flag.get_default_values().first().and_then(|name| name.to_str());
    let from_env = flag.get_env().and_then(|variable| std::env::var(variable).ok());
    values.last().or(from_env.as_deref()).or(default).map(str::to_owned)
}

/// Adds this driver's flags to the command. The flags of other drivers are still accepted, but are hidden from help and
/// no longer read their environment variables.
fn select(command: Command, kind: &dyn DriverKind) -> Result<Command, Failure> {
    let own = kind.add_flags(Command::new("driver"))?;
    let mut command =
        command.mut_args(|flag| if is_of_a_driver(&flag) { flag.hide(true).env(None) } else { flag });
    for flag in own.get_arguments() {
        let existing = command.get_arguments().find(|other| other.get_long() == flag.get_long()).cloned();
        command = match existing {
            None => command.arg(flag),
            Some(other) if is_of_a_driver(&other) => command.mut_arg(other.get_id(), |_| flag.clone()),
            Some(_) => {
                let driver = kind.info().name;
                let flag = flag.get_long().unwrap_or_default();
                return Err(Failure::new(format!(
                    "the driver `{driver}` redefines rmachine's flag `--{flag}`"
                )));
            }
        };
    }
    Ok(command)
}

fn mention_other_drivers(command: Command, selected: &str) -> Command {
    let others: Vec<_> =
        BUILT_IN.iter().map(|kind| kind.info().name).filter(|name| *name != selected).collect();
    let mut text = command.get_after_help().cloned().unwrap_or_default();
    let gap = if command.get_after_help().is_some() { "\n\n" } else { "" };
    let name = command.get_name();
    let others = others.join(", ");
    let _ = write!(
        text,
        "{gap}`rmachine {name} -d DRIVER --help` shows the flags of another driver:\n{others}, or one on PATH."
    );
    command.after_help(text)
}

fn is_of_a_driver(flag: &Arg) -> bool {
    flag.get_help_heading().is_some_and(|it| it.starts_with("Driver "))
}

/// Removes driver flags with empty values from the command line. docker-machine's drivers treat such flags as unset,
/// and users' templates pass an empty value for every unused flag. A flag that has a default is kept, because its empty
/// value disables the default.
fn drop_empty_values(command: Command, line: &mut Vec<OsString>) -> Command {
    command.mut_args(|flag| {
        if !is_of_a_driver(&flag) {
            return flag;
        }
        let Some(long) = flag.get_long() else { return flag };
        let long = format!("--{long}");
        let length = line.len();
        if flag.get_action().takes_values() && flag.get_default_values().is_empty() {
            line.retain(|word| *word != *format!("{long}="));
            while let Some(at) = line.windows(2).position(|pair| pair[0] == *long && pair[1].is_empty()) {
                line.drain(at..at + 2);
            }
        }
        let is_empty = flag.get_env().and_then(std::env::var_os).is_some_and(|value| value.is_empty());
        if is_empty || line.len() < length { flag.env(None) } else { flag }
    })
}

/// Lets boolean flags accept Go's `--flag=true`. A flag's definition is changed only if `args` gives that flag a value,
/// so that help pages stay as they are.
fn accept_boolean_values(command: Command, args: &[&str]) -> Command {
    let with_value: Vec<&str> = args.iter().filter_map(|arg| Some(arg.split_once('=')?.0)).collect();
    command.mut_args(|flag| {
        if !matches!(flag.get_action(), ArgAction::SetTrue) {
            return flag;
        }
        let flag = flag.value_parser(go_bool);
        if !spellings(&flag).any(|spelling| with_value.contains(&spelling.as_str())) {
            return flag;
        }
        let flag = flag.action(ArgAction::Set).num_args(0..=1).require_equals(true);
        flag.default_value("false").default_missing_value("true")
    })
}
