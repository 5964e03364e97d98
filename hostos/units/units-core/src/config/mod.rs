//! Parses the options of unit files into typed values. As in systemd, an invalid value causes a warning and leaves the
//! default. `parse` fails only if the unit is unusable.

pub mod capability;
pub mod conditions;
pub mod confinement;
pub mod credentials;
pub mod exec;
pub mod general;
pub mod isolation;
pub(crate) mod keys;
pub(crate) mod kill;
pub mod mounts;
pub mod resources;
pub mod sandbox;
pub mod service;
pub mod syscalls;
mod table;
pub mod triggers;

#[cfg(test)]
mod settings;

use std::path::PathBuf;
use std::time::Duration;

use unit_file::{Specifiers, TimeSpan, UnitFile, UnitName, parse_bool, parse_span};

/// The files that a unit was read from, in order. Each is paired with the index of its first assignment.
pub(crate) type Origins = [(usize, PathBuf)];

/// Formats the location of an assignment as `FILE:LINE`. A built-in unit has no file.
pub(crate) fn place(file: &UnitFile, origins: &Origins, index: usize) -> String {
    let line = file.assignments.get(index).map_or(0, |assignment| assignment.line);
    match origins.iter().rfind(|(first, _)| *first <= index) {
        Some((_, path)) => format!("{}:{line}", path.display()),
        None => format!("line {line}"),
    }
}

/// A host resource whose total is the base for limits given as percentages.
#[derive(Clone, Copy, Debug)]
pub enum Capacity {
    /// The total memory, in bytes.
    Memory,
    /// The maximum number of processes and threads.
    Tasks,
}

/// One section of a unit file, with what is needed to read its values.
pub struct Section<'a> {
    pub(crate) file: &'a UnitFile,
    pub(crate) name: &'a str,
    pub(crate) unit: &'a UnitName,
    pub(crate) host: &'a Specifiers,
    pub(crate) origins: &'a Origins,
    pub(crate) capacity: fn(Capacity) -> Option<u64>,
    pub(crate) warnings: std::cell::RefCell<Vec<String>>,
}

impl<'a> Section<'a> {
    /// Returns the section `name` in the file of `unit`.
    pub fn new(file: &'a UnitFile, name: &'a str, unit: &'a UnitName, host: &'a Specifiers) -> Self {
        Self {
            file,
            name,
            unit,
            host,
            origins: &[],
            capacity: |_| None,
            warnings: std::cell::RefCell::default(),
        }
    }

    /// Attaches the source files of the assignments, for use in warnings.
    pub(crate) fn with_origins(self, origins: &'a Origins) -> Self {
        Self { origins, ..self }
    }

    pub(crate) fn warn(&self, key: &str, value: &str) {
        self.note(key, value, &format!("{} {key}={value}, ignoring", units_api::INVALID_SETTING_PREFIX));
    }

    /// Records a warning about a value or one of its words, with the file and line.
    pub(crate) fn note(&self, key: &str, value: &str, message: &str) {
        let own = |a: &unit_file::Assignment| a.section == self.name && a.key == key;
        let all = || self.file.assignments.iter().enumerate().filter(|(_, a)| own(a));
        let exact = all().filter(|(_, a)| a.value.contains(value) || self.expand(&a.value).contains(value));
        let place = exact
            .last()
            .or_else(|| all().next_back())
            .map(|(index, _)| place(self.file, self.origins, index));
        let place = place.unwrap_or_else(|| self.unit.to_string());
        self.warnings.borrow_mut().push(format!("{place}: {message}"));
    }

    pub(crate) fn expand(&self, text: &str) -> String {
        // `%d` is the directory of credentials, whose place only the supervisor knows.
        let parts: Vec<_> = text.split("%%").map(|part| part.replace("%d", "%t/credentials/%n")).collect();
        unit_file::expand(&parts.join("%%"), self.unit, self.host)
    }

    /// Returns the last value of a key with specifiers expanded, or `None` if it is empty.
    pub(crate) fn text(&self, key: &str) -> Option<String> {
        self.file.last(self.name, key).filter(|value| !value.is_empty()).map(|value| self.expand(value))
    }

    /// Returns the values of a list key, with resets applied and specifiers expanded.
    pub(crate) fn list(&self, key: &str) -> Vec<String> {
        self.file.list(self.name, key).into_iter().map(|value| self.expand(value)).collect()
    }

    /// Returns the values of a list key as written, in order. An empty value, which resets the list, becomes `None`.
    pub(crate) fn list_with_resets(&self, key: &str) -> Vec<Option<String>> {
        let one = |value: &str| Some(self.expand(value)).filter(|value| !value.is_empty());
        self.file.values(self.name, key).map(one).collect()
    }

    /// Returns the words of a list key, with resets applied and specifiers expanded.
    pub(crate) fn words(&self, key: &str) -> Vec<String> {
        self.file.words(self.name, key).iter().map(|word| self.expand(word)).collect()
    }

    /// Returns the unit names of a list key, with resets applied and specifiers expanded.
    pub(crate) fn names(&self, key: &str) -> Vec<String> {
        self.file.names(self.name, key).iter().map(|name| self.expand(name)).collect()
    }

    /// Parses each word of a list key with `read`, and warns about invalid words.
    pub(crate) fn parsed_words<T>(&self, key: &str, read: impl Fn(&str) -> Option<T>) -> Vec<T> {
        let mut found = Vec::new();
        for word in self.words(key) {
            match read(&word) {
                Some(value) => found.push(value),
                None => self.warn(key, &word),
            }
        }
        found
    }

    /// Returns the last value that `read` can parse, and warns about invalid values.
    pub(crate) fn parsed<T>(&self, key: &str, read: impl Fn(&str) -> Option<T>) -> Option<T> {
        let mut found = None;
        for value in self.file.values(self.name, key) {
            if value.is_empty() {
                found = None;
                continue;
            }
            match read(&self.expand(value)) {
                Some(value) => found = Some(value),
                None => self.warn(key, value),
            }
        }
        found
    }

    pub(crate) fn flag(&self, key: &str, default: bool) -> bool {
        self.parsed(key, parse_bool).unwrap_or(default)
    }

    /// Parses a time limit whose default unit is seconds. Both 0 and `infinity` mean no limit.
    pub(crate) fn limit(&self, key: &str, default: Option<Duration>) -> Option<Duration> {
        match self.parsed(key, |value| parse_span(value, Duration::from_secs(1))) {
            None => default,
            Some(TimeSpan::Infinite | TimeSpan::Finite(Duration::ZERO)) => None,
            Some(TimeSpan::Finite(span)) => Some(span),
        }
    }

    /// Parses a time span whose default unit is seconds. `infinity` becomes a very long duration.
    pub(crate) fn span(&self, key: &str, default: Duration) -> Duration {
        match self.parsed(key, |value| parse_span(value, Duration::from_secs(1))) {
            None => default,
            Some(TimeSpan::Infinite) => Duration::MAX,
            Some(TimeSpan::Finite(span)) => span,
        }
    }
}
