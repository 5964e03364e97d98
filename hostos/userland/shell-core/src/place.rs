//! Reading and writing variables as scripts do: through references, with subscripts, and subject to attributes.

use std::borrow::Cow;

use crate::ast::Word;
use crate::options::Flag;
use crate::text::{Reference, decimal, show};
use crate::value::{Key, Value};
use crate::variables::{Attribute, Variable};
use crate::{Bytes, Error, Host, Result, arithmetic, expand, parse};

/// The maximum length of a chain of name references.
const MAX_REFERENCES: usize = 32;

/// A variable or some of its elements, with references followed and the subscript evaluated.
#[derive(Clone)]
#[non_exhaustive]
pub struct Place<'a> {
    /// The name of the variable, after following all references.
    pub name: Cow<'a, str>,
    pub(crate) selector: Selector,
}

#[derive(Clone)]
pub(crate) enum Selector {
    Whole,
    Element(Key),
    /// All elements: `[@]`, or `[*]` to join them.
    All {
        is_joined: bool,
    },
    /// The references form a loop.
    Circular,
}

impl<'a> Place<'a> {
    /// Resolves a variable name, following references.
    pub fn named(host: &mut dyn Host, name: &'a str) -> Result<Self> {
        let mut current = Cow::Borrowed(name);
        for _ in 0..MAX_REFERENCES {
            let reference = host.state().variables.get(&current).filter(|it| it.has(Attribute::Reference));
            let Some(target) = reference.and_then(|it| it.value.text()).map(<[u8]>::to_vec) else {
                return Ok(Self { name: current, selector: Selector::Whole });
            };
            if target.ends_with(b"]") {
                return arithmetic::nested(host, |host| Place::parse(host, &target)).map(Place::into_owned);
            }
            current = Cow::Owned(show(&target).into_owned());
        }
        Ok(Self { name: name.into(), selector: Selector::Circular })
    }

    /// Parses and resolves a text such as `a[i+1]`.
    pub fn parse(host: &mut dyn Host, text: &'a [u8]) -> Result<Self> {
        Self::of(host, Reference::whole(text).ok_or_else(|| Error::identifier(text))?)
    }

    /// Resolves a name and subscript that are already parsed.
    pub fn of(host: &mut dyn Host, reference: Reference<'a>) -> Result<Self> {
        let place = Self::named(host, reference.name)?;
        let Some(subscript) = reference.subscript else { return Ok(place) };
        match parse::subscript(subscript) {
            Ok(word) => place.select(host, Some(&word)),
            // The key has been expanded already, and has a lone quote.
            Err(_) => place.element(host, subscript.to_vec()),
        }
    }

