//! Reads and assigns variables, array elements and fields, including the side effects of special variables.

use std::os::unix::ffi::OsStringExt as _;
use std::rc::Rc;

use super::{Interpreter, Result, fail};
use crate::array::Array;
use crate::ast::{Expression, SPECIAL, Special, Target, Variable};
use crate::options::Options;
use crate::reader::Terminator;
use crate::split::Splitter;
use crate::value::{Text, Value};
use crate::{format, shown, time};

#[derive(Clone)]
pub(super) enum Cell {
    Scalar(Value),
    Array(Rc<Array>),
}

impl Default for Cell {
    fn default() -> Self {
        Self::Scalar(Value::Unset)
    }
}

/// A [`Target`] whose subscripts have been evaluated.
pub(super) enum Place {
    Variable(Variable),
    Field(usize),
    Element(Rc<Array>, Text),
}

impl From<Special> for Variable {
    fn from(special: Special) -> Self {
        Self::Global(special as usize)
    }
}

impl<'a> Interpreter<'a> {
    pub(super) fn initialize(&mut self, options: &Options) -> Result<()> {
        use Special::*;
        let texts = [(Convfmt, "%.6g"), (Ofmt, "%.6g"), (Fs, " "), (Ofs, " "), (Rs, "\n"), (Ors, "\n")];
        for (special, text) in texts.into_iter().chain([(Subsep, "\x1c"), (Fpat, "[^[:space:]]+")]) {
            self.set_special(special, Value::text(text));
        }
        for special in [Argind, Fnr, Nr, Rlength, Rstart, Ignorecase] {
            self.set_special(special, Value::count(0));
        }
        self.set_special(Argc, Value::count(options.operands.len() + 1));
        let operands = options.operands.iter().cloned().map(Value::input);
        self.array(Argv.into())?.fill(0, [Value::text("awk")].into_iter().chain(operands));
        self.streams.environment = self.array(Environ.into())?;
        for (name, value) in std::env::vars_os() {
            self.streams.environment.set(name.into_vec(), Value::input(value.into_vec()));
        }
        let information = self.array(Procinfo.into())?;
        information.set("pid", Value::Number(std::process::id().into()));
        information.set("ppid", Value::Number(std::os::unix::process::parent_id().into()));
        information.set("strftime", Value::text(time::DEFAULT_FORMAT));
        information.set("FS", Value::text("FS"));
        options.assignments.iter().try_for_each(|(name, value)| self.assign_by_name(name, value))
    }

    /// Performs an assignment from the command line. Does nothing for a variable that the program never mentions,
    /// because such a variable has no storage.
    pub(super) fn assign_by_name(&mut self, name: &str, value: &[u8]) -> Result<()> {
        let Some(index) = self.program.globals.get_index_of(name) else { return Ok(()) };
        self.store(&Place::Variable(Variable::Global(index)), Value::input(value))
    }

    pub(super) fn special(&self, special: Special) -> &Value {
        match &self.globals[special as usize] {
            Cell::Scalar(value) => value,
            Cell::Array(_) => &Value::Unset,
        }
    }

    pub(super) fn special_text(&self, special: Special) -> Text {
        self.to_text(self.special(special))
    }

    /// Sets a special variable without the side effects of an assignment.
    pub(super) fn set_special(&mut self, special: Special, value: Value) {
        self.globals[special as usize] = Cell::Scalar(value);
    }

    pub(super) fn to_text(&self, value: &Value) -> Text {
        format::to_text(value, self.special(Special::Convfmt))
    }

    pub(super) fn place(&mut self, target: &'a Target) -> Result<Place> {
        Ok(match target {
            Target::Variable(variable) => Place::Variable(*variable),
            Target::Field(index) => match self.number(index)? {
                index if index > -1.0 => Place::Field(index as usize),
                index => return fail(format!("there is no field {index}")),
            },
            Target::Element(array, subscripts) => Place::Element(self.array(*array)?, self.key(subscripts)?),
        })
    }

    pub(super) fn key(&mut self, subscripts: &'a [Expression]) -> Result<Text> {
        let mut key = self.text(&subscripts[0])?;
        for subscript in &subscripts[1..] {
            let part = self.text(subscript)?;
            Rc::make_mut(&mut key).extend(self.special_text(Special::Subsep).iter().chain(part.iter()));
        }
        Ok(key)
    }

    /// Reads the value at `place`. Reading a missing array element creates it.
    pub(super) fn load(&mut self, place: &Place) -> Result<Value> {
        match place {
            Place::Variable(Variable::Global(index)) if *index == Special::Nf as usize => {
                self.field_count().map(Value::count)
            }
            Place::Variable(variable) => self.scalar(*variable).cloned(),
            Place::Field(index) => self.field(*index),
            Place::Element(array, key) => {
                Ok(array.elements.borrow_mut().entry(key.clone()).or_default().clone())
            }
        }
    }

