//! Commands that start with a reserved word or a parenthesis.

use std::rc::Rc;

use super::Parser;
use crate::ast::{Arm, Command, Kind, List, Word};
use crate::{Result, text};

impl Parser<'_> {
    pub(super) fn compound(&mut self) -> Result<Option<Command>> {
        let keyword = self.keyword();
        let line = self.reader.line();
        let kind = match keyword {
            None if self.sees("(") => self.parenthesized()?,
            None | Some("time") => return Ok(None),
            Some(keyword) => self.after_keyword(keyword)?,
        };
        // A trap on `ERR` sees the last line of a subshell.
        let line = if matches!(kind, Kind::Subshell(_)) { self.reader.line() } else { line };
        let mut redirects = Vec::new();
        while let Some(redirect) = self.redirect()? {
            redirects.push(redirect);
        }
        Ok(Some(Command { kind, redirects, line }))
    }

    fn after_keyword(&mut self, keyword: &str) -> Result<Kind> {
        let rule: fn(&mut Self) -> Result<Kind> = match keyword {
            "{" => |parser| parser.body_until("}").map(Kind::Group),
            "if" => Self::if_command,
            "while" => |parser| parser.while_loop(false),
            "until" => |parser| parser.while_loop(true),
            "for" => |parser| parser.for_loop(false),
            "select" => |parser| parser.for_loop(true),
            "case" => Self::case,
            "[[" => Self::test,
            "function" => |parser| parser.word().and_then(|name| parser.function(name)),
            "coproc" => Self::coprocess,
            _ => return Err(self.unexpected()),
        };
        self.eat(keyword);
        rule(self)
    }

    fn parenthesized(&mut self) -> Result<Kind> {
        if let Some(expression) = self.double_parentheses()? {
            return Ok(Kind::Arithmetic(expression));
        }
        self.expect("(")?;
        let body = self.body()?;
        self.expect(")")?;
        Ok(Kind::Subshell(body))
    }

    fn body_until(&mut self, closer: &str) -> Result<List> {
        let body = self.body()?;
        self.expect_word(closer)?;
        Ok(body)
    }

    fn if_command(&mut self) -> Result<Kind> {
        let mut branches = Vec::new();
        while branches.is_empty() || self.eat_word("elif") {
            branches.push((self.body_until("then")?, self.body()?));
        }
        let otherwise = self.eat_word("else").then(|| self.body()).transpose()?;
        self.expect_word("fi")?;
        Ok(Kind::If { branches, otherwise })
    }

    fn while_loop(&mut self, is_until: bool) -> Result<Kind> {
        Ok(Kind::While { is_until, condition: self.body_until("do")?, body: self.body_until("done")? })
    }

    fn for_loop(&mut self, is_select: bool) -> Result<Kind> {
        self.skip_blanks();
        if !is_select && self.eat("((") {
            let clauses = Box::new([self.clause(";")?, self.clause(";")?, self.clause("))")?]);
            return Ok(Kind::ArithmeticFor { clauses, body: self.for_body()? });
        }
        self.continue_aliases();
        let name = self.word()?.text;
        self.skip_lines();
        self.continue_aliases();
        let mut words = Vec::new();
        if self.eat_word("in") {
            self.continue_aliases();
            while let Some(word) = self.optional_word()? {
                words.push(word);
                self.continue_aliases();
            }
        } else {
            words.push(super::word(b"\"$@\"")?);
        }
        Ok(Kind::For { is_select, name, words, body: self.for_body()? })
    }

    fn clause(&mut self, closer: &str) -> Result<Word> {
        self.skip_blanks();
        let clause = self.arithmetic(b");")?;
        self.expect(closer)?;
        Ok(clause)
    }

    fn for_body(&mut self) -> Result<List> {
        self.skip_blanks();
        self.eat(";");
        self.skip_lines();
        if self.eat_word("{") {
            return self.body_until("}");
        }
        self.expect_word("do")?;
        self.body_until("done")
    }

    fn case(&mut self) -> Result<Kind> {
        let subject = self.word()?;
        self.skip_lines();
        self.expect_word("in")?;
        self.skip_lines();
        let mut arms = Vec::new();
        while !self.eat_word("esac") {
            self.eat("(");
            let mut patterns = Vec::new();
            while patterns.is_empty() || self.eat("|") {
                patterns.push(self.word()?);
                self.skip_blanks();
            }
            self.expect(")")?;
            let body = self.list()?;
            let terminator = [";;&", ";;", ";&"].into_iter().find(|terminator| self.eat(terminator));
            if terminator.is_none() && self.keyword() != Some("esac") {
                return Err(self.unexpected());
            }
            arms.push(Arm { patterns, body, terminator: terminator.unwrap_or(";;") });
            self.skip_lines();
        }
        Ok(Kind::Case { subject, arms })
    }

    /// Parses the rest of a function definition after its name.
    pub(super) fn function(&mut self, name: Word) -> Result<Kind> {
        if self.sees_empty_parentheses() {
            self.expect("(")?;
            self.expect(")")?;
        }
        self.skip_lines();
        if !self.sees_compound() {
            return Err(self.unexpected());
        }
        Ok(Kind::Function { name, body: Rc::new(self.command()?) })
    }

    pub(super) fn sees_empty_parentheses(&mut self) -> bool {
        self.look_ahead(|parser| {
            ["(", ")"].into_iter().all(|parenthesis| {
                parser.skip_blanks();
                parser.eat(parenthesis)
            })
        })
    }

    fn sees_compound(&mut self) -> bool {
        matches!(self.keyword(), Some("{" | "if" | "while" | "until" | "for" | "select" | "case" | "[["))
            || self.sees("(")
    }

    fn coprocess(&mut self) -> Result<Kind> {
        let token = self.token();
        let name = text::name(&token).filter(|name| {
            !self.sees_compound() && self.look_ahead(|parser| parser.eat(name) && parser.sees_compound())
        });
        self.eat(name.unwrap_or_default());
        Ok(Kind::Coprocess { name: name.unwrap_or("COPROC").to_owned(), body: Rc::new(self.command()?) })
    }
}
