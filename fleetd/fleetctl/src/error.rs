//! The errors of commands, with hints on what to do next.

/// The standard library's suffix for `EACCES`. `fleet_client::Error::Unreachable` holds its cause only as text.
pub(crate) const EACCES_SUFFIX: &str = "(os error 13)";

/// Every way in which a command fails.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CliError {
    #[error(transparent)]
    Fleet(#[from] fleet_client::Error),
    #[error("could not read {path}: {reason}")]
    Read { path: String, reason: String },
    #[error("{0}")]
    Usage(String),
    /// A message of the original fleetctl, printed without a prefix.
    #[error("{0}")]
    Plain(String),
    #[error("unit {0} does not exist")]
    NoUnit(String),
    #[error("there is no machine {0}")]
    NoMachine(String),
    #[error("{path}: {reason}")]
    UnitFile { path: String, reason: String },
    /// A usage error, with the message of the original fleetctl.
    #[error("{0}")]
    Misused(String),
    #[error("{}", error_causes::with_causes(.0.as_ref()))]
    Join(Box<fleet_join::JoinError>),
    #[error("could not run {program}: {reason}")]
    Program { program: String, reason: String },
}

impl CliError {
    /// Returns the prefix of the message.
    pub(crate) fn label(&self) -> &'static str {
        if matches!(self, Self::Plain(_) | Self::Misused(_)) { "" } else { "error: " }
    }

    /// Returns the exit code for this error.
    pub(crate) fn code(&self) -> u8 {
        if matches!(self, Self::Misused(_)) { 2 } else { 1 }
    }

    pub(crate) fn hint(&self) -> Option<&'static str> {
        match self {
            Self::Fleet(fleet_client::Error::Unreachable { reason, .. })
                if reason.contains(EACCES_SUFFIX) =>
            {
                Some("you may not open fleetd's socket; try sudo")
            }
            Self::Fleet(fleet_client::Error::Unreachable { .. }) => {
                Some("is fleetd running there? --endpoint or --tunnel names another")
            }
            Self::NoUnit(_) => Some("`fleetctl list-unit-files` shows what there is"),
            Self::NoMachine(_) => Some(
                "`fleetctl list-machines --full` shows names, addresses and ids; of an id at least 8 digits are needed",
            ),
            _ => None,
        }
    }
}
