//! Aliases, which are replaced in the text before it is parsed.

use super::Parser;
use super::cursor::is_delimiter;
use crate::Bytes;

/// An alias that was replaced. It is not replaced again within its own text.
pub(super) struct Replacement {
    name: Bytes,
    end: usize,
    ends_in_blank: bool,
}

impl Parser<'_> {
    /// Repeatedly expands the next word as an alias. Returns whether any alias was expanded.
    pub(super) fn replace_aliases(&mut self) -> bool {
        let before = self.reader.aliases.len();
        loop {
            let name = self.token();
            let start = self.reader.at;
            let is_active = self.reader.aliases.iter().any(|alias| alias.name == name && start < alias.end);
            let text = if is_active { None } else { self.input.alias(&name) };
            let Some(text) = text else {
                return self.reader.aliases.len() > before;
            };
            self.take_while(|byte| !is_delimiter(byte));
            let reader = &mut *self.reader;
            let old_end = std::mem::replace(&mut reader.at, start);
            let end = start + text.len();
            let positions =
                reader.aliases.iter_mut().map(|alias| &mut alias.end).chain(&mut reader.line_starts);
            for position in positions.filter(|position| **position > start) {
                *position = end + position.saturating_sub(old_end);
            }
            let ends_in_blank = matches!(text.last(), Some(b' ' | b'\t'));
            reader.aliases.push(Replacement { name, end, ends_in_blank });
            reader.text.splice(start..old_end, text);
        }
    }

    /// Replaces the next word too if it follows an alias that ends in a blank.
    pub(super) fn continue_aliases(&mut self) {
        self.skip_blanks();
        let reader = &*self.reader;
        let is_blank = |gap: &[u8]| gap.iter().all(|byte| b" \t\\\n".contains(byte));
        let is_adjacent = |end: usize| reader.text.get(end..reader.at).is_some_and(is_blank);
        if reader.aliases.iter().any(|alias| alias.ends_in_blank && is_adjacent(alias.end)) {
            self.replace_aliases();
        }
    }
}
