//! The client with which commands talk to the file server of a machine's virtiofs device. Each request and each reply
//! is one line of JSON on the server's socket.

use std::io::{self, BufReader, Write as _};
use std::path::PathBuf;
use std::time::Duration;

use hostos_api::shares::{line, messages};
use machine_core::directory::SERVER_SOCKET;
use machine_core::driver::MachineDir;
use serde::{Deserialize, Serialize};
use workstation_os::connect_in;

use super::{MOUNT_LIMIT, State};

pub(super) const REPLY_LIMIT: Duration = MOUNT_LIMIT.saturating_add(Duration::from_secs(10));

/// A command's request to the file server. The reply is a [`State`].
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Request {
    /// Report the state of the share with this number.
    State { number: u32 },
    /// Asks the server to serve the shares that the machine's record lists now, and to reply once the machine has
    /// applied the change. The store's path is included because the store may have moved.
    Sync { store: PathBuf, number: u32 },
    /// Have the machine mount the device.
    Prepare,
}

impl Request {
    pub(super) fn sync(place: &MachineDir, number: u32) -> Self {
        // Send a path relative to the machine's directory, which is the server's working directory. JSON cannot
        // represent every absolute path.
        let store = place.relative_dir().components().map(|_| "..").collect();
        Self::Sync { store, number }
    }
}

pub(super) fn is_listening(place: &MachineDir) -> bool {
    connect_in(&place.dir, SERVER_SOCKET).is_ok()
}

pub(super) fn query(place: &MachineDir, request: &Request) -> io::Result<State> {
    let mut stream = connect_in(&place.dir, SERVER_SOCKET)?;
    stream.set_read_timeout(Some(REPLY_LIMIT))?;
    stream.write_all(&line(request))?;
    messages(BufReader::new(stream)).next().ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
}
