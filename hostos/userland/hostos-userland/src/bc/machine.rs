//! Runs bc's statements. Scope is dynamic: a function's variables shadow others until the function returns.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::number::{MAX_DIGITS, Number};
use super::parse::{Expression, Function, Place, Statement};

/// The maximum nesting depth of statements and expressions, across all calls.
const MAX_DEPTH: usize = 50_000;
const MAX_INDEX: u32 = (1 << 24) - 1;

/// The reason why execution skips the remaining statements.
pub(super) enum Stop {
    Break,
    Continue,
    Return(Number),
    Halt,
    Error(String),
}

impl From<&str> for Stop {
    fn from(problem: &str) -> Self {
        Self::Error(problem.into())
    }
}

#[derive(Default)]
pub(super) struct Machine {
    /// The variables and arrays by name. A scalar is stored at index 0.
    variables: BTreeMap<String, BTreeMap<u32, Number>>,
    functions: BTreeMap<String, Rc<Function>>,
    scale: u32,
    input_base: u32,
    output_base: u32,
    /// The maximum line length, including the backslash and the line break. A value below 3 means no limit.
    line_length: usize,
    column: usize,
    depth: usize,
}

impl Machine {
    pub(super) fn new(line_length: usize) -> Self {
        Self { input_base: 10, output_base: 10, line_length, ..Self::default() }
    }

    pub(super) fn run_all(&mut self, statements: &[Statement]) -> Result<(), Stop> {
        statements.iter().try_for_each(|statement| self.run(statement))
    }

    fn run(&mut self, statement: &Statement) -> Result<(), Stop> {
        self.nested(|machine| match statement {
            Statement::Expression(assignment @ Expression::Assign(..)) => machine.value(assignment).map(drop),
            Statement::Expression(expression) => machine.print_value(expression, "\n"),
            Statement::Print(expression) => machine.print_value(expression, ""),
            Statement::Text(text) => {
                machine.print(text);
                Ok(())
            }
            Statement::Block(statements) => machine.run_all(statements),
            Statement::If(condition, body, otherwise) => {
                let chosen =
                    if machine.value(condition)?.is_true() { Some(body) } else { otherwise.as_ref() };
                chosen.map_or(Ok(()), |chosen| machine.run(chosen))
            }
            Statement::Loop(head, body) => machine.repeat(head, body),
            Statement::Define(name, function) => {
                machine.functions.insert(name.clone(), function.clone());
                Ok(())
            }
            Statement::Return(value) => Err(Stop::Return(machine.optional(value)?.unwrap_or_default())),
            Statement::Break => Err(Stop::Break),
            Statement::Continue => Err(Stop::Continue),
            Statement::Halt => Err(Stop::Halt),
        })
    }

    fn repeat(
        &mut self,
        [start, condition, step]: &[Option<Expression>; 3],
        body: &Statement,
    ) -> Result<(), Stop> {
        self.optional(start)?;
        while self.optional(condition)?.is_none_or(|value| value.is_true()) {
            match self.run(body) {
                Err(Stop::Break) => break,
                Err(Stop::Continue) => {}
                other => other?,
            }
            self.optional(step)?;
        }
        Ok(())
    }

    fn optional(&mut self, expression: &Option<Expression>) -> Result<Option<Number>, Stop> {
        expression.as_ref().map(|expression| self.value(expression)).transpose()
    }

    fn value(&mut self, expression: &Expression) -> Result<Number, Stop> {
        self.nested(|machine| match expression {
            Expression::Constant(text) => Ok(Number::parse(text, machine.input_base)),
            Expression::Load(place) => machine.index(place).map(|index| machine.load(&place.name, index)),
            Expression::Assign(place, operator, operand) => {
                let index = machine.index(place)?;
                let value = machine.apply(machine.load(&place.name, index), operator, operand)?;
                machine.store(&place.name, index, &value).map(|()| value)
            }
            Expression::Step { place, amount, yields_old } => {
                let index = machine.index(place)?;
                let old = machine.load(&place.name, index);
                let new = old.apply("+", &Number::integer(*amount), 0)?;
                machine.store(&place.name, index, &new).map(|()| if *yields_old { old } else { new })
            }
            Expression::Chain(first, rest) => {
                let first = machine.value(first)?;
                rest.iter().try_fold(first, |left, (operator, right)| machine.apply(left, operator, right))
            }
            Expression::Call(name, arguments) => {
                let arguments = arguments.iter().map(|it| machine.value(it)).collect::<Result<_, _>>()?;
                machine.call(name, arguments)
            }
        })
    }

