//! Tab completion of commands, variables, paths, and the candidates configured with `complete`.

use shell_core::text::{decimal, show};
use shell_core::value::Value;
use shell_core::variables::Attribute;
use shell_core::{Bytes, Host as _, quote};

use super::candidates::has_option;
use crate::builtins::Flags;
use crate::shell::Shell;

impl Shell {
    /// Returns each possible completion of `before`, the line up to the cursor.
    pub(super) fn complete(&mut self, before: &str) -> Vec<String> {
        let (earlier, typed) = last_command(before);
        let kept = &before[..before.len() - typed.len()];
        let word = quote::remove(typed.as_bytes());
        let spec = if self.is_on(shell_core::options::Flag::ProgComp) {
            earlier.first().and_then(|name| self.session.completions.get(name.as_bytes())).cloned()
        } else {
            None
        };
        let mut found: Vec<Bytes> = if let Some(start) = word.strip_prefix(b"$") {
            self.names("variable", start)
                .unwrap_or_default()
                .iter()
                .map(|name| [b"$", &name[..]].concat())
                .collect()
        } else if let Some(spec) = spec {
            self.programmed(&spec, before, &earlier, &word)
        } else {
            let is_command = earlier
                .iter()
                .all(|word| ["sudo", "if", "then", "else", "while", "do", "time", "!"].contains(word));
            let names = self.names(if is_command { "command" } else { "file" }, &word).unwrap_or_default();
            names.iter().map(|name| self.as_path(name)).collect()
        };
        found.sort_unstable();
        found.dedup();
        found.iter().map(|text| format!("{kept}{}", show(text))).collect()
    }

    fn programmed(&mut self, spec: &Flags, line: &str, earlier: &[&str], word: &[u8]) -> Vec<Bytes> {
        let variables = [
            ("COMP_LINE", Value::Text(line.into())),
            ("COMP_POINT", Value::Text(decimal(line.len()))),
            ("COMP_CWORD", Value::Text(decimal(earlier.len()))),
            ("COMP_WORDS", Value::list(earlier.iter().map(|&word| word.into()).chain([word.to_vec()]))),
        ];
        for (name, value) in &variables {
            let variable = self.state.variables.entry(name);
            variable.value = value.clone();
            variable.set(Attribute::Exported, true);
        }
        self.session.completing = Some(spec.clone());
        let found =
            self.candidates(spec, [earlier[0].as_bytes(), word, earlier[earlier.len() - 1].as_bytes()]);
        let found = self.reported(found).unwrap_or_default();
        let spec = self.session.completing.take().unwrap_or_default();
        variables.iter().for_each(|(name, _)| self.state.variables.remove(name));
        let has_paths = spec.has(b'f')
            || spec.has(b'd')
            || ["filenames", "default", "dirnames"].iter().any(|it| has_option(&spec, it));
        let finish = |text: Bytes| match has_paths && self.test_file(b'e', &self.with_home(&text)) {
            true => self.as_path(&text),
            false if has_option(&spec, "nospace") => text,
            false => [text, " ".into()].concat(),
        };
        found.into_iter().map(finish).collect()
    }

    fn as_path(&self, path: &[u8]) -> Bytes {
        let mut text = quote::escape(path, b" \t'\"\\|&;()<>!{}*[?]$`#");
        text.push(if self.test_file(b'd', &self.with_home(path)) { b'/' } else { b' ' });
        text
    }
}

/// Splits the last command of an unfinished line into words. Returns the finished words, and the word that is being
/// typed.
fn last_command(line: &str) -> (Vec<&str>, &str) {
    let mut words = Vec::new();
    let mut start = 0;
    let mut bytes = line.bytes().enumerate();
    while let Some((at, byte)) = bytes.next() {
        match byte {
            b'\\' => _ = bytes.next(),
            b'\'' | b'"' => _ = bytes.find(|(_, other)| *other == byte),
            b' ' | b'<' | b'>' | b'=' => {
                words.extend(Some(&line[start..at]).filter(|word| !word.is_empty()));
                start = at + 1;
            }
            b';' | b'|' | b'&' | b'(' | b'`' => {
                words.clear();
                start = at + 1;
            }
            _ => {}
        }
    }
    (words, &line[start..])
}
