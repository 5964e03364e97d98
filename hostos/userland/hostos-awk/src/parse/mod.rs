//! The awk parser. This file parses rules and functions, and [`statement`] and [`expression`] parse the rest.

mod builtins;
mod expression;
mod statement;

use indexmap::IndexSet;
use posix_regex::Encoding;

use crate::ast::{Function, Program, Rule, SPECIAL, Statement, Variable};
use crate::lexer::{self, Token};
use crate::{Error, shown};

/// The maximum nesting depth of statements and expressions. Each operator in a chain such as `a + b + c` counts.
const MAX_DEPTH: usize = 2_000;

type Result<T, E = String> = std::result::Result<T, E>;

pub(crate) fn parse(text: &[u8], encoding: Encoding) -> Result<Program, Error> {
    let tokens = lexer::tokens(text)?;
    let defined = tokens.windows(2).filter_map(|pair| match (&pair[0].0, &pair[1].0) {
        (Token::Symbol("function" | "func"), Token::Name(name) | Token::Call(name)) => Some(name.as_str()),
        _ => None,
    });
    let globals = SPECIAL.iter().map(|(_, name)| (*name).to_owned()).collect();
    let mut parser = Parser {
        rest: &tokens,
        encoding,
        program: Program { globals, ..Program::default() },
        function_names: defined.collect(),
        parameters: None,
        scope: Scope::default(),
    };
    match parser.items() {
        Ok(()) => Ok(parser.program),
        Err(problem) => Err(Error::Invalid(format!("line {}: {problem}", parser.line()))),
    }
}

struct Parser<'a> {
    /// The remaining tokens. Never empty, because [`Token::End`] is not consumed.
    rest: &'a [(Token, usize)],
    encoding: Encoding,
    program: Program,
    /// The names of the functions, in order of definition. A call may precede the definition.
    function_names: IndexSet<&'a str>,
    /// The parameters of the function being parsed.
    parameters: Option<Vec<String>>,
    scope: Scope,
}

/// The constructs that enclose the parser's position.
#[derive(Clone, Copy, Default)]
struct Scope {
    depth: usize,
    can_break: bool,
    can_continue: bool,
    /// Whether the parser is inside `print`, where `>` and `|` are redirections.
    in_print: bool,
}

impl<'a> Parser<'a> {
    fn items(&mut self) -> Result<()> {
        loop {
            self.skip_separators();
            match self.peek() {
                Token::End => return Ok(()),
                Token::Symbol("function" | "func") => self.function()?,
                Token::Symbol(keyword @ ("BEGIN" | "BEGINFILE" | "ENDFILE" | "END")) => {
                    self.advance();
                    let block = self.braces()?;
                    let program = &mut self.program;
                    program.reads_input |= *keyword != "BEGIN";
                    match *keyword {
                        "BEGIN" => program.begin.extend(block),
                        "BEGINFILE" => program.begin_file.extend(block),
                        "ENDFILE" => program.end_file.extend(block),
                        _ => program.end.extend(block),
                    }
                }
                _ => self.rule()?,
            }
        }
    }

    fn rule(&mut self) -> Result<()> {
        let line = self.line();
        let first = if self.is_at("{") { None } else { Some(self.expression()?) };
        let last = if self.eat(",") { Some(self.expression()?) } else { None };
        let action = if self.is_at("{") {
            self.braces()?
        } else {
            self.end_of_statement()?;
            vec![(Statement::Print { is_formatted: false, values: Vec::new(), target: None }, line)]
        };
        self.program.reads_input = true;
        self.program.rules.push(Rule { line, first, last, action });
        Ok(())
    }

