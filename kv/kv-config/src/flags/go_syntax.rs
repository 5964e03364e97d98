//! Rewrites a command line from the syntax of Go's `flag` package into an equivalent form that clap accepts.
//!
//! Go takes one dash or two, takes the next word as a value even if it begins with a dash, and reads numbers in any
//! base. A value that Go would refuse is left as it is, so that the error shows what the user wrote.

use std::{any::TypeId, ffi::OsString};

use super::{file, ignored};

/// The type of a flag's value.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Switch,
    Text,
    Integer,
    Count,
    Time,
    /// A flag of etcd 0.4: a switch that takes any value.
    Obsolete,
}

impl Kind {
    pub(super) fn accepts(self, value: &str) -> bool {
        match self {
            Self::Switch => switch(value).is_ok(),
            Self::Text | Self::Obsolete => true,
            Self::Integer => value.parse::<i64>().is_ok(),
            Self::Count => value.parse::<u64>().is_ok(),
            Self::Time => go_duration::parse(value).is_ok(),
        }
    }

    pub(super) fn needs_value(self) -> bool {
        !matches!(self, Self::Switch | Self::Obsolete)
    }

    fn of(command: &clap::Command, name: &str) -> Option<Self> {
        let Some(arg) = command.get_arguments().find(|arg| arg.get_long() == Some(name)) else {
            return ignored::kind(name);
        };
        let parsed = arg.get_value_parser().type_id();
        let integers = [
            TypeId::of::<i64>(),
            TypeId::of::<u64>(),
            TypeId::of::<u32>(),
            TypeId::of::<u16>(),
            TypeId::of::<usize>(),
        ];
        Some(match () {
            () if parsed == TypeId::of::<bool>() => Self::Switch,
            () if integers.iter().any(|integer| parsed == *integer) => Self::Integer,
            () if file::is_duration(name) => Self::Time,
            () => Self::Text,
        })
    }

    fn canonical(self, value: &str) -> String {
        match self {
            Self::Integer | Self::Count => integer(value).map(|number| number.to_string()),
            // etcd treats every negative duration as zero.
            Self::Time => go_duration::parse_nanos(value).ok().filter(|nanos| *nanos < 0).map(|_| "0".into()),
            Self::Switch | Self::Text | Self::Obsolete => None,
        }
        .unwrap_or_else(|| value.to_owned())
    }
}

/// Rewrites each known flag that has a value as `--name=value`.
pub(super) fn normalise(args: Vec<OsString>, command: &clap::Command) -> Vec<OsString> {
    let mut normal = Vec::new();
    let mut args = args.into_iter().peekable();
    while let Some(arg) = args.next() {
        let text = arg.to_str().filter(|text| *text != "-h").unwrap_or_default();
        let flag = text.strip_prefix("--").or_else(|| text.strip_prefix('-'));
        let Some(flag) = flag.filter(|flag| flag.starts_with(|first: char| first.is_ascii_alphabetic()))
        else {
            normal.push(arg);
            continue;
        };
        let (name, value) = flag.split_once('=').map_or((flag, None), |(name, value)| (name, Some(value)));
        let kind = Kind::of(command, name);
        let next = match value.is_none() && kind.is_some_and(Kind::needs_value) {
            true => args.next_if(|next| next.to_str().is_some()),
            false => None,
        };
        normal.push(match kind.zip(value.or_else(|| next.as_ref()?.to_str())) {
            Some((kind, value)) => format!("--{name}={}", kind.canonical(value)).into(),
            None => format!("--{flag}").into(),
        });
    }
    normal
}

/// Parses the value of a boolean flag.
pub(super) fn switch(text: &str) -> Result<bool, &'static str> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        _ => Err("not a switch's value"),
    }
}

/// Parses a Go integer such as `0x10`, `0o20`, `0b1_0000` or `1_000`. Returns `None` for plain digits, which need no
/// rewriting. So a number such as `010` stays decimal, as in our earlier releases, although Go reads it as octal.
fn integer(text: &str) -> Option<i128> {
    let (sign, digits) = text.strip_prefix('-').map_or((1, text), |digits| (-1, digits));
    let digits = digits.to_ascii_lowercase();
    let radix = match digits.get(..2) {
        Some("0x") => 16,
        Some("0o") => 8,
        Some("0b") => 2,
        _ if digits.contains('_') => 10,
        _ => return None,
    };
    if digits.split('_').any(str::is_empty) {
        return None;
    }
    let digits = digits[if radix == 10 { 0 } else { 2 }..].replace('_', "");
    Some(sign * i128::from(u64::from_str_radix(&digits, radix).ok()?))
}
