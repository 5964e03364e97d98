//! Reads a driver's flags from the parsed command line.

use clap::{ArgMatches, FromArgMatches};
use machine_core::driver::DriverError;

/// The prefix of docker-machine's error about a driver's flags. Scripts compare the line, so it is printed verbatim.
pub const INVALID_FLAGS: &str = "Error setting machine configuration from flags provided";

/// Parses the driver's flags into their struct.
pub fn parse<T: FromArgMatches>(matches: &ArgMatches) -> Result<T, DriverError> {
    T::from_arg_matches(matches).map_err(|error| DriverError::failed(INVALID_FLAGS).source(error))
}

/// An error about flags, worded as by docker-machine.
#[must_use]
pub fn invalid(reason: &str) -> DriverError {
    DriverError::failed(format!("{INVALID_FLAGS}: {reason}"))
}
