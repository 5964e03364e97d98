//! A deserializer for JSON values that tracks the field path for error messages.

use std::fmt;

use serde::de::value::StrDeserializer;
use serde::de::{
    DeserializeSeed, Deserializer, Error, IntoDeserializer, MapAccess, SeqAccess, Unexpected, Visitor,
};
use serde_json::{Map, Value};

use super::kind::KindProbe;

const NULL: &Value = &Value::Null;

/// The path to a value as Go reports it: the field names, and the type that owns the last field.
pub(super) enum FieldPath<'a> {
    Top,
    Field { of: &'a FieldPath<'a>, owner: &'a str, name: &'a str },
}

impl FieldPath<'_> {
    /// Formats the path as `struct field HostConfig.Memory`, or as `value` at the top level.
    fn text(&self) -> String {
        match self {
            FieldPath::Top => "value".into(),
            FieldPath::Field { of, owner, name } => {
                let short = owner.rsplit_once('.').map_or(*owner, |(_, short)| short);
                format!("struct field {short}{}.{name}", of.fields())
            }
        }
    }

    fn fields(&self) -> String {
        match self {
            FieldPath::Top => String::new(),
            FieldPath::Field { of, name, .. } => format!("{}.{name}", of.fields()),
        }
    }
}

/// A decoding error, with the type that was found and the type that was expected.
#[derive(Debug)]
pub(super) struct Mismatch {
    what: What,
    /// The path of the invalid field, filled in by the first caller that knows the path.
    field_path: Option<String>,
}

#[derive(Debug)]
enum What {
    Type { found: String, wanted: String },
    Other(String),
}

impl Mismatch {
    fn at(mut self, field_path: &FieldPath<'_>) -> Mismatch {
        self.field_path.get_or_insert_with(|| field_path.text());
        self
    }

    /// Formats the message. `field_path` is used if the error has no path of its own.
    pub(super) fn text(self, field_path: &FieldPath<'_>) -> String {
        let field_path = self.field_path.unwrap_or_else(|| field_path.text());
        match self.what {
            What::Type { found, wanted } => {
                format!("json: cannot unmarshal {found} into Go {field_path} of type {wanted}")
            }
            What::Other(text) => format!("json: {text} in Go {field_path}"),
        }
    }
}

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.what {
            What::Type { found, wanted } => write!(f, "{found} where {wanted} belongs"),
            What::Other(text) => f.write_str(text),
        }
    }
}

impl std::error::Error for Mismatch {}

impl Error for Mismatch {
    fn custom<T: fmt::Display>(text: T) -> Mismatch {
        Mismatch { what: What::Other(text.to_string()), field_path: None }
    }

    fn invalid_type(found: Unexpected<'_>, wanted: &dyn serde::de::Expected) -> Mismatch {
        let found = match found {
            Unexpected::Bool(_) => "bool",
            Unexpected::Unsigned(_) | Unexpected::Signed(_) | Unexpected::Float(_) => "number",
            Unexpected::Str(_) | Unexpected::Char(_) => "string",
            Unexpected::Seq => "array",
            _ => "object",
        };
        Mismatch { what: What::Type { found: found.into(), wanted: wanted.to_string() }, field_path: None }
    }
}

/// Finds a field of an object, ignoring case. An exact match is preferred.
pub(super) fn find<'a>(object: &'a Map<String, Value>, field: &str) -> Option<&'a Value> {
    object.get(field).or_else(|| object.iter().find(|(k, _)| k.eq_ignore_ascii_case(field)).map(|(_, v)| v))
}

/// A deserializer for one JSON value.
#[derive(Clone, Copy)]
pub(super) struct Read<'a> {
    pub(super) value: &'a Value,
    pub(super) field_path: &'a FieldPath<'a>,
}

impl<'a> Read<'a> {
    /// Returns the error for this value appearing where the Go type `wanted` is expected.
    fn mismatch(self, wanted: String) -> Mismatch {
        let found = match self.value {
            Value::Null => "null".into(),
            Value::Bool(_) => "bool".into(),
            // Go's message includes the value only if the wanted type would accept some other number.
            Value::Number(n) if wanted.contains("int") && !wanted.starts_with(['[', 'm']) => {
                format!("number {n}")
            }
            Value::Number(_) => "number".into(),
            Value::String(_) => "string".into(),
            Value::Array(_) => "array".into(),
            Value::Object(_) => "object".into(),
        };
        Mismatch { what: What::Type { found, wanted }, field_path: None }.at(self.field_path)
    }

