//! Turns a program's `help.txt` into a page for each command.
//!
//! `manual-pages` writes that file from the program's tree of commands, and CI keeps it current. Reading the file lets
//! `cargo xtask install` build the site without compiling that generator. Flags become lists, which wrap on a narrow
//! screen.

/// clap indents a flag, an argument or a subcommand by at most this many columns, and its description by more.
const TERM_INDENT: usize = 6;

/// Returns the path in the site of a command's page, which is named like its man page.
pub(super) fn location(command: &str) -> String {
    format!("commands/{}", file_name(command))
}

fn file_name(command: &str) -> String {
    format!("{}.md", command.replace(' ', "-"))
}

/// Returns each command's name with its page, in the order of the help.
pub(super) fn pages(help: &str) -> Vec<(String, String)> {
    let mut helps: Vec<(&str, Vec<&str>)> = Vec::new();
    for line in help.lines() {
        if let Some(command) = line.strip_prefix("$ ").and_then(|rest| rest.strip_suffix(" --help")) {
            helps.push((command, Vec::new()));
        } else if let Some((_, lines)) = helps.last_mut() {
            lines.push(line);
        }
    }
    let subcommands_of = |parent: &str| {
        let names = helps.iter().filter_map(|(command, _)| command.rsplit_once(' '));
        Vec::from_iter(names.filter(|(above, _)| *above == parent).map(|(_, name)| name))
    };
    let with_page = |(command, lines): &(&str, Vec<&str>)| {
        (command.to_string(), page(command, lines, &subcommands_of(command)))
    };
    helps.iter().map(with_page).collect()
}

fn page(command: &str, lines: &[&str], subcommands: &[&str]) -> String {
    let link = |name: &str| format!("[`{name}`]({})", file_name(&format!("{command} {name}")));
    let term = |name: &str| if subcommands.contains(&name) { link(name) } else { format!("`{name}`") };
    let mut page = format!("# {command}\n");
    // A block begins with a line that is not indented, after an empty line.
    for block in lines.chunk_by(|before, line| !before.is_empty() || line.is_empty() || line.starts_with(' '))
    {
        let text = block.join("\n");
        let text = text.trim_end();
        page += &match text.split_once(":\n ") {
            _ if text.starts_with("Usage:") => format!("\n```text\n{text}\n```\n"),
            Some(("Examples", _)) => {
                let examples = Vec::from_iter(block[1..].iter().map(|line| line.trim()));
                format!("\n## Examples\n\n```sh\n{}\n```\n", examples.join("\n").trim_end())
            }
            Some((heading, _)) if !heading.contains('\n') => {
                format!("\n## {}\n\n{}", escaped(heading), list(&block[1..], &term))
            }
            _ => format!("\n{}\n", escaped(text)),
        };
    }
    // `rmachine --help` lists only the everyday commands.
    let others =
        Vec::from_iter(subcommands.iter().map(|name| link(name)).filter(|link| !page.contains(link)));
    if !others.is_empty() {
        page += &format!("\n## Other commands\n\n{}\n", others.join(", "));
    }
    page
}

/// Formats flags, arguments or subcommands with their descriptions. `term` formats the name of one.
fn list(lines: &[&str], term: &dyn Fn(&str) -> String) -> String {
    let is_term = |line: &str| !line.is_empty() && line.len() - line.trim_start().len() <= TERM_INDENT;
    let mut list = String::new();
    for entry in lines.chunk_by(|_, line| !is_term(line)) {
        let first = entry[0].trim();
        let (name, start) = first.split_once("  ").unwrap_or((first, ""));
        let mut description = start.trim().to_owned();
        for line in entry[1..].iter().map(|line| line.trim()) {
            description += match line {
                "" => "\n\n ",
                _ if line.starts_with("- ") => "\n  ",
                _ => " ",
            };
            description += line;
        }
        list += &match description.trim() {
            "" => format!("- {}\n", term(name)),
            description => format!("- {}\\\n  {}\n", term(name), escaped(description)),
        };
    }
    list
}

/// Escapes the characters that Markdown would interpret, except in code.
fn escaped(text: &str) -> String {
    let mut escaped = String::new();
    let mut in_code = false;
    for character in text.chars() {
        in_code ^= character == '`';
        if !in_code && "\\<[*_~".contains(character) {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}

#[cfg(test)]
mod tests {
    const HELP: &str = "\
$ tool --help
Usage: tool <COMMAND>

Commands:
  logs  Print the logs of
        a machine

$ tool logs --help
Usage: tool logs <NAME>

Print <NAME>'s `a_b`

Options:
  -l, --log <LOG>
          Possible values:
          - serial: The
            console

          [default: serial]

      --follow

Examples:
  tool logs web

$ tool rare --help
Usage: tool rare
";

    const TOOL: &str = r"# tool

```text
Usage: tool <COMMAND>
```

## Commands

- [`logs`](tool-logs.md)\
  Print the logs of a machine

## Other commands

[`rare`](tool-rare.md)
";

    const LOGS: &str = r"# tool logs

```text
Usage: tool logs <NAME>
```

Print \<NAME>'s `a_b`

## Options

- `-l, --log <LOG>`\
  Possible values:
  - serial: The console

  \[default: serial]
- `--follow`

## Examples

```sh
tool logs web
```
";

    #[test]
    fn each_command_has_a_page_that_its_parent_links_to() {
        let (names, pages): (Vec<_>, Vec<_>) = super::pages(HELP).into_iter().unzip();
        assert_eq!(names, ["tool", "tool logs", "tool rare"]);
        assert_eq!(pages[..2], [TOOL, LOGS]);
    }
}