    fn apply(&mut self, left: Number, operator: &str, right: &Expression) -> Result<Number, Stop> {
        Ok(match operator {
            "" => self.value(right)?,
            "&&" => Number::integer(left.is_true() && self.value(right)?.is_true()),
            "||" => Number::integer(left.is_true() || self.value(right)?.is_true()),
            _ => left.apply(operator, &self.value(right)?, self.scale)?,
        })
    }

    fn call(&mut self, name: &str, arguments: Vec<Number>) -> Result<Number, Stop> {
        let function = match (name, &arguments[..], self.functions.get(name)) {
            ("sqrt", [value], _) => return Ok(value.square_root(self.scale)?),
            ("length", [value], _) => return Ok(Number::integer(value.length())),
            ("scale", [value], _) => return Ok(Number::integer(value.scale)),
            (.., Some(function)) if function.parameters.len() == arguments.len() => function.clone(),
            _ => {
                return Err(Stop::Error(format!(
                    "there is no function {name} with {} parameters",
                    arguments.len()
                )));
            }
        };
        let mut arguments = arguments.into_iter();
        let mut hidden = Vec::new();
        for name in function.parameters.iter().chain(&function.locals) {
            let value = [(0, arguments.next().unwrap_or_default())].into();
            hidden.push((name.clone(), self.variables.insert(name.clone(), value).unwrap_or_default()));
        }
        let outcome = self.run_all(&function.body);
        self.variables.extend(hidden.into_iter().rev());
        match outcome {
            Err(Stop::Return(value)) => Ok(value),
            other => other.map(|()| Number::default()),
        }
    }

    fn index(&mut self, place: &Place) -> Result<u32, Stop> {
        place.index.as_ref().map_or(Ok(0), |index| within("an index", &self.value(index)?, 0, MAX_INDEX))
    }

    fn load(&self, name: &str, index: u32) -> Number {
        match name {
            "scale" => Number::integer(self.scale),
            "ibase" => Number::integer(self.input_base),
            "obase" => Number::integer(self.output_base),
            _ => self.variables.get(name).and_then(|values| values.get(&index)).cloned().unwrap_or_default(),
        }
    }

    fn store(&mut self, name: &str, index: u32, value: &Number) -> Result<(), Stop> {
        match name {
            "scale" => self.scale = within(name, value, 0, MAX_DIGITS)?,
            "ibase" => self.input_base = within(name, value, 2, 36)?,
            "obase" => self.output_base = within(name, value, 2, 16)?,
            _ => drop(self.variables.entry(name.into()).or_default().insert(index, value.clone())),
        }
        Ok(())
    }

    fn print_value(&mut self, expression: &Expression, end: &str) -> Result<(), Stop> {
        let value = self.value(expression)?;
        self.print(&(value.format(self.output_base) + end));
        self.store("last", 0, &value)
    }

    fn print(&mut self, text: &str) {
        let mut wrapped = String::new();
        for character in text.chars() {
            self.column = if character == '\n' { 0 } else { self.column + 1 };
            if self.line_length > 2 && self.column == self.line_length - 1 {
                wrapped += "\\\n";
                self.column = 1;
            }
            wrapped.push(character);
        }
        print!("{wrapped}");
    }

    fn nested<T>(&mut self, work: impl FnOnce(&mut Self) -> Result<T, Stop>) -> Result<T, Stop> {
        if self.depth == MAX_DEPTH {
            return Err("the recursion is too deep".into());
        }
        self.depth += 1;
        let outcome = work(self);
        self.depth -= 1;
        outcome
    }
}

fn within(what: &str, value: &Number, min: u32, max: u32) -> Result<u32, Stop> {
    let whole = value.whole().and_then(|whole| u32::try_from(whole).ok());
    whole
        .filter(|it| (min..=max).contains(it))
        .ok_or_else(|| Stop::Error(format!("{what} must be from {min} to {max}")))
}
