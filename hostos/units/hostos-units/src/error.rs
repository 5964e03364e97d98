//! Why a supervisor cannot run.

/// Something went wrong in the supervisor itself; a unit's failure is not one of these.
#[derive(Debug, thiserror::Error)]
pub enum SupervisorError {
    /// A socket or directory it needs could not be made.
    #[error("could not set up {what}")]
    Setup {
        /// What it is for, with its path.
        what: String,
        /// Cause.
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
