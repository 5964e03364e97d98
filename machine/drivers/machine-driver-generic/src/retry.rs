//! Retries a login while the host's ssh server restarts. cloud-init restarts the server on a new host, just after the
//! first logins succeed.
//!
//! The address and key come from the user, not from a cloud provider, and may be wrong. A rejected key therefore fails
//! at once, and a wrong port fails after a few attempts.

use std::error::Error;
use std::io;
use std::time::Duration;

use machine_core::driver::{Cancel, DriverError};
use machine_ssh::SshError;

/// The pauses between login attempts, in seconds. There are few attempts because hosts ban clients that try often.
const PAUSES: [u32; 3] = [1, 3, 6];

/// Calls `connect` again while the connection is refused or dropped.
pub(crate) fn while_sshd_restarts<T>(
    cancel: &Cancel,
    connect: impl Fn() -> Result<T, DriverError>,
) -> Result<T, DriverError> {
    for seconds in PAUSES {
        match connect() {
            Err(error) if is_transient(&error) => tracing::debug!(%error, "ssh server is unavailable"),
            result => return result,
        }
        for _ in 0..seconds {
            std::thread::sleep(Duration::from_secs(1));
            cancel.check()?;
        }
    }
    connect()
}

fn is_transient(error: &DriverError) -> bool {
    std::iter::successors(error.source(), |&cause| cause.source()).any(|cause| {
        let is_refused = cause.downcast_ref().map(io::Error::kind) == Some(io::ErrorKind::ConnectionRefused);
        is_refused || matches!(cause.downcast_ref(), Some(SshError::Protocol(_)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_closed_port_is_tried_again_but_not_a_wrong_key_or_a_silent_host() {
        let address = "192.0.2.1:22".parse().unwrap();
        let failed = || DriverError::failed("no login");
        let refused = || io::Error::from(io::ErrorKind::ConnectionRefused);
        assert!(is_transient(&failed().source(refused())));
        assert!(is_transient(&failed().source(SshError::Connect { address, source: refused() })));
        assert!(!is_transient(&failed().source(SshError::Denied { address, user: "root".into() })));
        assert!(!is_transient(&failed().source(SshError::HostKey(address))));
        assert!(!is_transient(&failed().source(io::Error::from(io::ErrorKind::TimedOut))));
    }
}
