//! One variable: its value and the attributes of `declare`.

use crate::value::{Table, Value};
use crate::{Bytes, Encoding, quote};

/// A property of a variable.
#[derive(Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Attribute {
    /// The variable is an indexed array (`-a`).
    Indexed,
    /// The variable is an associative array (`-A`).
    Associative,
    /// The variable is an integer (`-i`).
    Integer,
    /// The value names another variable (`-n`).
    Reference,
    /// The variable is read-only (`-r`).
    ReadOnly,
    /// The trace attribute (`-t`), which has no effect on a variable.
    Traced,
    /// The variable is exported to programs (`-x`).
    Exported,
    /// Assigned values are converted to lower case (`-l`).
    Lower,
    /// Assigned values are converted to upper case (`-u`).
    Upper,
    /// The value comes from [`crate::Host::computed`].
    Computed,
}

/// The letters of `declare`, in the order in which it prints them.
pub const ATTRIBUTES: [(u8, Attribute); 9] = [
    (b'a', Attribute::Indexed),
    (b'A', Attribute::Associative),
    (b'i', Attribute::Integer),
    (b'n', Attribute::Reference),
    (b'r', Attribute::ReadOnly),
    (b't', Attribute::Traced),
    (b'x', Attribute::Exported),
    (b'l', Attribute::Lower),
    (b'u', Attribute::Upper),
];

/// A value with attributes.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Variable {
    /// The variable's value. Changing it directly bypasses the attributes.
    pub value: Value,
    attributes: u16,
}

impl Variable {
    /// Returns whether the variable has the attribute. An array value implies the matching array attribute.
    pub fn has(&self, attribute: Attribute) -> bool {
        match (attribute, &self.value) {
            (Attribute::Indexed, Value::Indexed(_)) | (Attribute::Associative, Value::Associative(_)) => true,
            _ => self.attributes & (1 << attribute as u8) != 0,
        }
    }

    /// Adds or removes an attribute. When a string variable becomes an array, the string becomes element 0.
    pub fn set(&mut self, attribute: Attribute, on: bool) {
        self.attributes &= !(1 << attribute as u8);
        self.attributes |= u16::from(on) << attribute as u8;
        match attribute {
            Attribute::Lower if on => self.set(Attribute::Upper, false),
            Attribute::Upper if on => self.set(Attribute::Lower, false),
            Attribute::Indexed | Attribute::Associative if on && self.is_set() => self.make_array(),
            _ => {}
        }
    }

    /// Returns whether the variable is an indexed or associative array, even if it has no value.
    pub fn is_array(&self) -> bool {
        self.has(Attribute::Indexed) || self.has(Attribute::Associative)
    }

    /// Returns whether the variable has a value.
    pub fn is_set(&self) -> bool {
        !matches!(self.value, Value::Unset)
    }

    /// Replaces the value with an empty array, and returns the previous value.
    pub(crate) fn clear(&mut self) -> Value {
        let empty = if self.has(Attribute::Associative) {
            Value::Associative(Table::default())
        } else {
            Value::list([])
        };
        std::mem::replace(&mut self.value, empty)
    }

    pub(crate) fn make_array(&mut self) {
        if matches!(self.value, Value::Indexed(_) | Value::Associative(_)) {
            return;
        }
        if let Value::Text(text) = self.clear() {
            *self.value.entry(None) = text;
        }
    }

    pub(crate) fn letters(&self) -> String {
        ATTRIBUTES
            .iter()
            .filter(|(_, attribute)| self.has(*attribute))
            .map(|(letter, _)| char::from(*letter))
            .collect()
    }

    /// `NAME=VALUE` as `declare -p` prints it, or the name alone.
    pub fn assignment(&self, name: &str, encoding: Encoding) -> Bytes {
        match &self.value {
            Value::Unset => name.into(),
            Value::Text(text) => [name.into(), quote::double(text, encoding)].join(&b'='),
            array => [name.into(), array.quoted(encoding)].join(&b'='),
        }
    }

    /// Formats the `declare` command that would recreate the variable.
    pub fn declaration(&self, name: &str, encoding: Encoding) -> Bytes {
        [format!("declare -{:-<1} ", self.letters()).into_bytes(), self.assignment(name, encoding)].concat()
    }
}
