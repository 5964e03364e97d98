//! Lays out help pages, with the commands in groups and examples below the flags.

use std::fmt::Write as _;

use clap::Command;

use crate::called_as;

/// The headings of a help page, each with its commands. The commands are listed in the order in which a user should
/// learn them.
pub type Groups = &'static [(&'static str, &'static [&'static str])];

const HEAD: &str = "{usage-heading} {usage}\n\n{about-with-newline}\n";
const WIDTH: usize = 80;

/// Groups a program's commands in its help, and adds examples to the commands' pages. Examples are keyed by the full
/// command, such as `cluster join`. Ungrouped commands are listed under the last heading.
#[must_use]
pub fn guided(command: Command, groups: Groups, examples: &[(&str, &str)]) -> Command {
    let program = command.get_name().to_owned();
    let called = called_as(&program);
    let command = if called == program { command } else { command.bin_name(&called) };
    let typed = |line: &str| match line.strip_prefix(&program).filter(|rest| rest.starts_with(' ')) {
        Some(rest) => format!("\n  {called}{rest}"),
        None => format!("\n  {line}"),
    };
    let command = with_examples(command, "", examples, &typed);
    let visible = Vec::from_iter(command.get_subcommands().filter(|it| !it.is_hide_set()));
    let page = first_page(&command, groups, &visible);
    command.help_template(page).mut_subcommands(usage_first)
}

/// Makes a program's help list only the commands in `groups`. The others keep their own pages, and are completed.
#[must_use]
pub fn shortened(command: Command, groups: Groups) -> Command {
    let names = groups.iter().flat_map(|(_, names)| names.iter());
    let visible = Vec::from_iter(names.filter_map(|name| command.find_subcommand(name)));
    let page = first_page(&command, groups, &visible);
    command.help_template(page)
}

fn first_page(command: &Command, groups: Groups, visible: &[&Command]) -> String {
    let header = command.get_styles().get_header();
    let list = list(command, groups, visible);
    format!("{HEAD}{list}\n{header}Options:{header:#}\n{{options}}{{after-help}}")
}

/// Moves the usage to the first line of a help page. docker-machine has it there, and scripts rely on that.
fn usage_first(command: Command) -> Command {
    command.help_template(format!("{HEAD}{{all-args}}{{after-help}}")).mut_subcommands(usage_first)
}

fn with_examples(
    command: Command,
    path: &str,
    examples: &[(&str, &str)],
    typed: &dyn Fn(&str) -> String,
) -> Command {
    command.mut_subcommands(|subcommand| {
        let path = format!("{path} {}", subcommand.get_name());
        let header = *subcommand.get_styles().get_header();
        let found = examples.iter().find(|(command, _)| *command == path.trim_start());
        let subcommand = match found {
            Some((_, lines)) => {
                let lines: String = lines.trim().lines().map(|line| typed(line.trim())).collect();
                subcommand.after_help(format!("{header}Examples:{header:#}{lines}"))
            }
            None => subcommand,
        };
        with_examples(subcommand, &path, examples, typed)
    })
}

fn list(command: &Command, groups: Groups, visible: &[&Command]) -> String {
    let header = command.get_styles().get_header();
    let literal = command.get_styles().get_literal();
    let is_grouped = |name: &str| groups.iter().any(|(_, names)| names.contains(&name));
    let widest = visible.iter().map(|it| it.get_name().len()).max().unwrap_or(0);
    let mut text = String::new();
    for (at, (heading, names)) in groups.iter().enumerate() {
        let named = names.iter().filter_map(|name| visible.iter().find(|it| it.get_name() == *name));
        let others = visible.iter().filter(|it| at + 1 == groups.len() && !is_grouped(it.get_name()));
        let _ = writeln!(text, "{header}{heading}:{header:#}");
        for command in named.chain(others) {
            let name = command.get_name();
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            let about = wrapped(&about, widest + 4);
            let _ = writeln!(text, "  {literal}{name}{literal:#}{:1$}{about}", "", widest + 2 - name.len());
        }
        text.push('\n');
    }
    text.pop();
    text
}

/// Wraps a text that starts at `column`.
fn wrapped(text: &str, column: usize) -> String {
    let mut out = String::new();
    let mut at = column;
    for word in text.split_whitespace() {
        if at > column && at + word.len() > WIDTH {
            let _ = write!(out, "\n{:column$}", "");
            at = column;
        } else if at > column {
            out.push(' ');
        }
        out.push_str(word);
        at += word.len() + 1;
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_stand_in_their_groups_and_new_ones_in_the_last() {
        let about = "Something that is read with so many words that they do not fit into one line";
        let command = Command::new("tool")
            .about("A tool")
            .subcommand(Command::new("new"))
            .subcommand(Command::new("rm").about(about))
            .subcommand(Command::new("create").about("Make it"))
            .subcommand(Command::new("secret").hide(true));
        let groups: Groups = &[("Start here", &["create"]), ("More", &["rm", "gone"])];
        let page = guided(command, groups, &[("create", "tool create a\n tool create b")]);
        let text = page.clone().render_help().to_string();
        let expected = "Usage: tool [COMMAND]\n\nA tool\n\nStart here:\n  create  Make it\n\nMore:\n  \
            rm      Something that is read with so many words that they do not fit into\n          one line\n  \
            new     \n\nOptions:\n  -h, --help  Print help\n";
        assert_eq!(text, expected);
        let create = page.find_subcommand("create").expect("it is there").clone().render_help().to_string();
        assert!(create.ends_with("Examples:\n  tool create a\n  tool create b\n"), "{create}");
    }
}
