//! Shared directories over virtiofs. One device carries all of a machine's shares: each is an entry of its root, named
//! by a number. The machine mounts that root once, on first use, and binds each entry where the workstation says.
//!
//! The workstation sends its requests on a virtio-serial port, one JSON value per line. A reader skips lines that it
//! does not understand.
//!
//! ```text
//! workstation -> machine       Greet     announces that a file server has connected
//! machine     -> workstation   Hello     sent in reply to Greet, and when `hostos-directories` starts
//! workstation -> machine       Mount     lists all bind mounts; sent in reply to Hello, and whenever they change
//! machine     -> workstation   Mounted   lists the bind mounts that failed
//! ```
//!
//! Either side may restart at any time. The machine's messages never contain a path, so the machine cannot request
//! access to one.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The manifest feature for virtiofs shares. It is also the value of [`crate::directories::KERNEL_ARGUMENT`] when the
/// device is attached.
pub const FEATURE: &str = "virtiofs";

/// The device's tag, which is the source of its mounts.
pub const TAG: &str = "workstation";

/// Name of the control channel's port.
pub const PORT_NAME: &str = "org.rmachine.shares";

/// The maximum length of a line, in bytes.
pub const MAX_LINE: u64 = 16 << 20;

/// A message from the workstation to the machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Order {
    /// A new file server requests a [`Report::Hello`].
    Greet,
    /// Mount the root now, because a share will follow.
    Prepare,
    /// Mount exactly these binds, and remove all others.
    Mount {
        /// The session of the latest [`Report::Hello`]. It lets the machine ignore orders for an earlier boot, which
        /// may still be buffered in the port.
        session: u64,
        /// The order's sequence number.
        serial: u64,
        /// The desired binds. Each comes before the binds nested in it.
        binds: Vec<Bind>,
    },
    /// Files have changed on the workstation, so the machine should read and replay the pending changes.
    Changed,
}

/// A message from the machine to the workstation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Report {
    /// The machine is waiting for an [`Order::Mount`].
    Hello {
        /// An id that changes with each start of `hostos-directories`.
        session: u64,
    },
    /// The machine has applied an [`Order::Mount`].
    Mounted {
        /// The sequence number of the applied order.
        serial: u64,
        /// Entries that are not mounted, each with the reason.
        failures: BTreeMap<u32, String>,
    },
}

/// One share on the machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Bind {
    /// The share's name in the device's root.
    pub entry: u32,
    /// The absolute path of the mount point on the machine.
    pub target: String,
    /// Whether the share is read-only.
    pub read_only: bool,
}

impl Bind {
    /// Binds `entry` to `target`.
    #[must_use]
    pub fn new(entry: u32, target: String, read_only: bool) -> Self {
        Self { entry, target, read_only }
    }
}

/// Encodes a message as a line. A leading newline ends any line that an earlier writer left unfinished.
#[must_use]
pub fn line(message: &impl Serialize) -> Vec<u8> {
    [b"\n", serde_json::to_vec(message).unwrap_or_default().as_slice(), b"\n"].concat()
}

/// Returns the messages read from a stream, until the stream ends or fails.
pub fn messages<T: serde::de::DeserializeOwned>(
    mut stream: impl std::io::BufRead,
) -> impl Iterator<Item = T> {
    use std::io::{BufRead as _, Read as _};
    let next_line = move || {
        let mut line = Vec::new();
        let count = (&mut stream).take(MAX_LINE).read_until(b'\n', &mut line).ok()?;
        (count > 0).then_some(line)
    };
    std::iter::from_fn(next_line).filter_map(|line| serde_json::from_slice(&line).ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_that_are_cut_off_or_unknown_are_skipped() {
        let stream =
            [&b"{\"Mount\":{\"sess"[..], &line(&Order::Greet), &line(&"Newer"), &line(&Order::Changed)];
        assert_eq!(
            messages::<Order>(&stream.concat()[..]).collect::<Vec<_>>(),
            [Order::Greet, Order::Changed]
        );
    }
}
