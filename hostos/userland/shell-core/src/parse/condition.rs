//! Parses the expression in `[[ … ]]`.

use super::Parser;
use super::word::End;
use crate::Result;
use crate::ast::{Condition, Kind, Word};
use crate::condition::{binary_operator, unary_operator};

impl Parser<'_> {
    pub(super) fn test(&mut self) -> Result<Kind> {
        let condition = self.alternatives()?;
        self.expect_word("]]")?;
        Ok(Kind::Test(condition))
    }

    fn alternatives(&mut self) -> Result<Condition> {
        self.joined("||", Condition::Any, |parser| parser.joined("&&", Condition::All, Self::term))
    }

    fn joined(
        &mut self,
        operator: &str,
        join: fn(Vec<Condition>) -> Condition,
        rule: fn(&mut Self) -> Result<Condition>,
    ) -> Result<Condition> {
        let mut terms = Vec::new();
        while terms.is_empty() || self.eat(operator) {
            terms.push(self.nested(rule)?);
            self.skip_lines();
        }
        Ok(if terms.len() == 1 { terms.remove(0) } else { join(terms) })
    }

    fn term(&mut self) -> Result<Condition> {
        self.skip_lines();
        let is_pattern = self.has_extglob && self.sees("!(");
        if !is_pattern && self.eat_word("!") {
            return Ok(Condition::Not(Box::new(self.nested(Self::term)?)));
        }
        if self.eat("(") {
            let inner = self.alternatives()?;
            self.expect(")")?;
            return Ok(Condition::Group(Box::new(inner)));
        }
        let left = self.operand(End::Delimiter)?;
        if let Some(letter) = left.literal().and_then(unary_operator) {
            return Ok(Condition::Unary(letter, self.operand(End::Delimiter)?));
        }
        if self.eat_word("=~") {
            return Ok(Condition::Binary(left, "=~", self.operand(End::Regex)?));
        }
        let operator =
            binary_operator(&self.token()).or_else(|| ["<", ">"].into_iter().find(|sign| self.sees(sign)));
        let Some(operator) = operator else { return Ok(Condition::Unary(b'n', left)) };
        self.eat(operator);
        let had_extglob = std::mem::replace(&mut self.has_extglob, true);
        let right = self.operand(End::Delimiter)?;
        self.has_extglob = had_extglob;
        Ok(Condition::Binary(left, operator, right))
    }

    fn operand(&mut self, end: End) -> Result<Word> {
        if self.keyword() == Some("]]") {
            return Err(self.unexpected());
        }
        let word = self.word_until(end)?;
        if word.parts.is_empty() { Err(self.unexpected()) } else { Ok(word) }
    }
}