    fn function(&mut self) -> Result<()> {
        self.advance();
        let name = self.name()?;
        let is_new = self.function_names.get_index_of(name) == Some(self.program.functions.len());
        if !is_new || builtins::is_reserved(name) || self.program.globals.contains(name) {
            return Err(format!("`{name}` is already defined"));
        }
        self.expect("(")?;
        let mut parameters = Vec::new();
        while !self.eat(")") {
            if !parameters.is_empty() {
                self.expect(",")?;
            }
            let parameter = self.name()?.to_owned();
            if parameter == name
                || parameters.contains(&parameter)
                || SPECIAL.iter().any(|it| it.1 == parameter)
            {
                return Err(format!("`{parameter}` cannot be a parameter of `{name}`: the name is in use"));
            }
            parameters.push(parameter);
            self.skip_newlines();
        }
        self.skip_newlines();
        self.parameters = Some(parameters);
        let body = self.braces()?;
        self.program
            .functions
            .push(Function { parameters: self.parameters.take().unwrap_or_default(), body });
        Ok(())
    }

    fn variable(&mut self) -> Result<Variable> {
        let name = self.name()?;
        if let Some(index) = self.parameters.iter().flatten().position(|parameter| parameter == name) {
            return Ok(Variable::Local(index));
        }
        if self.function_names.contains(name) || builtins::is_reserved(name) {
            return Err(format!("`{name}` is a function: write `(` directly behind its name"));
        }
        if matches!(name, "FUNCTAB" | "SYMTAB") {
            return Err(format!("`{name}` is not supported"));
        }
        Ok(Variable::Global(self.program.globals.insert_full(name.to_owned()).0))
    }

    /// Calls `read` one nesting level deeper, and then restores the scope.
    fn nested<T>(&mut self, read: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        let outer = self.scope;
        let result = self.deepen().and_then(|()| read(self));
        self.scope = outer;
        result
    }

    fn deepen(&mut self) -> Result<()> {
        self.scope.depth += 1;
        if self.scope.depth > MAX_DEPTH {
            Err(format!("nested more than {MAX_DEPTH} levels deep"))
        } else {
            Ok(())
        }
    }

    fn name(&mut self) -> Result<&'a str> {
        let (Token::Name(name) | Token::Call(name)) = self.peek() else {
            return Err(self.unexpected("a name"));
        };
        self.advance();
        Ok(name)
    }

    fn skip_separators(&mut self) {
        while self.eat("\n") || self.eat(";") {}
    }

    fn skip_newlines(&mut self) {
        while self.eat("\n") {}
    }

    fn expect(&mut self, symbol: &str) -> Result<()> {
        if self.eat(symbol) { Ok(()) } else { Err(self.unexpected(&format!("`{symbol}`"))) }
    }

    fn unexpected(&self, wanted: &str) -> String {
        let found = match self.peek() {
            Token::Number(number) => format!("`{number}`"),
            Token::Text(text) => format!("{:?}", shown(text)),
            Token::Regex(source) => format!("/{}/", shown(source)),
            Token::Name(name) | Token::Call(name) => format!("`{name}`"),
            Token::Symbol("[") => "`[` (arrays of arrays are not supported; write a[i, j])".into(),
            Token::Symbol("\n") => "the end of the line".into(),
            Token::Symbol(symbol) => format!("`{symbol}`"),
            Token::End => "the end of the program".into(),
        };
        format!("syntax error: expected {wanted}, found {found}")
    }

    fn eat(&mut self, symbol: &str) -> bool {
        self.is_at(symbol).then(|| self.advance()).is_some()
    }

    fn is_at(&self, symbol: &str) -> bool {
        self.symbol(0) == symbol
    }

    /// Returns the symbol `ahead` tokens from here, or an empty string if that token is not a symbol.
    fn symbol(&self, ahead: usize) -> &'static str {
        if let Some((Token::Symbol(symbol), _)) = self.rest.get(ahead) { symbol } else { "" }
    }

    fn peek(&self) -> &'a Token {
        &self.rest[0].0
    }

    fn line(&self) -> usize {
        self.rest[0].1
    }

    fn advance(&mut self) {
        self.rest = &self.rest[usize::from(self.rest.len() > 1)..];
    }
}
