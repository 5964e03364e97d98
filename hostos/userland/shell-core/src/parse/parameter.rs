//! Parses the expansions that start with `$`.

use super::Parser;
use super::cursor::unclosed;
use super::word::{End, push_literal};
use crate::Result;
use crate::ast::{Fallback, Occurrence, Operator, Parameter, Part, Word};
use crate::text::{is_name_byte, show};

const BRACE: End = End::OneOf(b"}");

impl Parser<'_> {
    pub(super) fn dollar(&mut self, parts: &mut Vec<Part>, is_quoted: bool) -> Result<()> {
        match self.nested(|parser| parser.expansion(is_quoted))? {
            Some(part) => parts.push(part),
            None => push_literal(parts, b'$'),
        }
        Ok(())
    }

    fn expansion(&mut self, is_quoted: bool) -> Result<Option<Part>> {
        Ok(match self.peek() {
            Some(b'(') => match self.double_parentheses()? {
                Some(expression) => Some(Part::Arithmetic(expression)),
                None => Some(Part::Command(self.substitution()?)),
            },
            Some(b'[') => {
                self.advance();
                let expression = self.arithmetic(b"]")?;
                self.advance();
                Some(Part::Arithmetic(expression))
            }
            Some(b'{') => Some(self.braced(is_quoted)?),
            _ => self
                .parameter_name(false)
                .map(|name| Part::Parameter(Box::new(Parameter { name, ..Parameter::default() }))),
        })
    }

    fn parameter_name(&mut self, is_braced: bool) -> Option<String> {
        let name = match self.peek()? {
            b'0'..=b'9' if is_braced => self.take_while(|byte| byte.is_ascii_digit()),
            b'$' if is_braced && matches!(self.ahead(1), Some(b'{' | b'(')) => return None,
            b'0'..=b'9' | b'@' | b'*' | b'#' | b'?' | b'-' | b'$' | b'!' => vec![self.take_raw()?],
            _ => self.take_while(is_name_byte),
        };
        (!name.is_empty()).then(|| show(&name).into_owned())
    }

    fn braced(&mut self, is_quoted: bool) -> Result<Part> {
        let start = self.reader.at - 1;
        self.advance();
        if let Some(parameter) = self.parameter(is_quoted)?
            && self.eat("}")
        {
            return Ok(Part::Parameter(Box::new(parameter)));
        }
        self.word_until(BRACE)?;
        if self.eat("}") { Ok(Part::Invalid(self.text_since(start))) } else { Err(unclosed(b'}')) }
    }

    fn parameter(&mut self, is_quoted: bool) -> Result<Option<Parameter>> {
        // `#` and `!` are also names of their own, as in `${#:-0}`.
        let has_prefix = match (self.peek(), self.ahead(1)) {
            (Some(b'#' | b'!'), Some(next)) if is_name_byte(next) => true,
            (Some(b'#'), Some(next)) => b"@*#?-$!".contains(&next) && self.ahead(2) == Some(b'}'),
            (Some(b'!'), Some(next)) => b"@*#?".contains(&next),
            _ => false,
        };
        let prefix = self.take_if(|_| has_prefix);
        let Some(name) = self.parameter_name(true) else { return Ok(None) };
        let is_variable = crate::text::name(name.as_bytes()).is_some();
        let subscript = if is_variable { self.subscript()? } else { None };
        let operator = match (prefix, subscript.as_ref().map(|word| &word.text[..])) {
            (_, Some(b"")) => None,
            (Some(b'#'), _) => Some(Operator::Length),
            (Some(_), Some(b"@" | b"*")) if self.sees("}") => Some(Operator::Keys),
            (Some(_), None) if self.sees("@}") || self.sees("*}") => {
                Some(Operator::Names { is_joined: self.take_raw() == Some(b'*') })
            }
            _ => self.operator(is_quoted)?,
        };
        let is_indirect =
            prefix == Some(b'!') && !matches!(operator, Some(Operator::Keys | Operator::Names { .. }));
        Ok(operator.map(|operator| Parameter { name, subscript, is_indirect, operator }))
    }

    fn operator(&mut self, is_quoted: bool) -> Result<Option<Operator>> {
        let has_colon = self.eat(":");
        let fallbacks = [
            ("-", Fallback::Default),
            ("=", Fallback::Assign),
            ("?", Fallback::Error),
            ("+", Fallback::Alternative),
        ];
        if let Some((_, kind)) = fallbacks.into_iter().find(|(sign, _)| self.eat(sign)) {
            let word = if is_quoted { self.quoted_fallback()? } else { self.word_until(BRACE)? };
            return Ok(Some(Operator::Fallback { kind, if_empty: has_colon, word }));
        }
        if has_colon {
            let offset = self.arithmetic(b"}:")?;
            let length = self.eat(":").then(|| self.arithmetic(b"}")).transpose()?;
            return Ok(
                (!offset.text.is_empty() || length.is_some()).then_some(Operator::Slice { offset, length })
            );
        }
        let Some(sign) = self.take_if(|byte| b"#%/^,~@".contains(&byte)) else {
            return Ok(Some(Operator::None));
        };
        let is_doubled = self.take_if(|byte| byte == sign).is_some();
        Ok(match sign {
            b'@' => self.take_if(|letter| b"QEPAKakUuL".contains(&letter)).map(Operator::Transform),
            b'/' => Some(self.replacement(is_doubled)?),
            b'#' | b'%' => Some(Operator::Trim {
                is_suffix: sign == b'%',
                is_longest: is_doubled,
                pattern: self.word_until(BRACE)?,
            }),
            _ => Some(Operator::Case { sign, is_all: is_doubled, pattern: self.word_until(BRACE)? }),
        })
    }

    fn replacement(&mut self, is_all: bool) -> Result<Operator> {
        let occurrence = match self.take_if(|byte| !is_all && b"#%".contains(&byte)) {
            Some(b'#') => Occurrence::Prefix,
            Some(_) => Occurrence::Suffix,
            None if is_all => Occurrence::All,
            None => Occurrence::First,
        };
        let starts_with_slash = is_all && self.eat("/");
        let mut pattern = self.word_until(End::OneOf(b"/}"))?;
        if starts_with_slash {
            pattern.parts.insert(0, Part::Literal(b"/".to_vec()));
        }
        let replacement = if self.eat("/") { self.word_until(BRACE)? } else { Word::default() };
        Ok(Operator::Replace { occurrence, pattern, replacement })
    }
}
