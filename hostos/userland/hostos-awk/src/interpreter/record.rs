//! Holds the record `$0` and its fields. The record is split into fields, or rebuilt from them, only when the result is
//! needed.

use std::ops::Range;

use super::{Interpreter, Result, fail};
use crate::ast::Special;
use crate::value::{Text, Value};

/// The maximum number of fields to which an assignment may extend a record.
const MAX_FIELDS: usize = 10_000_000;

#[derive(Default)]
pub(super) struct Record {
    /// The text of the record as it was read or assigned.
    source: Text,
    /// The value of `$0`, or `None` after a field has changed.
    whole: Option<Value>,
    fields: Vec<Field>,
    needs_splitting: bool,
}

#[derive(Clone)]
enum Field {
    /// A part of [`Record::source`].
    Part(Range<usize>),
    Assigned(Value),
}

impl Record {
    pub(super) fn replace(&mut self, text: Text) {
        self.whole = Some(Value::Input(text.clone()));
        self.source = text;
        self.needs_splitting = true;
    }
}

impl Interpreter<'_> {
    pub(super) fn field_count(&mut self) -> Result<usize> {
        let Record { source, fields, needs_splitting, .. } = &mut self.record;
        if std::mem::take(needs_splitting) {
            fields.clear();
            self.splitter.split(source, self.encoding, |range| fields.push(Field::Part(range)))?;
        }
        Ok(fields.len())
    }

    pub(super) fn field(&mut self, index: usize) -> Result<Value> {
        if index == 0 {
            let whole = self.record.whole.take().unwrap_or_else(|| self.joined());
            return Ok(self.record.whole.insert(whole).clone());
        }
        self.field_count()?;
        Ok(match self.record.fields.get(index - 1) {
            Some(Field::Part(range)) => Value::input(&self.record.source[range.clone()]),
            Some(Field::Assigned(value)) => value.clone(),
            None => Value::input(""),
        })
    }

    fn joined(&self) -> Value {
        let separator = self.special_text(Special::Ofs);
        let mut text = Vec::new();
        for (index, field) in self.record.fields.iter().enumerate() {
            text.extend_from_slice(if index > 0 { &separator } else { b"" });
            match field {
                Field::Part(range) => text.extend_from_slice(&self.record.source[range.clone()]),
                Field::Assigned(value) => text.extend_from_slice(&self.to_text(value)),
            }
        }
        Value::input(text)
    }

    pub(super) fn set_field(&mut self, index: usize, value: Value) -> Result<()> {
        if index == 0 {
            self.record.replace(self.to_text(&value));
            self.record.whole = Some(value);
            return Ok(());
        }
        if index > self.field_count()? {
            self.set_field_count(index as f64)?;
        }
        self.record.fields[index - 1] = Field::Assigned(value);
        self.record.whole = None;
        Ok(())
    }

    pub(super) fn set_field_count(&mut self, count: f64) -> Result<()> {
        if count < 0.0 || count as usize > MAX_FIELDS.max(self.field_count()?) {
            return fail(format!("a record cannot have {count} fields; the range is 0 to {MAX_FIELDS}"));
        }
        self.record.fields.resize(count as usize, Field::Part(0..0));
        self.record.whole = None;
        Ok(())
    }
}
