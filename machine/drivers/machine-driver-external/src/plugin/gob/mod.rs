//! The part of Go's gob encoding that docker-machine's plugins use.
//!
//! A stream is a sequence of messages: a byte count, a type id, a value. A negative id defines that type instead.
//! An unsigned number below 128 is one byte; otherwise the negated byte count precedes it, big-endian. A signed number
//! has its sign in bit 0. A struct is pairs of a field delta and a value, ended by 0, without the fields that are zero.
//! An interface value is a type name, a type id, a byte count and the value. At the top of a message or an interface,
//! a value that is not a struct is preceded by 0.

mod decode;
mod encode;

use std::collections::BTreeMap;

pub use decode::Decoder;
pub use encode::Encoder;

const BOOL: i64 = 1;
const INT: i64 = 2;
const UINT: i64 = 3;
const BYTES: i64 = 5;
const STRING: i64 = 6;
const INTERFACE: i64 = 8;

/// A Go value.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// A nil interface, or a field that was not sent.
    Nil,
    /// Go's `bool`.
    Bool(bool),
    /// Go's `int`.
    Int(i64),
    /// Go's `uint64`.
    Uint(u64),
    /// Go's `[]byte`.
    Bytes(Vec<u8>),
    /// Go's `string`.
    String(String),
    /// A slice. An empty one is encoded as `[]string`.
    List(Vec<Value>),
    /// Go's `map[string]interface{}`.
    Map(BTreeMap<String, Value>),
    /// A struct's name and fields.
    Struct(String, Vec<(String, Value)>),
    /// The registered name of a concrete type, and its value.
    Interface(String, Box<Value>),
}

#[derive(Clone, PartialEq)]
enum Type {
    Slice(i64),
    Struct(String, Vec<(String, i64)>),
    Map(i64, i64),
}

impl Value {
    /// Creates a struct with this name and these fields.
    #[must_use]
    pub fn structure<const N: usize>(name: &str, fields: [(&str, Self); N]) -> Self {
        Self::Struct(name.into(), fields.map(|(name, value)| (name.to_owned(), value)).into())
    }

    /// Returns Go's empty `struct{}`.
    #[must_use]
    pub fn empty() -> Self {
        Self::structure("", [])
    }

    /// A field of a struct or an entry of a map, also inside an interface.
    #[must_use]
    pub fn get(&self, name: &str) -> &Self {
        let found = match self {
            Self::Struct(_, fields) => fields.iter().find(|(field, _)| field == name).map(|(_, value)| value),
            Self::Map(entries) => entries.get(name),
            Self::Interface(_, inner) => Some(inner.get(name)),
            _ => None,
        };
        found.unwrap_or(&Self::Nil)
    }

    /// Returns the string, or an empty string if the value is not a string.
    #[must_use]
    pub fn text(&self) -> &str {
        if let Self::String(text) = self { text } else { "" }
    }

    /// Returns the number, or 0 if the value is not a number.
    #[must_use]
    pub fn number(&self) -> i64 {
        match *self {
            Self::Int(number) => number,
            Self::Uint(number) => number.cast_signed(),
            _ => 0,
        }
    }

    /// Returns the list's elements, or an empty slice if the value is not a list.
    #[must_use]
    pub fn items(&self) -> &[Self] {
        if let Self::List(items) = self { items } else { &[] }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Requests that a Go plugin accepted, and responses that a Go server sent; one call per line.
    const REQUESTS: &str = include_str!("requests.hex");
    const RESPONSES: &str = include_str!("responses.hex");

    fn bytes(lines: &str) -> Vec<u8> {
        hex::decode(lines.replace('\n', "")).unwrap()
    }

    fn decode(bytes: &[u8]) -> Vec<Value> {
        let mut decoder = Decoder::new(bytes);
        std::iter::from_fn(|| decoder.read().ok()).collect()
    }

    #[test]
    fn requests_are_encoded_as_recorded() {
        let values = decode(&bytes(REQUESTS));
        assert_eq!(values[0].get("ServiceMethod").text(), "RPCServerDriver.GetVersion");
        assert_eq!(values[3], Value::Bytes(b"{}".into()));
        assert_eq!(
            *values[5].get("Values").get("qemu-memory"),
            Value::Interface("int".into(), Value::Int(333).into())
        );
        let mut encoder = Encoder::default();
        let encoded: Vec<u8> = values.iter().flat_map(|value| encoder.encode(value)).collect();
        // The third request was recorded with other type ids.
        assert!(hex::encode(&encoded).starts_with(&REQUESTS.lines().take(2).collect::<String>()));
        assert_eq!(decode(&encoded), values);
    }

    #[test]
    fn definitions_inside_interface_values_are_read() {
        let values = decode(&bytes(RESPONSES));
        let flags = values[3].items();
        assert_eq!(flags.iter().map(|flag| flag.get("Name").text()).collect::<String>(), "sible");
        assert_eq!(flags[1].get("Value").number(), 7);
        assert_eq!(flags[3].get("Value").items()[1].text(), "b");
        assert_eq!(values[6].get("Error").text(), "no IP yet");
        assert_eq!(values[7], Value::empty());
    }

    #[test]
    fn numbers_round_trip() {
        for number in [0, -1, 63, 64, -65, 333, i64::MAX, i64::MIN] {
            assert_eq!(decode(&Encoder::default().encode(&Value::Int(number))), [Value::Int(number)]);
        }
    }

    #[test]
    fn damaged_streams_do_not_panic() {
        let good = bytes(RESPONSES);
        for at in 0..good.len() {
            assert!(decode(&good[..at]).len() < 8);
            for byte in [0, 0x7f, 0x80, 0xf8, 0xff] {
                decode(&[&good[..at], &[byte], &good[at + 1..]].concat());
            }
        }
    }
}
