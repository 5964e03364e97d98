//! Parses here-documents, which begin with `<<NAME` in a `RUN`, `COPY` or `ADD` and end at the line `NAME`.

use super::words;

/// One here-document.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Heredoc {
    pub name: String,
    /// The text as written, including the newline of each line.
    pub body: String,
    /// Whether variables are expanded, which is the case if the name is not quoted.
    pub expands: bool,
    /// Whether leading tabs are stripped from each line (`<<-`).
    strips_tabs: bool,
    /// Whether the marker was written `<< NAME`, which could also be a shift in shell arithmetic.
    pub(super) spaced: bool,
}

impl Heredoc {
    /// Parses a word such as `<<NAME`. Returns `None` if the word does not start a here-document.
    pub(crate) fn of_word(word: &str) -> Option<Self> {
        let rest = word.trim_start_matches(|c: char| c.is_ascii_digit()).strip_prefix("<<")?;
        let (strips_tabs, rest) = rest.strip_prefix('-').map_or((false, rest), |rest| (true, rest));
        let written = rest.trim_start();
        let name = words::unquoted(written);
        let is_one_word = words::quoted_words(written, '\\').len() == 1;
        (is_one_word && !name.is_empty() && !written.contains('<')).then(|| Self {
            expands: name == written,
            name,
            body: String::new(),
            strips_tabs,
            spaced: written.len() < rest.len(),
        })
    }

    /// Reads the body from `lines`. Returns the number of lines including the terminator, or `None` if the terminator
    /// is missing.
    pub(super) fn read<'a>(&mut self, lines: &mut impl Iterator<Item = &'a str>) -> Option<usize> {
        for (line, count) in lines.zip(1..) {
            if self.stripped(line) == self.name {
                return Some(count);
            }
            self.body.extend([line, "\n"]);
        }
        None
    }

    /// The body without the tabs that `<<-` strips.
    pub(crate) fn content(&self) -> String {
        self.body.split_inclusive('\n').map(|line| self.stripped(line)).collect()
    }

    fn stripped<'a>(&self, line: &'a str) -> &'a str {
        if self.strips_tabs { line.trim_start_matches('\t') } else { line }
    }
}

/// Returns the here-documents that an instruction starts, with their bodies still empty.
pub(super) fn announced(text: &str) -> Vec<Heredoc> {
    if !text.contains("<<") {
        return Vec::new();
    }
    let (name, rest) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
    let rest = words::flags(rest).1;
    match name.to_ascii_uppercase().as_str() {
        "ONBUILD" if !rest.to_ascii_uppercase().starts_with("ONBUILD") => announced(rest),
        "RUN" | "COPY" | "ADD" if words::json(rest) == Ok(None) => {
            let words = joined(words::quoted_words(rest, '\\'));
            words.iter().filter_map(|word| Heredoc::of_word(word)).collect()
        }
        _ => Vec::new(),
    }
}

/// Joins `<<` and the name that follows it into one word.
pub(crate) fn joined(words: Vec<String>) -> Vec<String> {
    let mut joined: Vec<String> = Vec::new();
    for word in words {
        match joined.last_mut() {
            Some(last) if matches!(last.trim_start_matches(|c: char| c.is_ascii_digit()), "<<" | "<<-") => {
                last.extend([" ", &word]);
            }
            _ => joined.push(word),
        }
    }
    joined
}

/// Joins an instruction's text and its here-documents into the form in which a shell reads them.
pub(crate) fn reassembled(text: &str, heredocs: &[Heredoc]) -> String {
    let bodies = heredocs.iter().flat_map(|heredoc| ["\n", &heredoc.body, &heredoc.name]);
    std::iter::once(text).chain(bodies).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unquoted_words_of_some_instructions_announce_one() {
        for (line, names) in [
            ("RUN <<A cat && 3<<-'B C' cat", vec!["A", "B C"]),
            ("RUN cat << EOF > /f", vec!["EOF"]),
            ("onbuild copy --chmod=1 <<\"a\" /", vec!["a"]),
            ("RUN echo '<<A' \"x <<B\" <<<C a<<D", vec![]),
            ("RUN [\"cat\", \"<<A\"]", vec![]),
            ("CMD cat <<A", vec![]),
        ] {
            let found: Vec<String> = announced(line).into_iter().map(|heredoc| heredoc.name).collect();
            assert_eq!(found, names, "{line}");
        }
    }
}