    pub(super) fn store(&mut self, place: &Place, value: Value) -> Result<()> {
        match place {
            Place::Variable(Variable::Global(index)) if *index < SPECIAL.len() => {
                self.scalar(Variable::Global(*index))?;
                return self.assign_special(SPECIAL[*index].0, value);
            }
            Place::Variable(variable) => {
                self.scalar(*variable)?;
                *self.cell(*variable) = Cell::Scalar(value);
            }
            Place::Field(index) => self.set_field(*index, value)?,
            Place::Element(array, key) => drop(array.elements.borrow_mut().insert(key.clone(), value)),
        }
        Ok(())
    }

    fn assign_special(&mut self, special: Special, value: Value) -> Result<()> {
        use Special::*;
        match special {
            Nf => return self.set_field_count(value.to_number()),
            // The current record keeps the separators that it had.
            Ofs | Convfmt => drop(self.field(0)?),
            Fs | Fpat | Fieldwidths | Rs | Ignorecase => drop(self.field_count()?),
            _ => {}
        }
        if special == Ignorecase && value.is_true() != self.ignore_case {
            self.ignore_case = value.is_true();
            self.regexes.clear();
        }
        self.set_special(special, value);
        if matches!(special, Fs | Fpat | Fieldwidths) {
            self.array(Procinfo.into())?.set("FS", Value::text(SPECIAL[special as usize].1));
        }
        if matches!(special, Fs | Fpat | Fieldwidths | Rs | Ignorecase) {
            self.read_separators()
        } else {
            Ok(())
        }
    }

    /// Updates the record and field separators from the special variables. Fields are split according to whichever of
    /// `FS`, `FPAT` and `FIELDWIDTHS` was assigned last.
    fn read_separators(&mut self) -> Result<()> {
        let separator = self.special_text(Special::Rs);
        self.terminator = match separator[..] {
            [] => Terminator::Paragraph,
            [byte] => Terminator::Byte(byte),
            _ => Terminator::Matching(self.compile(&separator)?),
        };
        let active = self.array(Special::Procinfo.into())?.get(b"FS").unwrap_or_default();
        self.splitter = match &self.to_text(&active)[..] {
            b"FPAT" => Splitter::Matches(self.compile(&self.special_text(Special::Fpat))?),
            b"FIELDWIDTHS" => {
                let list = self.special_text(Special::Fieldwidths);
                let Some(widths) = Splitter::widths(&shown(&list)) else {
                    return fail(format!("`{}` is not a valid value of FIELDWIDTHS", shown(&list)));
                };
                widths
            }
            _ => match self.splitter_for(&self.special_text(Special::Fs))? {
                Splitter::Bytes(byte, _) if separator.is_empty() => Splitter::Bytes(byte, b'\n'),
                other => other,
            },
        };
        Ok(())
    }

    pub(super) fn splitter_for(&mut self, separator: &Text) -> Result<Splitter> {
        Ok(match separator[..] {
            [] => Splitter::Characters,
            [b' '] => Splitter::Blanks,
            [byte] => Splitter::Bytes(byte, byte),
            _ => Splitter::Separator(self.compile(separator)?),
        })
    }

    fn scalar(&mut self, variable: Variable) -> Result<&Value> {
        if self.existing_array(variable).is_some() {
            return fail(format!("`{}` is an array, and cannot be used as a scalar", self.name(variable)));
        }
        Ok(if let Cell::Scalar(value) = self.cell(variable) { value } else { &Value::Unset })
    }

    pub(super) fn array(&mut self, variable: Variable) -> Result<Rc<Array>> {
        let Some(array) = self.shared(variable) else {
            return fail(format!("`{}` is a scalar, and cannot be used as an array", self.name(variable)));
        };
        array.is_used.set(true);
        Ok(array)
    }

    pub(super) fn existing_array(&mut self, variable: Variable) -> Option<Rc<Array>> {
        match self.cell(variable) {
            Cell::Array(array) if array.is_used.get() => Some(array.clone()),
            _ => None,
        }
    }

    /// Returns the array that a variable holds, or `None` if the variable is a scalar. An unset variable is given an
    /// empty array first.
    pub(super) fn shared(&mut self, variable: Variable) -> Option<Rc<Array>> {
        let is_count = matches!(variable, Variable::Global(index) if index == Special::Nf as usize);
        let cell = self.cell(variable);
        if matches!(cell, Cell::Scalar(Value::Unset)) && !is_count {
            *cell = Cell::Array(Rc::default());
        }
        if let Cell::Array(array) = cell { Some(array.clone()) } else { None }
    }

    fn cell(&mut self, variable: Variable) -> &mut Cell {
        match variable {
            Variable::Global(index) => &mut self.globals[index],
            Variable::Local(index) => &mut self.locals[self.frame + index],
        }
    }

    fn name(&self, variable: Variable) -> &str {
        match variable {
            Variable::Global(index) => &self.program.globals[index],
            Variable::Local(index) => &self.parameter_names[index],
        }
    }
}
