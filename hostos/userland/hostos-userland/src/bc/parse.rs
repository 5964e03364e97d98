//! Reads bc's statements into a tree.

use std::rc::Rc;

const MAX_DEPTH: usize = 1000;
const PAIRS: [&str; 14] =
    ["++", "--", "+=", "-=", "*=", "/=", "%=", "^=", "==", "!=", "<=", ">=", "&&", "||"];

/// The precedence of `!`, on the scale of [`strength`].
const NOT: u8 = 3;
const ASSIGNMENT: u8 = 5;
const NEGATION: u8 = 9;

pub(super) enum ParseError {
    /// The statement is unfinished, and further lines may complete it.
    Incomplete,
    Invalid(String),
}

pub(super) enum Statement {
    /// An expression whose value is printed, unless it is an assignment.
    Expression(Expression),
    /// An expression whose value is printed without a line break.
    Print(Expression),
    Text(String),
    Block(Vec<Statement>),
    If(Expression, Box<Statement>, Option<Box<Statement>>),
    /// A loop with its initializer, condition, step and body.
    Loop([Option<Expression>; 3], Box<Statement>),
    Define(String, Rc<Function>),
    Return(Option<Expression>),
    Break,
    Continue,
    Halt,
}

pub(super) struct Function {
    pub(super) parameters: Vec<String>,
    pub(super) locals: Vec<String>,
    pub(super) body: Vec<Statement>,
}

pub(super) enum Expression {
    Constant(String),
    Load(Place),
    /// An assignment. The string is the operator before the `=`, if any.
    Assign(Place, String, Box<Expression>),
    Step {
        place: Place,
        amount: i32,
        yields_old: bool,
    },
    /// A sequence of left-associative operators with their operands.
    Chain(Box<Expression>, Vec<(String, Expression)>),
    Call(String, Vec<Expression>),
}

/// A variable, or an element of an array. The name of an array ends in `[]`.
pub(super) struct Place {
    pub(super) name: String,
    pub(super) index: Option<Box<Expression>>,
}

type Parsed<T> = Result<T, ParseError>;

pub(super) fn parse(text: &str) -> Parsed<Vec<Statement>> {
    Parser { tokens: &tokens(text)?, depth: 0 }.statements("")
}

fn is_name(token: &str) -> bool {
    token.starts_with(|c: char| c.is_ascii_lowercase())
}

fn is_digit(character: char) -> bool {
    matches!(character, '0'..='9' | 'A'..='Z' | '.')
}

fn tokens(mut text: &str) -> Parsed<Vec<&str>> {
    let mut tokens = Vec::new();
    while let Some(first) = text.chars().next() {
        let length = match first {
            '#' => text.find('\n'),
            '/' if text.starts_with("/*") => text[2..].find("*/").map(|end| end + 4),
            '"' => text[1..].find('"').map(|end| end + 2),
            'a'..='z' => text.find(|c| !matches!(c, 'a'..='z' | '0'..='9' | '_')),
            _ if is_digit(first) => text.find(|c| !is_digit(c)),
            _ if PAIRS.iter().any(|pair| text.starts_with(pair)) => Some(2),
            _ => Some(first.len_utf8()),
        };
        let (token, rest) = text.split_at(length.ok_or(ParseError::Incomplete)?);
        if !token.starts_with([' ', '\t', '#', '\u{feff}']) && !token.starts_with("/*") {
            tokens.push(if token == "." { "last" } else { token });
        }
        text = rest;
    }
    Ok(tokens)
}

fn strength(operator: &str) -> Option<u8> {
    Some(match operator {
        "||" => 1,
        "&&" => 2,
        "<" | "<=" | ">" | ">=" | "==" | "!=" => 4,
        "+" | "-" => 6,
        "*" | "/" | "%" => 7,
        "^" => 8,
        _ => return None,
    })
}

struct Parser<'a> {
    tokens: &'a [&'a str],
    depth: usize,
}

