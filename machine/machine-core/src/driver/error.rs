//! The error of every driver call.

/// The category of a [`DriverError`]; callers choose exit codes and retries by it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// The problem was detected before anything was created.
    Check,
    /// The user interrupted the command.
    Cancelled,
    /// The driver does not support the operation.
    Unsupported,
    /// The machine reported a failure or crashed.
    Guest,
    /// A deadline passed.
    TimedOut,
    /// Anything else.
    Failed,
}

/// The error of a driver call, with its cause and a hint for the user.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct DriverError {
    /// The error's category.
    pub kind: ErrorKind,
    /// A one-sentence message that does not repeat the cause.
    pub message: String,
    /// A hint on what the user can do next. May be empty.
    pub hint: String,
    /// Diagnostic lines, such as the end of a serial log or a program's output.
    pub evidence: Vec<String>,
    /// The cause.
    #[source]
    pub source: Option<Box<dyn std::error::Error + Send + Sync>>,
}

impl DriverError {
    /// Creates an error of this category.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into(), hint: String::new(), evidence: Vec::new(), source: None }
    }

    /// Creates a general failure.
    pub fn failed(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Failed, message)
    }

    /// Creates the error for a check that failed before anything was created.
    pub fn check(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Check, message)
    }

    /// Creates the error for a command that the user interrupted.
    #[must_use]
    pub fn cancelled() -> Self {
        Self::new(ErrorKind::Cancelled, "interrupted")
    }

    /// Creates the error for a feature that the driver lacks.
    #[must_use]
    pub fn unsupported(driver: &str, what: &str) -> Self {
        Self::new(ErrorKind::Unsupported, format!("the driver `{driver}` has no {what}"))
    }

    /// Creates the error for a feature that the driver lacks, with a hint to make the change at the provider or on the
    /// host instead.
    pub(super) fn missing_feature(driver: &str, what: &str) -> Self {
        Self::unsupported(driver, what)
            .hint("do it where the machine was created, at its provider or on the host itself; rmachine continues to use it")
    }

    /// Adds a hint that says what the user can do next.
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
