//! The error type of commands.

use std::error::Error;
use std::panic::AssertUnwindSafe;
use std::process::ExitCode;

use machine_core::driver::{DriverError, ErrorKind};
use machine_store::{ArchiveError, ImageError, StoreError};

/// The error of a failed command: its message, hint and exit code, and a kind for callers to examine.
#[derive(Debug)]
pub struct Failure {
    pub message: String,
    pub hint: String,
    /// Lines of a log, which are shown below the message.
    pub evidence: Vec<String>,
    pub code: u8,
    /// Whether the message is docker-machine's own line. Scripts compare the whole line, so it gets no prefix.
    verbatim: bool,
    kind: FailureKind,
    /// The underlying error. The wrapper keeps `Failure` unwind safe, which is sound because the source is only read.
    source: Option<AssertUnwindSafe<Box<dyn Error + Send + Sync>>>,
}

/// The category of a [`Failure`]. Callers decide by the kind, never by the message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FailureKind {
    /// A call to the machine's driver failed.
    Driver(ErrorKind),
    /// The server's certificate is signed by a CA that this workstation does not trust.
    UnknownIssuer,
    /// An engine's certificate, or the client's, was rejected for another reason than [`Self::UnknownIssuer`].
    Certificate,
    /// An engine responded with this unexpected HTTP status.
    HttpStatus(u16),
    /// A failure that has no category of its own.
    Other,
    /// A cluster's members have rejected the request or its sender, so that repeating the request does not help.
    Refused,
    /// No member of a cluster could be reached.
    Unreachable,
    /// No member of a cluster has answered in time. A change may still take effect.
    Slow,
}

const MAKE_ROOM: &str = "make room, or keep machines elsewhere with `--storage-path`";

impl Failure {
    /// The exit code of an invalid command line.
    pub const MISUSED: u8 = 2;
    /// docker-machine's exit code for a create that was refused before anything was written.
    pub const CHECK_FAILED: u8 = 3;
    /// The exit code that a shell reports after Ctrl-C.
    pub const INTERRUPTED: u8 = 130;

    /// Creates a failure with exit code 1 and no hint.
    pub fn new(message: impl Into<String>) -> Self {
        let message = message.into();
        Self {
            message,
            hint: String::new(),
            evidence: Vec::new(),
            code: 1,
            verbatim: false,
            kind: FailureKind::Other,
            source: None,
        }
    }

    /// Creates a failure with docker-machine's exact message, which is printed without a prefix.
    pub fn compat(message: impl Into<String>) -> Self {
        Self { verbatim: true, ..Self::new(message) }
    }

    /// Adds context to the message.
    pub fn within(mut self, what: &str) -> Self {
        self.message = format!("{what}: {}", self.message);
        self.verbatim = false;
        self
    }

    /// Creates a failure whose message is followed by `error` and all its causes.
    pub fn because(message: impl Into<String>, error: &dyn Error) -> Self {
        Self::new(format!("{}: {}", message.into(), chain(error)))
    }

    /// Sets what the user can do next.
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = hint.into();
        self
    }

    /// Sets the exit code.
    pub fn code(mut self, code: u8) -> Self {
        self.code = code;
        self
    }

    /// Sets the failure's category, which callers use to decide how to handle it.
    pub fn with_kind(mut self, kind: FailureKind) -> Self {
        self.kind = kind;
        self
    }

    /// Attaches the underlying error, without changing the message. If that error is a TLS handshake that failed
    /// because of an untrusted CA, the kind becomes [`FailureKind::UnknownIssuer`].
    pub fn with_source(mut self, source: impl Error + Send + Sync + 'static) -> Self {
        if has_unknown_issuer(&source) {
            self.kind = FailureKind::UnknownIssuer;
        }
        let source: Box<dyn Error + Send + Sync> = Box::new(source);
        self.source = Some(AssertUnwindSafe(source));
        self
    }

    /// Returns the category of the failure.
    pub fn kind(&self) -> FailureKind {
        self.kind
    }

    /// Returns the underlying error, if one was attached. The message already includes its text.
    pub fn source(&self) -> Option<&(dyn Error + Send + Sync + 'static)> {
        let AssertUnwindSafe(source) = self.source.as_ref()?;
        Some(source.as_ref())
    }

    /// Combines several failures into one, which has the exit code of the first.
    pub fn join(mut failures: Vec<Self>) -> Option<Self> {
        if failures.len() < 2 {
            return failures.pop();
        }
        let texts: Vec<String> = failures.iter().map(Self::text).collect();
        Some(Self::compat(texts.join("\n")).code(failures[0].code))
    }

    /// Prints the failure on stderr, and returns the exit code.
    pub fn print(&self) -> ExitCode {
        self.report();
        ExitCode::from(self.code)
    }

    /// Prints the failure on stderr, for a command that goes on.
    pub fn report(&self) {
        if !self.message.is_empty() {
            eprintln!("{}", self.text());
        }
    }

    fn text(&self) -> String {
        let mut text = if self.verbatim { String::new() } else { "error: ".to_owned() };
        text.push_str(&self.message);
        for line in &self.evidence {
            text.push_str("\n  | ");
            text.push_str(line);
        }
        if !self.hint.is_empty() {
            text.push_str("\nhint: ");
            text.push_str(&self.hint);
        }
        text
    }
}

