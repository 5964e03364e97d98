//! Parses `.gitmodules` to find the URL of each submodule. This module does no I/O.

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Submodule {
    pub name: String,
    pub path: String,
    pub url: String,
    /// Whether the submodule has `update = none`.
    pub is_skipped: bool,
}

pub(crate) fn parse(text: &str) -> Vec<Submodule> {
    let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace("\\\n", "");
    let mut modules: Vec<Submodule> = Vec::new();
    let mut current = None;
    for line in text.lines().map(unquote) {
        let section = line.strip_prefix('[').and_then(|rest| rest.rsplit_once(']'));
        if let Some((head, _)) = section {
            let head = head.split_once([' ', '.']).filter(|(kind, _)| kind.eq_ignore_ascii_case("submodule"));
            current = head.map(|(_, name)| position(&mut modules, name.trim()));
        }
        let setting = section.map_or(line.as_str(), |(_, rest)| rest).split_once('=');
        let (Some(index), Some((key, value))) = (current, setting) else { continue };
        match key.trim().to_lowercase().as_str() {
            "path" => modules[index].path = value.trim().to_owned(),
            "url" => modules[index].url = value.trim().to_owned(),
            "update" => modules[index].is_skipped = value.trim() == "none",
            _ => {}
        }
    }
    modules
}

/// Returns the index of a submodule, adding the submodule if it is new. It may already be listed, because `.gitmodules`
/// may repeat a section.
fn position(modules: &mut Vec<Submodule>, name: &str) -> usize {
    modules.iter().position(|module| module.name == name).unwrap_or_else(|| {
        modules.push(Submodule { name: name.to_owned(), ..Submodule::default() });
        modules.len() - 1
    })
}

/// A line without its quotes, escapes and comment.
fn unquote(line: &str) -> String {
    let mut plain = String::new();
    let mut is_quoted = false;
    let mut chars = line.trim().chars();
    while let Some(c) = chars.next() {
        match c {
            '"' => is_quoted = !is_quoted,
            '\\' => plain.extend(chars.next()),
            '#' | ';' if !is_quoted => break,
            _ => plain.push(c),
        }
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_edited_by_hand_are_read() {
        let text = "\u{feff}[Submodule \"c#\"] ; note\r\n\tPath = \"lib/c#\"\r\n[other]\r\npath = no\r\n\
            [submodule \"c#\"] url=../c\\\r\n.git # old\r\nupdate = none";
        let expected =
            Submodule { name: "c#".into(), path: "lib/c#".into(), url: "../c.git".into(), is_skipped: true };
        assert_eq!(parse(text), [expected]);
    }
}