    pub(crate) fn into_owned(self) -> Place<'static> {
        Place { name: self.name.into_owned().into(), selector: self.selector }
    }

    pub(crate) fn select(self, host: &mut dyn Host, subscript: Option<&Word>) -> Result<Self> {
        let Some(subscript) = subscript else { return Ok(self) };
        let text = match &subscript.text[..] {
            sign @ (b"@" | b"*") => {
                return Ok(Self { selector: Selector::All { is_joined: sign == b"*" }, ..self });
            }
            b"" => return Err(self.bad_subscript()),
            _ if self.is_associative(host) => expand::text(host, subscript)?,
            _ => expand::expression(host, subscript)?.into_owned(),
        };
        self.element(host, text)
    }

    /// Selects an element by its expanded subscript. A negative index counts from the end.
    pub fn element(self, host: &mut dyn Host, subscript: Bytes) -> Result<Self> {
        if !self.is_whole() {
            return Err(self.bad_subscript());
        }
        let key = match self.is_associative(host) {
            true => Key::Name(subscript),
            false => match integer(host, &subscript)? {
                index @ 0.. => Key::Index(index),
                back => Key::Index(
                    back + self.variable(host).filter(|it| it.is_array()).map_or(0, |it| it.value.end()),
                ),
            },
        };
        Ok(Self { selector: Selector::Element(key), ..self })
    }

    /// Returns whether this is a whole variable, without a subscript.
    pub fn is_whole(&self) -> bool {
        matches!(self.selector, Selector::Whole)
    }

    pub(crate) fn is_associative(&self, host: &dyn Host) -> bool {
        host.state().variables.has(&self.name, Attribute::Associative)
    }

    /// Returns the variable, with an up-to-date value.
    pub fn variable<'h>(&self, host: &'h mut dyn Host) -> Option<&'h Variable> {
        if host.state().variables.get(&self.name)?.has(Attribute::Computed) {
            let value = host.computed(&self.name);
            host.state_mut().variables.entry(&self.name).value = value;
        }
        host.state().variables.get(&self.name)
    }

    /// Returns the string value of this variable or element.
    pub fn get<'h>(&self, host: &'h mut dyn Host) -> Option<&'h [u8]> {
        match self.key() {
            Ok(key) => self.variable(host)?.value.get(key.unwrap_or(&Key::Index(0))),
            Err(error) => {
                host.warn(&error.message);
                None
            }
        }
    }

    fn key(&self) -> Result<Option<&Key>> {
        match &self.selector {
            Selector::Whole => Ok(None),
            Selector::Element(Key::Index(..0)) | Selector::All { .. } => Err(self.bad_subscript()),
            Selector::Element(Key::Name(name)) if name.is_empty() => Err(self.bad_subscript()),
            Selector::Element(key) => Ok(Some(key)),
            Selector::Circular => Err(Error::about(&*self.name, "circular name reference")),
        }
    }

    fn bad_subscript(&self) -> Error {
        Error::about(&*self.name, "bad array subscript")
    }

    pub(crate) fn writable<'h>(&self, host: &'h mut dyn Host) -> Result<&'h mut Variable> {
        let variable = host.state_mut().variables.entry(&self.name);
        if variable.has(Attribute::ReadOnly) {
            Err(Error::about(&*self.name, "readonly variable"))
        } else {
            Ok(variable)
        }
    }

    /// Assigns or appends a string. For an integer variable, the string is evaluated, and appending means addition.
    pub fn set(&self, host: &mut dyn Host, mut text: Bytes, mut appends: bool) -> Result<()> {
        let key = self.key()?;
        let variable = self.writable(host)?;
        if variable.has(Attribute::Integer) {
            let old = if appends { self.get(host).unwrap_or_default().to_vec() } else { Bytes::new() };
            text = decimal(integer(host, &old)?.wrapping_add(integer(host, &text)?));
            appends = false;
        } else if variable.has(Attribute::Lower) {
            text = host.state().encoding().to_lower(&text);
        } else if variable.has(Attribute::Upper) {
            text = host.state().encoding().to_upper(&text);
        } else if variable.has(Attribute::Reference) && Reference::whole(&text).is_none() {
            return Err(Error::identifier(&text));
        }
        let exports = host.is_on(Flag::AllExport);
        let variable = self.writable(host)?;
        if key.is_some() || variable.is_array() {
            variable.make_array();
        } else if exports {
            variable.set(Attribute::Exported, true);
        }
        match appends {
            true => variable.value.entry(key).append(&mut text),
            false => *variable.value.entry(key) = text,
        }
        host.assigned(&self.name);
        Ok(())
    }

    /// Removes the variable or the elements.
    pub fn unset(&self, host: &mut dyn Host) -> Result<()> {
        let variables = &mut host.state_mut().variables;
        let Some(variable) = variables.get(&self.name) else { return Ok(()) };
        if variable.has(Attribute::ReadOnly) {
            return Err(Error::about(&*self.name, "cannot unset: readonly variable"));
        }
        match (&self.selector, variable.is_array()) {
            (Selector::Whole | Selector::Circular, _) | (Selector::Element(Key::Index(0)), false) => {
                variables.remove(&self.name)
            }
            (_, false) => return Err(Error::about(&*self.name, "not an array variable")),
            (Selector::Element(Key::Index(..0)), true) => return Err(self.bad_subscript()),
            (Selector::Element(key), true) => variables.entry(&self.name).value.remove(key),
            (Selector::All { is_joined }, true) => match &mut variables.entry(&self.name).value {
                table @ Value::Associative(_) => {
                    table.remove(&Key::Name(if *is_joined { "*" } else { "@" }.into()))
                }
                Value::Indexed(items) => items.clear(),
                Value::Unset | Value::Text(_) => {}
            },
        }
        host.assigned(&self.name);
        Ok(())
    }
}

/// Evaluates a subscript, or a value that is assigned to an integer variable.
///
/// An error is not marked as arithmetic, because the shell would then continue despite `set -e`. Bash does not continue
/// after an error here either: it abandons the `-c` text and every sourced file.
fn integer(host: &mut dyn Host, text: &[u8]) -> Result<i64> {
    arithmetic::evaluate(host, text).map_err(|error| Error { is_arithmetic: false, ..error })
}
