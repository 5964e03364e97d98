//! Colours for terminal output. Colour never carries meaning on its own.

use std::io::IsTerminal;

/// Returns the text in red, if standard output is a terminal and the user has not switched colours off.
pub(crate) fn red(text: &str) -> String {
    let is_set = |name: &str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    let is_dumb = std::env::var_os("TERM").is_none_or(|term| term == "dumb");
    if std::io::stdout().is_terminal() && !is_set("NO_COLOR") && !is_dumb {
        format!("\x1b[31m{text}\x1b[0m")
    } else {
        text.to_owned()
    }
}
