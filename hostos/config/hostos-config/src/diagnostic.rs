//! Errors and warnings about a config, with their positions. All of this crate's messages for users have this form.

use std::fmt;

use crate::json::Position;

/// Whether a diagnostic prevents the use of a config.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// The config can still be used.
    Warning,
    /// The config cannot be used.
    Error,
}

/// One thing that is wrong with a config.
///
/// Displayed as `FILE:LINE:COLUMN: MESSAGE (at PATH)`, on one line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diagnostic {
    /// Whether this is a warning or an error.
    pub severity: Severity,
    /// Name of the config, as the caller gave it.
    pub file: String,
    /// The line, counted from 1. It is 0 if unknown, as in a merged config.
    pub line: u32,
    /// The column in characters, counted from 1. It is 0 if unknown.
    pub column: u32,
    /// The JSON path in the config, such as `$.storage.files.0.mode`. Empty if no particular value is concerned.
    pub path: String,
    /// What is wrong, in one sentence without a full stop.
    pub message: String,
    /// What to do next, or empty.
    pub hint: String,
}

impl Diagnostic {
    pub(crate) fn error(path: impl Into<String>, message: impl Into<String>) -> Self {
        Self::new(Severity::Error, path.into(), message.into())
    }

    pub(crate) fn warning(path: impl Into<String>, message: impl Into<String>) -> Self {
        Self::new(Severity::Warning, path.into(), message.into())
    }

    fn new(severity: Severity, path: String, message: String) -> Self {
        Self { severity, file: String::new(), line: 0, column: 0, path, message, hint: String::new() }
    }

    pub(crate) fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = hint.into();
        self
    }

    pub(crate) fn at(mut self, at: Position) -> Self {
        self.line = at.line;
        self.column = at.column;
        self
    }

    pub(crate) fn in_file(mut self, file: &str) -> Self {
        self.file = file.into();
        self
    }

    /// Returns whether this diagnostic makes the config unusable.
    #[must_use]
    pub fn is_error(&self) -> bool {
        self.severity == Severity::Error
    }
}

impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.file)?;
        if self.line > 0 {
            write!(f, ":{}:{}", self.line, self.column)?;
        }
        if !self.file.is_empty() {
            write!(f, ": ")?;
        }
        write!(f, "{}", self.message)?;
        if !self.path.is_empty() && self.path != "$" {
            write!(f, " (at {})", self.path)?;
        }
        Ok(())
    }
}

/// A config that cannot be used. Displays its first error; the rest is in `diagnostics`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejected {
    /// The errors and warnings, in source order. There is at least one error.
    pub diagnostics: Vec<Diagnostic>,
}

impl Rejected {
    pub(crate) fn new(mut diagnostics: Vec<Diagnostic>) -> Self {
        diagnostics.sort_by_key(|diagnostic| (diagnostic.line, diagnostic.column));
        Self { diagnostics }
    }

    /// The first error.
    #[must_use]
    pub fn first(&self) -> Option<&Diagnostic> {
        self.errors().next()
    }

    /// Returns the errors without the warnings.
    pub fn errors(&self) -> impl Iterator<Item = &Diagnostic> {
        self.diagnostics.iter().filter(|diagnostic| diagnostic.is_error())
    }
}

impl fmt::Display for Rejected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(first) = self.first() else { return write!(f, "the config was rejected") };
        write!(f, "{first}")?;
        match self.errors().count() {
            0 | 1 => Ok(()),
            2 => write!(f, ", and one more error"),
            count => write!(f, ", and {} more errors", count - 1),
        }
    }
}

impl std::error::Error for Rejected {}
