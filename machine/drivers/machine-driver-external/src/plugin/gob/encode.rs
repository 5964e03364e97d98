//! Writes gob. All definitions come before a value, so that the value is a single message.

use super::{BOOL, BYTES, INT, INTERFACE, STRING, Type, UINT, Value};

const FIRST_ID: i64 = 65;

/// The encoder for one direction of a connection. It defines each type once.
#[derive(Default)]
pub struct Encoder {
    types: Vec<Type>,
    output: Vec<u8>,
}

impl Encoder {
    /// Encodes a value as a sequence of gob messages.
    pub fn encode(&mut self, value: &Value) -> Vec<u8> {
        let message = [int(self.type_id(value)), self.top_level(value)].concat();
        self.output.extend(counted(&message));
        std::mem::take(&mut self.output)
    }

    fn top_level(&mut self, value: &Value) -> Vec<u8> {
        let bytes = self.value(value);
        if matches!(value, Value::Struct(..)) { bytes } else { [vec![0], bytes].concat() }
    }

    fn value(&mut self, value: &Value) -> Vec<u8> {
        match value {
            Value::Nil => vec![0],
            Value::Bool(value) => vec![u8::from(*value)],
            Value::Int(number) => int(*number),
            Value::Uint(number) => uint(*number),
            Value::Bytes(bytes) => counted(bytes),
            Value::String(text) => counted(text.as_bytes()),
            Value::List(items) => list(items.iter().map(|item| self.value(item))),
            Value::Map(entries) => {
                list(entries.iter().map(|(key, value)| [counted(key.as_bytes()), self.value(value)].concat()))
            }
            Value::Struct(_, fields) => structure(fields.iter().map(|(_, value)| self.value(value))),
            Value::Interface(name, inner) => {
                [counted(name.as_bytes()), int(self.type_id(inner)), counted(&self.top_level(inner))].concat()
            }
        }
    }

    fn type_id(&mut self, value: &Value) -> i64 {
        let definition = match value {
            Value::Bool(_) => return BOOL,
            Value::Int(_) => return INT,
            Value::Uint(_) => return UINT,
            Value::Bytes(_) => return BYTES,
            Value::String(_) => return STRING,
            Value::Nil | Value::Interface(..) => return INTERFACE,
            Value::List(items) => Type::Slice(items.first().map_or(STRING, |item| self.type_id(item))),
            Value::Map(_) => Type::Map(STRING, INTERFACE),
            Value::Struct(name, fields) => Type::Struct(
                name.clone(),
                fields.iter().map(|(name, it)| (name.clone(), self.type_id(it))).collect(),
            ),
        };
        let known = self.types.iter().position(|known| *known == definition);
        let id = FIRST_ID + known.unwrap_or(self.types.len()) as i64;
        if known.is_none() {
            self.output.extend(counted(&[int(-id), define(id, &definition)].concat()));
            self.types.push(definition);
        }
        id
    }
}

/// Encodes a type definition as Go's `wireType`, a struct with one field for each kind of type.
fn define(id: i64, definition: &Type) -> Vec<u8> {
    let named = |name: &str, id| structure([counted(name.as_bytes()), int(id)]);
    let (kind, body) = match definition {
        Type::Slice(element) => (2, structure([named("", id), int(*element)])),
        Type::Struct(name, fields) => {
            (3, structure([named(name, id), list(fields.iter().map(|(name, id)| named(name, *id)))]))
        }
        Type::Map(key, element) => (4, structure([named("", id), int(*key), int(*element)])),
    };
    [vec![kind], body, vec![0]].concat()
}

fn structure(fields: impl IntoIterator<Item = Vec<u8>>) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut previous = 0;
    // Every zero value is encoded as one zero byte.
    for (number, field) in (1..).zip(fields).filter(|(_, field)| *field != [0]) {
        bytes.extend([uint(number - previous), field].concat());
        previous = number;
    }
    bytes.push(0);
    bytes
}

fn list(items: impl ExactSizeIterator<Item = Vec<u8>>) -> Vec<u8> {
    uint(items.len() as u64).into_iter().chain(items.flatten()).collect()
}

fn counted(bytes: &[u8]) -> Vec<u8> {
    [uint(bytes.len() as u64).as_slice(), bytes].concat()
}

fn int(number: i64) -> Vec<u8> {
    uint(((number << 1) ^ (number >> 63)).cast_unsigned())
}

fn uint(number: u64) -> Vec<u8> {
    if number < 0x80 {
        return vec![number as u8];
    }
    let bytes = &number.to_be_bytes()[number.leading_zeros() as usize / 8..];
    [[(bytes.len() as u8).wrapping_neg()].as_slice(), bytes].concat()
}
