//! Parses statements.

use super::expression::CONCATENATION;
use super::{Parser, Result};
use crate::ast::{Block, Expression, Redirection, Statement};
use crate::lexer::Token;

impl Parser<'_> {
    pub(super) fn braces(&mut self) -> Result<Block> {
        self.expect("{")?;
        let block = self.statements(|_| false)?;
        self.expect("}").map(|()| block)
    }

    /// Parses statements up to a `}`, or until `ends` returns true.
    fn statements(&mut self, ends: fn(&Self) -> bool) -> Result<Block> {
        let mut block = Block::new();
        self.skip_separators();
        while !self.is_at("}") && *self.peek() != Token::End && !ends(self) {
            block.extend(self.statement()?);
            self.skip_separators();
        }
        Ok(block)
    }

    /// Parses one statement. Braces and `for` can yield several statements, and `;` yields none.
    fn statement(&mut self) -> Result<Block> {
        self.nested(|this| {
            this.skip_newlines();
            let line = this.line();
            let statement = match this.peek() {
                Token::Symbol("{") => return this.braces(),
                Token::Symbol(";") => return this.expect(";").map(|()| Block::new()),
                Token::Symbol("for") => return this.for_loop(),
                Token::Symbol("if") => this.if_else()?,
                Token::Symbol("while") => {
                    let condition = Some(this.condition()?);
                    Statement::Loop {
                        condition,
                        tests_first: true,
                        body: this.loop_body()?,
                        step: Block::new(),
                    }
                }
                Token::Symbol("do") => this.do_while()?,
                Token::Name(name) | Token::Call(name)
                    if name == "switch"
                        && this.symbol(1) == "("
                        && !this.function_names.contains("switch") =>
                {
                    this.switch()?
                }
                _ => {
                    let statement = this.simple_statement()?;
                    this.end_of_statement()?;
                    statement
                }
            };
            Ok(vec![(statement, line)])
        })
    }

    pub(super) fn end_of_statement(&mut self) -> Result<()> {
        if self.eat(";") || self.is_at_end_of_statement() && !self.is_at(")") {
            return Ok(());
        }
        Err(self.unexpected("the end of the statement"))
    }

    fn is_at_end_of_statement(&self) -> bool {
        matches!(self.peek(), Token::Symbol(";" | "\n" | "}" | ")") | Token::End)
    }

    /// Parses a keyword and the parenthesized expression after it.
    fn condition(&mut self) -> Result<Expression> {
        self.advance();
        self.expect("(")?;
        let condition = self.expression()?;
        self.expect(")").map(|()| condition)
    }

    fn if_else(&mut self) -> Result<Statement> {
        let condition = self.condition()?;
        let then = self.statement()?;
        self.skip_separators();
        Ok(Statement::If(condition, then, if self.eat("else") { self.statement()? } else { Block::new() }))
    }

    fn loop_body(&mut self) -> Result<Block> {
        self.scope.can_break = true;
        self.scope.can_continue = true;
        self.statement()
    }

    fn do_while(&mut self) -> Result<Statement> {
        self.advance();
        let body = self.loop_body()?;
        self.skip_separators();
        if !self.is_at("while") {
            return Err(self.unexpected("`while`"));
        }
        Ok(Statement::Loop {
            condition: Some(self.condition()?),
            tests_first: false,
            body,
            step: Block::new(),
        })
    }

    fn for_loop(&mut self) -> Result<Block> {
        let line = self.line();
        self.advance();
        self.expect("(")?;
        if self.symbol(1) == "in" && self.symbol(3) == ")" {
            let key = self.variable()?;
            self.advance();
            let array = self.variable()?;
            self.advance();
            return Ok(vec![(Statement::ForIn(key, array, self.loop_body()?), line)]);
        }
        let mut block = self.for_clause(";")?;
        let condition = self.optional_expression()?;
        self.expect(";")?;
        self.skip_newlines();
        let step = self.for_clause(")")?;
        block.push((Statement::Loop { condition, tests_first: true, body: self.loop_body()?, step }, line));
        Ok(block)
    }

    fn for_clause(&mut self, end: &str) -> Result<Block> {
        let block =
            if self.is_at(end) { Block::new() } else { vec![(self.simple_statement()?, self.line())] };
        self.expect(end)?;
        self.skip_newlines();
        Ok(block)
    }

    fn switch(&mut self) -> Result<Statement> {
        let subject = self.condition()?;
        self.skip_newlines();
        self.expect("{")?;
        self.scope.can_break = true;
        let is_at_label =
            |this: &Self| matches!(this.peek(), Token::Name(it) if it == "case" || it == "default");
        let mut cases = Vec::new();
        while is_at_label(self) {
            let value = if self.name()? == "case" { Some(self.expression()?) } else { None };
            self.expect(":")?;
            cases.push((value, self.statements(is_at_label)?));
        }
        self.expect("}").map(|()| Statement::Switch(subject, cases))
    }

    fn simple_statement(&mut self) -> Result<Statement> {
        let keyword = self.symbol(0);
        let is_allowed = match keyword {
            "break" => self.scope.can_break,
            "continue" => self.scope.can_continue,
            "return" => self.parameters.is_some(),
            "delete" | "exit" | "next" | "nextfile" | "print" | "printf" => true,
            _ => return self.expression().map(Statement::Expression),
        };
        if !is_allowed {
            return Err(format!(
                "`{keyword}` is outside a {}",
                if keyword == "return" { "function" } else { "loop" }
            ));
        }
        self.advance();
        Ok(match keyword {
            "break" => Statement::Break,
            "continue" => Statement::Continue,
            "return" => Statement::Return(self.optional_expression()?),
            "exit" => Statement::Exit(self.optional_expression()?),
            "next" => Statement::Next,
            "nextfile" => Statement::NextFile,
            "delete" if self.eat("(") => {
                let array = self.variable()?;
                self.expect(")").map(|()| Statement::Delete(array, Vec::new()))?
            }
            "delete" => Statement::Delete(self.variable()?, self.subscripts()?),
            _ => self.nested(|this| this.print(keyword == "printf"))?,
        })
    }

    fn optional_expression(&mut self) -> Result<Option<Expression>> {
        if self.is_at_end_of_statement() { Ok(None) } else { self.expression().map(Some) }
    }

    fn print(&mut self, is_formatted: bool) -> Result<Statement> {
        self.scope.in_print = true;
        let values = if self.is_at_enclosed_list() {
            self.advance();
            self.enclosed(")")?
        } else if !is_formatted && (self.is_at_end_of_statement() || self.redirection().is_some()) {
            Vec::new()
        } else {
            self.list()?
        };
        let Some(how) = self.redirection() else {
            return Ok(Statement::Print { is_formatted, values, target: None });
        };
        self.advance();
        Ok(Statement::Print { is_formatted, values, target: Some((how, self.binary(CONCATENATION)?)) })
    }

    fn redirection(&self) -> Option<Redirection> {
        match self.symbol(0) {
            ">" => Some(Redirection::Truncate),
            ">>" => Some(Redirection::Append),
            "|" => Some(Redirection::Pipe),
            _ => None,
        }
    }

    /// Returns whether one pair of parentheses encloses all arguments of a `print`, as in `print (a, b)` but not in
    /// `print (a) (b)`.
    fn is_at_enclosed_list(&self) -> bool {
        if !self.is_at("(") {
            return false;
        }
        let mut depth = 0;
        let closing = (0..self.rest.len()).position(|ahead| {
            depth += i32::from(self.symbol(ahead) == "(") - i32::from(self.symbol(ahead) == ")");
            depth <= 0
        });
        let following = closing.and_then(|at| self.rest.get(at + 1));
        matches!(following, Some((Token::Symbol(";" | "\n" | "}" | ")" | ">" | ">>" | "|") | Token::End, _)))
    }
}