impl<'a> Parser<'a> {
    fn statements(&mut self, end: &str) -> Parsed<Vec<Statement>> {
        let mut all = Vec::new();
        while !self.eat(end) {
            if self.eat(";") || self.eat("\n") {
                continue;
            }
            let statement = self.nested(Self::statement)?;
            if !matches!(statement, Statement::Define(..)) && ![";", "\n", end].contains(&self.peek()) {
                return Err(self.unexpected());
            }
            all.push(statement);
        }
        Ok(all)
    }

    fn statement(&mut self) -> Parsed<Statement> {
        let before = self.tokens;
        Ok(match self.take() {
            "{" => Statement::Block(self.statements("}")?),
            "if" => {
                let condition = self.condition()?;
                let body = self.body()?;
                Statement::If(condition, body, self.eat("else").then(|| self.body()).transpose()?)
            }
            "while" => Statement::Loop([None, Some(self.condition()?), None], self.body()?),
            "for" => {
                self.expect("(")?;
                Statement::Loop([self.optional(";")?, self.optional(";")?, self.optional(")")?], self.body()?)
            }
            "define" => self.definition()?,
            "print" => Statement::Block(self.list(Self::printed)?),
            "return" if [";", "\n", "}", "else"].contains(&self.peek()) => Statement::Return(None),
            "return" => Statement::Return(Some(self.expression(0)?)),
            "break" => Statement::Break,
            "continue" => Statement::Continue,
            "halt" | "quit" => Statement::Halt,
            text if text.starts_with('"') => Statement::Text(text.trim_matches('"').into()),
            _ => {
                self.tokens = before;
                Statement::Expression(self.expression(0)?)
            }
        })
    }

    fn printed(&mut self) -> Parsed<Statement> {
        if !self.peek().starts_with('"') {
            return self.expression(0).map(Statement::Print);
        }
        let plain = |part: &str| {
            part.replace("\\n", "\n").replace("\\t", "\t").replace("\\r", "\r").replace("\\q", "\"")
        };
        Ok(Statement::Text(
            self.take().trim_matches('"').split("\\\\").map(plain).collect::<Vec<_>>().join("\\"),
        ))
    }

    fn definition(&mut self) -> Parsed<Statement> {
        let name = self.name()?;
        let parameters = self.arguments(Self::name)?;
        while self.eat("\n") {}
        self.expect("{")?;
        while self.eat("\n") {}
        let local = |parser: &mut Self| {
            let name = parser.name()?;
            if parser.eat("[") { parser.expect("]").map(|()| name + "[]") } else { Ok(name) }
        };
        let locals = if self.eat("auto") { self.list(local)? } else { Vec::new() };
        Ok(Statement::Define(name, Rc::new(Function { parameters, locals, body: self.statements("}")? })))
    }

    fn body(&mut self) -> Parsed<Box<Statement>> {
        while self.eat("\n") {}
        self.nested(Self::statement).map(Box::new)
    }

    fn condition(&mut self) -> Parsed<Expression> {
        self.expect("(")?;
        self.closed_by(")")
    }

    fn optional(&mut self, end: &str) -> Parsed<Option<Expression>> {
        if self.eat(end) { Ok(None) } else { self.closed_by(end).map(Some) }
    }

    fn closed_by(&mut self, end: &str) -> Parsed<Expression> {
        let expression = self.expression(0)?;
        self.expect(end).map(|()| expression)
    }

    /// Parses an expression whose operators bind more tightly than `weakest`.
    fn expression(&mut self, weakest: u8) -> Parsed<Expression> {
        let first = self.nested(Self::operand)?;
        let mut rest = Vec::new();
        while let Some(strength) = strength(self.peek()).filter(|strength| *strength > weakest) {
            let operator = self.take();
            let weakest = if operator == "^" { strength - 1 } else { strength };
            rest.push((operator.to_owned(), self.nested(|parser| parser.expression(weakest))?));
        }
        Ok(if rest.is_empty() { first } else { Expression::Chain(Box::new(first), rest) })
    }

