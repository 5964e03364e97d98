//! The errors that stop a supervisor.

/// An error in the supervisor itself, as opposed to the failure of a unit.
#[derive(Debug, thiserror::Error)]
pub enum SupervisorError {
    /// A required socket or directory could not be created.
    #[error("could not set up {what}")]
    Setup {
        /// The purpose and path of the socket or directory.
        what: String,
        /// The underlying I/O error.
        #[source]
        source: std::io::Error,
    },
    /// Waiting for events failed.
    #[error("could not wait for events")]
    Wait(#[source] std::io::Error),
    /// A job could not be queued.
    #[error(transparent)]
    Refused(#[from] units_api::WireError),
}