    fn integer<'de, V: Visitor<'de>>(self, visitor: V, name: &str) -> Result<V::Value, Mismatch> {
        let read = match self.value {
            Value::Null => visitor.visit_i64(0),
            Value::Number(n) => match (n.as_i64(), n.as_u64()) {
                (Some(n), _) => visitor.visit_i64(n),
                (None, Some(n)) => visitor.visit_u64(n),
                (None, None) => return Err(self.mismatch(name.into())),
            },
            _ => return Err(self.mismatch(name.into())),
        };
        // The visitor rejects a number that is out of range for its type.
        read.map_err(|_: Mismatch| self.mismatch(name.into()))
    }
}

macro_rules! integers {
    ($($method:ident $name:literal)*) => {
        $(fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
            self.integer(visitor, $name)
        })*
    };
}

impl<'de> Deserializer<'de> for Read<'_> {
    type Error = Mismatch;

    integers! {
        deserialize_i8 "int8"
        deserialize_i16 "int16"
        deserialize_i32 "int"
        deserialize_i64 "int64"
        deserialize_u8 "uint8"
        deserialize_u16 "uint16"
        deserialize_u32 "uint32"
        deserialize_u64 "uint64"
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        let read = match self.value {
            Value::Null => visitor.visit_unit(),
            Value::Bool(on) => visitor.visit_bool(*on),
            Value::Number(n) => match (n.as_u64(), n.as_i64()) {
                (Some(n), _) => visitor.visit_u64(n),
                (None, Some(n)) => visitor.visit_i64(n),
                (None, None) => visitor.visit_f64(n.as_f64().unwrap_or_default()),
            },
            Value::String(text) => visitor.visit_str(text),
            Value::Array(items) => {
                visitor.visit_seq(Items { items: items.iter(), field_path: self.field_path })
            }
            Value::Object(map) => visitor.visit_map(Entries::all(map, self.field_path)),
        };
        read.map_err(|e: Mismatch| e.at(self.field_path))
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        match self.value {
            Value::Null => visitor.visit_bool(false),
            Value::Bool(on) => visitor.visit_bool(*on),
            _ => Err(self.mismatch("bool".into())),
        }
    }

    fn deserialize_f32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        self.deserialize_f64(visitor)
    }

    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        match self.value {
            Value::Null => visitor.visit_f64(0.0),
            Value::Number(n) => visitor.visit_f64(n.as_f64().unwrap_or_default()),
            _ => Err(self.mismatch("float64".into())),
        }
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        match self.value {
            Value::Null => visitor.visit_str(""),
            Value::String(text) => visitor.visit_str(text).map_err(|e: Mismatch| e.at(self.field_path)),
            _ => Err(self.mismatch("string".into())),
        }
    }

    fn deserialize_char<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        self.deserialize_str(visitor)
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        self.deserialize_str(visitor)
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        self.deserialize_str(visitor)
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        self.deserialize_any(visitor)
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        self.deserialize_any(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        if self.value.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        visitor.visit_unit()
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Mismatch> {
        visitor.visit_unit()
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Mismatch> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        let items = match self.value {
            Value::Null => <&[Value]>::default().iter(),
            Value::Array(items) => items.iter(),
            _ => {
                let mut wanted = String::new();
                // The probe always fails. It is called only to write the Go type's name to `wanted`.
                let _ = KindProbe { type_name: &mut wanted }.deserialize_seq(visitor);
                return Err(self.mismatch(wanted));
            }
        };
        visitor
            .visit_seq(Items { items, field_path: self.field_path })
            .map_err(|e: Mismatch| e.at(self.field_path))
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Mismatch> {
        match self.value {
            // Go pads a short array with zero values, and drops the extra elements of a long array.
            Value::Array(items) => {
                let filled = items.iter().chain(std::iter::repeat(NULL)).take(length);
                let items: Vec<&Value> = filled.collect();
                visitor.visit_seq(Items { items: items.into_iter(), field_path: self.field_path })
            }
            Value::Null => {
                let items = vec![NULL; length];
                visitor.visit_seq(Items { items: items.into_iter(), field_path: self.field_path })
            }
            _ => self.deserialize_seq(visitor),
        }
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Mismatch> {
        self.deserialize_tuple(length, visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        match self.value {
            Value::Null => visitor.visit_map(Entries::none(self.field_path)),
            Value::Object(map) => visitor.visit_map(Entries::all(map, self.field_path)),
            _ => {
                let mut wanted = String::new();
                // The probe always fails. It is called only to write the Go type's name to `wanted`.
                let _ = KindProbe { type_name: &mut wanted }.deserialize_map(visitor);
                Err(self.mismatch(wanted))
            }
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Mismatch> {
        let entries = match self.value {
            Value::Null => Entries::none(self.field_path),
            Value::Object(map) => Entries::fields(map, name, fields, self.field_path),
            _ => return Err(self.mismatch(name.into())),
        };
        visitor.visit_map(entries).map_err(|e: Mismatch| e.at(self.field_path))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Mismatch> {
        match self.value {
            Value::String(text) => visitor.visit_enum(text.as_str().into_deserializer()),
            _ => Err(self.mismatch("string".into())),
        }
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        visitor.visit_unit()
    }
}

/// The elements of a list.
struct Items<'a, I> {
    items: I,
    field_path: &'a FieldPath<'a>,
}

impl<'a, 'de, I: Iterator<Item = &'a Value>> SeqAccess<'de> for Items<'a, I> {
    type Error = Mismatch;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Mismatch> {
        let Some(value) = self.items.next() else { return Ok(None) };
        seed.deserialize(Read { value, field_path: self.field_path }).map(Some)
    }
}

/// The entries of a map, or the fields of a struct.
struct Entries<'a> {
    rest: std::vec::IntoIter<(&'a str, &'a Value)>,
    next: Option<(&'a str, &'a Value)>,
    /// Go's name of the struct.
    owner: Option<&'static str>,
    field_path: &'a FieldPath<'a>,
}

impl<'a> Entries<'a> {
    fn none(field_path: &'a FieldPath<'a>) -> Entries<'a> {
        Entries { rest: Vec::new().into_iter(), next: None, owner: None, field_path }
    }

    fn all(map: &'a Map<String, Value>, field_path: &'a FieldPath<'a>) -> Entries<'a> {
        let all: Vec<_> = map.iter().map(|(k, v)| (k.as_str(), v)).collect();
        Entries { rest: all.into_iter(), next: None, owner: None, field_path }
    }

    /// Collects a struct's fields under their declared names, each once. Null fields are skipped.
    fn fields(
        map: &'a Map<String, Value>,
        owner: &'static str,
        fields: &'static [&'static str],
        field_path: &'a FieldPath<'a>,
    ) -> Entries<'a> {
        let known = |key: &str| fields.iter().find(|f| f.eq_ignore_ascii_case(key)).copied();
        let mut found: Vec<(&str, &Value)> = Vec::new();
        let mut unknown = Vec::new();
        for (key, value) in map.iter().filter(|(_, v)| !v.is_null()) {
            let exact = fields.contains(&key.as_str());
            let Some(name) = (if exact { Some(key.as_str()) } else { known(key) }) else {
                // Unknown keys cannot repeat, and searching them would take quadratic time.
                unknown.push((key.as_str(), value));
                continue;
            };
            match found.iter_mut().find(|(there, _)| *there == name) {
                Some(there) if exact => there.1 = value,
                Some(_) => {}
                None => found.push((name, value)),
            }
        }
        found.append(&mut unknown);
        Entries { rest: found.into_iter(), next: None, owner: Some(owner), field_path }
    }
}

impl<'de> MapAccess<'de> for Entries<'_> {
    type Error = Mismatch;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Mismatch> {
        self.next = self.rest.next();
        match self.next {
            Some((key, _)) => seed.deserialize(StrDeserializer::<Mismatch>::new(key)).map(Some),
            None => Ok(None),
        }
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Mismatch> {
        let Some((name, value)) = self.next.take() else {
            return Err(Mismatch::custom("a value was requested before its key"));
        };
        match self.owner {
            Some(owner) => {
                let field_path = FieldPath::Field { of: self.field_path, owner, name };
                seed.deserialize(Read { value, field_path: &field_path }).map_err(|e| e.at(&field_path))
            }
            None => seed.deserialize(Read { value, field_path: self.field_path }),
        }
    }
}
