//! JSON values that compare as in jq. All numbers are doubles, and objects preserve the order of their keys.

use std::cmp::Ordering;
use std::fmt;
use std::rc::Rc;

use crate::json::Style;

pub(crate) type Map = indexmap::IndexMap<Rc<str>, Value>;
pub(crate) type Error = jaq_core::Error<Value>;
pub(crate) type Outcome<T = Value> = Result<T, Error>;

#[derive(Clone, Debug, Default)]
pub(crate) enum Value {
    #[default]
    Null,
    Bool(bool),
    /// A number. For an integer that a double may not represent exactly, such as an ID, the second field keeps the
    /// original digits.
    Number(f64, Option<Rc<str>>),
    String(Rc<str>),
    Array(Rc<Vec<Value>>),
    Object(Rc<Map>),
}

impl Value {
    pub(crate) fn parse_number(text: &str) -> Option<Self> {
        let unsigned = text.strip_prefix('-').unwrap_or(text);
        let is_long = unsigned.len() > 15 && unsigned.bytes().all(|byte| byte.is_ascii_digit());
        Some(Self::Number(text.parse().ok()?, (is_long && !unsigned.starts_with('0')).then(|| text.into())))
    }

    pub(crate) fn object<'a>(fields: impl IntoIterator<Item = (&'a str, Self)>) -> Self {
        fields.into_iter().map(|(key, value)| (Rc::from(key), value)).collect::<Map>().into()
    }

    pub(crate) fn kind(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Bool(_) => "boolean",
            Self::Number(..) => "number",
            Self::String(_) => "string",
            Self::Array(_) => "array",
            Self::Object(_) => "object",
        }
    }

    pub(crate) fn is_true(&self) -> bool {
        !matches!(self, Self::Null | Self::Bool(false))
    }

    /// Returns the contents of a string, or the JSON text of any other value.
    pub(crate) fn to_text(&self) -> String {
        if let Self::String(text) = self { (**text).to_owned() } else { self.to_string() }
    }

    /// Formats the value's type and the start of its text, for error messages.
    pub(crate) fn describe(&self) -> String {
        let text = self.to_string();
        if text.len() < 15 {
            format!("{} ({text})", self.kind())
        } else {
            format!("{} ({text:.11}...)", self.kind())
        }
    }

    pub(crate) fn error(&self, problem: &str) -> Error {
        Error::str(format!("{} {problem}", self.describe()))
    }

    pub(crate) fn number(&self) -> Outcome<f64> {
        if let Self::Number(value, _) = self { Ok(*value) } else { Err(self.error("is not a number")) }
    }

    pub(crate) fn text(&self) -> Outcome<&str> {
        if let Self::String(text) = self { Ok(text) } else { Err(self.error("is not a string")) }
    }

    pub(crate) fn items(&self) -> Outcome<&[Self]> {
        if let Self::Array(items) = self { Ok(items) } else { Err(self.error("is not an array")) }
    }

    fn rank(&self) -> u8 {
        match self {
            Self::Null => 0,
            Self::Bool(value) => 1 + u8::from(*value),
            Self::Number(value, _) => 4 - u8::from(value.is_nan()),
            Self::String(_) => 5,
            Self::Array(_) => 6,
            Self::Object(_) => 7,
        }
    }
}

impl Ord for Value {
    fn cmp(&self, other: &Self) -> Ordering {
        fn sorted(fields: &Map) -> (Vec<&Rc<str>>, Vec<&Value>) {
            let mut entries: Vec<_> = fields.iter().collect();
            entries.sort_by_key(|(key, _)| *key);
            entries.into_iter().unzip()
        }
        let exact =
            |value: f64, digits: Option<&str>| digits.and_then(|it| it.parse().ok()).unwrap_or(value as i128);
        match (self, other) {
            (Self::Number(a, a_digits), Self::Number(b, b_digits)) if !a.is_nan() && !b.is_nan() => {
                let rounded = a.partial_cmp(b).unwrap_or(Ordering::Equal);
                rounded.then_with(|| exact(*a, a_digits.as_deref()).cmp(&exact(*b, b_digits.as_deref())))
            }
            (Self::String(a), Self::String(b)) => a.cmp(b),
            (Self::Array(a), Self::Array(b)) => a.cmp(b),
            (Self::Object(a), Self::Object(b)) => sorted(a).cmp(&sorted(b)),
            _ => self.rank().cmp(&other.rank()),
        }
    }
}

impl PartialOrd for Value {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Value {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Value {}

impl fmt::Display for Value {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&Style::default().format(self))
    }
}

macro_rules! conversions {
    ($($type:ty => |$value:ident| $result:expr;)*) => {
        $(impl From<$type> for Value {
            fn from($value: $type) -> Self {
                $result
            }
        })*
    };
}

conversions! {
    bool => |value| Self::Bool(value);
    f64 => |value| Self::Number(value, None);
    isize => |value| Self::Number(value as f64, None);
    usize => |value| Self::Number(value as f64, None);
    &str => |text| Self::String(text.into());
    String => |text| Self::String(text.into());
    Vec<Value> => |items| Self::Array(items.into());
    Map => |fields| Self::Object(fields.into());
    std::ops::Range<Option<Value>> =>
        |slice| Self::object([("start", slice.start.unwrap_or_default()), ("end", slice.end.unwrap_or_default())]);
}

impl FromIterator<Self> for Value {
    fn from_iter<I: IntoIterator<Item = Self>>(items: I) -> Self {
        Self::Array(Rc::new(items.into_iter().collect()))
    }
}