fn has_unknown_issuer(error: &(dyn Error + 'static)) -> bool {
    if let Some(tls) = error.downcast_ref::<rustls::Error>() {
        return matches!(tls, rustls::Error::InvalidCertificate(rustls::CertificateError::UnknownIssuer));
    }
    // The `source` of an I/O error skips the error that it wraps.
    match error.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref) {
        Some(wrapped) => has_unknown_issuer(wrapped),
        None => error.source().is_some_and(has_unknown_issuer),
    }
}

/// Returns whether a full disk caused the error.
fn is_full(error: &(dyn Error + 'static)) -> bool {
    let io = error.downcast_ref::<std::io::Error>();
    io.is_some_and(|error| error.kind() == std::io::ErrorKind::StorageFull)
        || error.source().is_some_and(is_full)
}

/// Formats an error with its causes, each once.
pub fn chain(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        let cause_text = cause.to_string();
        if !text.ends_with(&cause_text) {
            text.push_str(": ");
            text.push_str(&cause_text);
        }
        source = cause.source();
    }
    text
}

impl From<DriverError> for Failure {
    fn from(error: DriverError) -> Self {
        let code = match error.kind {
            ErrorKind::Check => Self::CHECK_FAILED,
            ErrorKind::Cancelled => Self::INTERRUPTED,
            ErrorKind::Unsupported | ErrorKind::Guest | ErrorKind::TimedOut | ErrorKind::Failed => 1,
        };
        let full = error.hint.is_empty() && is_full(&error);
        let mut failure = Self::new(chain(&error)).code(code);
        failure.hint = if full { MAKE_ROOM.into() } else { error.hint };
        failure.evidence = error.evidence;
        failure.kind = FailureKind::Driver(error.kind);
        failure.source = error.source.map(AssertUnwindSafe);
        // Matching on text is safe here: docker-machine defines this prefix, and the drivers use the same constant.
        failure.verbatim = error.message.starts_with(machine_driver::flags::INVALID_FLAGS);
        failure
    }
}

impl From<StoreError> for Failure {
    fn from(error: StoreError) -> Self {
        let interrupted = matches!(error, StoreError::Interrupted(_) | StoreError::Cancelled(_));
        let mut failure = match &error {
            StoreError::NoMachine(_) => Self::compat(chain(&error)),
            StoreError::OtherCase { similar, .. } => Self::compat(chain(&error))
                .hint(format!("there is a machine `{similar}`: upper and lower case count")),
            StoreError::Renamed { to, .. } => Self::compat(chain(&error))
                .hint(format!("a shell that was pointed to it needs `eval $(rmachine env {to})`")),
            _ => Self::new(chain(&error)),
        };
        if is_full(&error) {
            failure.hint = MAKE_ROOM.into();
        } else if matches!(error, StoreError::Busy { .. }) {
            failure.hint = "wait until it is done, and try again".into();
        }
        let failure = failure.with_source(error);
        if interrupted { failure.code(Self::INTERRUPTED) } else { failure }
    }
}

impl From<ArchiveError> for Failure {
    fn from(error: ArchiveError) -> Self {
        let hint = match &error {
            error if is_full(error) => MAKE_ROOM,
            ArchiveError::Damaged(_) | ArchiveError::Content(_) => "export or copy it again",
            ArchiveError::Add { .. } | ArchiveError::Write(_) => "",
        };
        Self::new(chain(&error)).hint(hint).with_source(error)
    }
}

impl From<ImageError> for Failure {
    fn from(error: ImageError) -> Self {
        let hint = if is_full(&error) {
            MAKE_ROOM
        } else {
            "see `rmachine image ls`, or build one with `rmachine image build`"
        };
        Self::new(chain(&error)).hint(hint).with_source(error)
    }
}

/// Prints a warning if an optional step has failed.
pub fn warn(result: Result<(), Failure>) {
    if let Err(failure) = result {
        eprintln!("warning: {}", one_line(&failure));
    }
}

/// Formats a failure's message and hint as one line.
pub fn one_line(failure: &Failure) -> String {
    match failure.hint.as_str() {
        "" => failure.message.clone(),
        hint => format!("{}; {hint}", failure.message),
    }
}
