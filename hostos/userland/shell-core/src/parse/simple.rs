//! Simple commands and assignments.

use super::Parser;
use super::word::End;
use crate::ast::{Assignment, Command, Element, Kind, Part, Word};
use crate::{Result, text};

impl Parser<'_> {
    pub(super) fn simple(&mut self) -> Result<Command> {
        let mut assignments = Vec::new();
        let mut words: Vec<Word> = Vec::new();
        let mut redirects = Vec::new();
        let mut line = None;
        loop {
            if words.is_empty() {
                self.replace_aliases();
            } else {
                self.continue_aliases();
            }
            if let Some(redirect) = self.redirect()? {
                redirects.push(redirect);
            } else if words.is_empty()
                && let Some(assignment) = self.assignment()?
            {
                assignments.push(assignment);
            } else if let Some(word) = self.argument(words.first())? {
                words.push(word);
            } else {
                break;
            }
            // Bash records the line number as soon as it knows that the command is not a function definition.
            if line.is_none() || (assignments.is_empty() && words.len() + redirects.len() == 2) {
                line = Some(self.reader.line());
            }
        }
        let line = line.ok_or_else(|| self.unexpected())?;
        let is_lone_word = words.len() == 1 && assignments.is_empty() && redirects.is_empty();
        let kind = match is_lone_word && self.sees_empty_parentheses() {
            true => self.function(words.remove(0))?,
            false => Kind::Simple { assignments, words },
        };
        Ok(Command { kind, redirects, line })
    }

    fn argument(&mut self, command: Option<&Word>) -> Result<Option<Word>> {
        let Some(mut word) = self.optional_word()? else { return Ok(None) };
        let takes_arrays =
            |command: &Word| command.is_declaration() || matches!(command.literal(), Some(b"eval" | b"let"));
        let lacks_value = word.is_assignment && word.text.ends_with(b"=");
        if lacks_value && command.is_some_and(takes_arrays) {
            let value = self.assigned_value()?;
            word.text.extend(value.text);
            word.parts.extend(value.parts);
        }
        Ok(Some(word))
    }

    fn assignment(&mut self) -> Result<Option<Assignment>> {
        let start = self.reader.at;
        let name = self.take_while(text::is_name_byte);
        if let Some(name) = text::name(&name)
            && let Some(mut element) = self.target()?
        {
            element.value = self.assigned_value()?;
            return Ok(Some(Assignment { name: name.to_owned(), element }));
        }
        self.reader.at = start;
        Ok(None)
    }

    /// Parses an optional subscript followed by `=` or `+=`. The caller parses the value.
    fn target(&mut self) -> Result<Option<Element>> {
        let rule = |parser: &mut Self| {
            let subscript = parser.subscript()?;
            let appends = parser.eat("+=");
            Ok((appends || parser.eat("=")).then(|| Element { subscript, appends, value: Word::default() }))
        };
        if self.sees("[") { self.attempt(rule) } else { rule(self) }
    }

    fn assigned_value(&mut self) -> Result<Word> {
        if !self.sees("(") {
            return self.word_until(End::Delimiter);
        }
        let start = self.reader.at;
        let mut parts = vec![Part::Array(self.array()?)];
        parts.extend(self.word_until(End::Delimiter)?.parts);
        Ok(Word { parts, text: self.text_since(start), ..Word::default() })
    }

    pub(super) fn array(&mut self) -> Result<Vec<Element>> {
        self.expect("(")?;
        self.skip_lines();
        let mut elements = Vec::new();
        while !self.eat(")") {
            let target = if self.sees("[") { self.target()? } else { None };
            elements.push(match target {
                Some(target) => Element { value: self.word_until(End::Delimiter)?, ..target },
                None => {
                    Element { value: Word { is_assignment: false, ..self.word()? }, ..Element::default() }
                }
            });
            self.skip_lines();
        }
        Ok(elements)
    }
}
