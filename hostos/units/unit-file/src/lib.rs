//! Parses systemd's unit syntax: unit files, unit names, specifiers, command lines, environments, time spans, calendar
//! expressions, signals and sizes. The order of a file's assignments is preserved.
//!
//! This crate is pure: it reads no clock, no host name, and no file except the time zone database. It handles only the
//! syntax of options; `hostos-units` implements their meaning. It follows systemd 252, including its quirks, and each
//! quirk has a test.

mod calendar;
mod civil;
mod command;
mod environment;
pub mod glob;
mod name;
mod parse;
mod settings;
mod signal;
mod specifier;
mod time_span;
mod value;
mod words;
mod zone;

pub use calendar::{Calendar, CalendarError};
pub use command::{CommandError, ExecCommand, expand_arguments, parse_exec};
pub use environment::{expand_value, parse_environment, parse_environment_file, valid_variable_name};
pub use name::{NameError, UnitKind, UnitName, escape, escape_path, unescape, unescape_path};
pub use parse::{Assignment, ParseError, Problem, UnitFile};
pub use settings::{SYSTEMD_KEYS, Spelling, spelling};
pub use signal::{signal_from_name, signal_name};
pub use specifier::{Specifiers, expand};
pub use time_span::{TimeSpan, format_relative, format_span, parse_span};
pub use value::{parse_bool, parse_percent, parse_size};
pub use words::{WordsError, split_names, split_words};
pub use zone::Zone;
