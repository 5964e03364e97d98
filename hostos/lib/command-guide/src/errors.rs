//! Improves clap's errors, so that the user can correct the command line.

use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Command, Error};

/// Improves a clap error. If the user typed an unknown command, suggests the right command. Also replaces the usage
/// line, because clap's version lists every flag that the environment sets, although the user did not type those flags.
///
/// `synonyms` maps commands to other words that people type for them. An entry applies at every level of subcommands
/// that has the command.
pub fn explain(error: &mut Error, mut root: Command, synonyms: &[(&str, &[&str])]) {
    let Some(ContextValue::StyledStr(usage)) = error.get(ContextKind::Usage) else { return };
    let usage = usage.to_string();
    let mut words = usage.trim().trim_start_matches("Usage:").split_whitespace().peekable();
    let mut program: Vec<&str> = Vec::new();
    while let Some(word) = words.next_if(|word| is_name(word) && root.find_subcommand(word).is_none()) {
        program.push(word);
    }
    let program = program.join(" ");
    root.set_bin_name(&program);
    root.build();
    let mut command = &mut root;
    let mut path = program;
    while let Some(name) = words.next_if(|word| is_name(word) && command.find_subcommand(word).is_some()) {
        command = command.find_subcommand_mut(name).expect("it was found before");
        path = format!("{path} {name}");
    }
    error.insert(ContextKind::Usage, ContextValue::StyledStr(command.render_usage()));
    if error.kind() == ErrorKind::InvalidSubcommand
        && let Some(ContextValue::String(word)) = error.get(ContextKind::InvalidSubcommand)
        && let Some(right) = suggestion(command, word, synonyms)
    {
        let tip = StyledStr::from(format!("the command is `{path} {right}`"));
        error.remove(ContextKind::SuggestedSubcommand);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip]));
    }
}

fn is_name(word: &str) -> bool {
    !word.starts_with(['-', '<', '['])
}

/// Returns the existing command for which `word` is a synonym. The result may include a subcommand, as in `image ls`.
fn suggestion<'a>(command: &Command, word: &str, synonyms: &[(&'a str, &[&str])]) -> Option<&'a str> {
    let exists = |right: &str| {
        let mut words = right.split(' ');
        let first = words.next().and_then(|first| command.find_subcommand(first));
        first.is_some_and(|first| words.next().is_none_or(|next| is_flag_or_there(first, next)))
    };
    let word = word.to_lowercase();
    let found = synonyms.iter().find(|(right, wrong)| wrong.contains(&word.as_str()) && exists(right));
    found.map(|(right, _)| *right)
}

fn is_flag_or_there(command: &Command, word: &str) -> bool {
    // A command without subcommands may pass its arguments to another program.
    !command.has_subcommands() || word.starts_with('-') || command.find_subcommand(word).is_some()
}

#[cfg(test)]
mod tests {
    use clap::Arg;

    use super::*;

    const SYNONYMS: &[(&str, &[&str])] = &[("ls", &["list"]), ("image ls", &["images"]), ("gone", &["lost"])];

    fn command() -> Command {
        let image = Command::new("image").subcommand_required(true).subcommand(Command::new("ls"));
        let scale = Command::new("scale").arg(Arg::new("count").required(true));
        let level = Arg::new("level").long("level").global(true);
        Command::new("tool").arg(level).subcommands([Command::new("ls"), image, scale])
    }

    fn message(line: &str) -> String {
        let mut error = command().try_get_matches_from(line.split(' ')).expect_err("it is wrong");
        explain(&mut error, command(), SYNONYMS);
        error.render().to_string()
    }

    #[test]
    fn a_wrong_word_is_answered_with_the_right_command() {
        assert!(message("tool list").contains("tip: the command is `tool ls`"), "{}", message("tool list"));
        assert!(message("tool images").contains("`tool image ls`"));
        assert!(message("tool image LIST").contains("`tool image ls`"));
        assert!(!message("tool lost").contains("the command is"), "there is no such command");
    }

    #[test]
    fn the_usage_names_no_flag_that_was_not_asked_for() {
        let text = message("tool --level 3 scale");
        assert!(text.contains("Usage: tool scale [OPTIONS] <count>\n"), "{text}");
    }
}