    fn operand(&mut self) -> Parsed<Expression> {
        let zero_with = |operator: &str, operand| {
            Expression::Chain(Box::new(Expression::Constant("0".into())), vec![(operator.into(), operand)])
        };
        Ok(if self.eat("(") {
            Expression::Chain(Box::new(self.closed_by(")")?), Vec::new())
        } else if self.eat("-") {
            zero_with("-", self.expression(NEGATION)?)
        } else if self.eat("!") {
            zero_with("==", self.expression(NOT)?)
        } else if let Some(amount) = self.step() {
            Expression::Step { place: self.place()?, amount, yields_old: false }
        } else if self.peek().starts_with(is_digit) && self.peek().matches('.').count() < 2 {
            Expression::Constant(self.take().into())
        } else if self.tokens.get(1) == Some(&"(") {
            Expression::Call(self.name()?, self.arguments(|parser| parser.expression(0))?)
        } else {
            self.use_of_place()?
        })
    }

    fn use_of_place(&mut self) -> Parsed<Expression> {
        let place = self.place()?;
        Ok(if let Some(amount) = self.step() {
            Expression::Step { place, amount, yields_old: true }
        } else if self.peek().ends_with('=') && strength(self.peek()).is_none() {
            let operator = self.take().trim_end_matches('=').into();
            Expression::Assign(place, operator, Box::new(self.expression(ASSIGNMENT)?))
        } else {
            Expression::Load(place)
        })
    }

    fn step(&mut self) -> Option<i32> {
        if self.eat("++") { Some(1) } else { self.eat("--").then_some(-1) }
    }

    fn place(&mut self) -> Parsed<Place> {
        let name = self.name()?;
        if !self.eat("[") {
            return Ok(Place { name, index: None });
        }
        Ok(Place { name: name + "[]", index: Some(Box::new(self.closed_by("]")?)) })
    }

    fn name(&mut self) -> Parsed<String> {
        if is_name(self.peek()) { Ok(self.take().into()) } else { Err(self.unexpected()) }
    }

    fn arguments<T>(&mut self, item: impl Fn(&mut Self) -> Parsed<T>) -> Parsed<Vec<T>> {
        self.expect("(")?;
        let items = if self.peek() == ")" { Vec::new() } else { self.list(item)? };
        self.expect(")").map(|()| items)
    }

    fn list<T>(&mut self, item: impl Fn(&mut Self) -> Parsed<T>) -> Parsed<Vec<T>> {
        let mut items = vec![item(self)?];
        while self.eat(",") {
            items.push(item(self)?);
        }
        Ok(items)
    }

    fn nested<T>(&mut self, parse: impl FnOnce(&mut Self) -> Parsed<T>) -> Parsed<T> {
        if self.depth == MAX_DEPTH {
            return Err(ParseError::Invalid(format!("nested more than {MAX_DEPTH} levels deep")));
        }
        self.depth += 1;
        let parsed = parse(self);
        self.depth -= 1;
        parsed
    }

    /// Returns the next token, or an empty string at the end.
    fn peek(&self) -> &'a str {
        self.tokens.first().copied().unwrap_or_default()
    }

    fn take(&mut self) -> &'a str {
        self.tokens.split_off_first().copied().unwrap_or_default()
    }

    fn eat(&mut self, token: &str) -> bool {
        let is_next = self.peek() == token;
        if is_next {
            self.take();
        }
        is_next
    }

    fn expect(&mut self, token: &str) -> Parsed<()> {
        if self.eat(token) { Ok(()) } else { Err(self.unexpected()) }
    }

    fn unexpected(&self) -> ParseError {
        match self.peek() {
            "" => ParseError::Incomplete,
            token => ParseError::Invalid(format!("syntax error at {token:?}")),
        }
    }
}
