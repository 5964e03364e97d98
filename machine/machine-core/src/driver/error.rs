//! The error of every driver call.

/// The category of a [`DriverError`]; callers choose exit codes and retries by it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// Detected before anything was created.
    Check,
    /// The user interrupted the command.
    Cancelled,
    /// This driver cannot do that, ever.
    Unsupported,
    /// The machine reported a failure or crashed.
    Guest,
    /// A deadline passed.
    TimedOut,
    /// Anything else.
    Failed,
}

/// What happened to what, why, and what to do next.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct DriverError {
    /// The category.
    pub kind: ErrorKind,
    /// One sentence without its cause.
    pub message: String,
    /// What to do next, or empty.
    pub hint: String,
    /// Diagnostic lines: the end of a serial log, what a program wrote.
    pub evidence: Vec<String>,
    /// The cause.
    #[source]
    pub source: Option<Box<dyn std::error::Error + Send + Sync>>,
}

impl DriverError {
    /// An error of this category.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into(), hint: String::new(), evidence: Vec::new(), source: None }
    }

    /// A general failure.
    pub fn failed(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Failed, message)
    }

    /// A create cannot work.
    pub fn check(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Check, message)
    }

    /// The user interrupted the command.
    #[must_use]
    pub fn cancelled() -> Self {
        Self::new(ErrorKind::Cancelled, "interrupted")
    }

    /// The driver lacks a feature.
    #[must_use]
    pub fn unsupported(driver: &str, what: &str) -> Self {
        Self::new(ErrorKind::Unsupported, format!("the driver `{driver}` has no {what}"))
    }

    /// The change must be made at the provider.
    pub(super) fn missing_feature(driver: &str, what: &str) -> Self {
        Self::unsupported(driver, what)
            .hint("do it where the machine was created, at its provider or on the host itself; rmachine continues to use it")
    }

    /// Adds what to do next.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = hint.into();
        self
    }

    /// Adds the cause.
    #[must_use]
    pub fn source(mut self, source: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        self.source = Some(source.into());
        self
    }

    /// Adds diagnostic lines.
    #[must_use]
    pub fn evidence(mut self, lines: Vec<String>) -> Self {
        self.evidence = lines;
        self
    }
}
