//! Implements `docker system dial-stdio`, which connects stdin and stdout to the engine. For `DOCKER_HOST=ssh://…`,
//! Docker's client runs this command over ssh and sends HTTP through it.

use std::fs::File;
use std::io;
use std::net::Shutdown;
use std::os::fd::AsFd;

use crate::flags::Options;
use crate::http::{CliError, Client};
use crate::streams::copy_at_once;

pub(crate) fn dial_stdio(client: &Client, _: &Options<'_>) -> Result<u8, CliError> {
    let mut from_engine = client.connect()?;
    let mut to_engine = from_engine.try_clone()?;
    // The thread is not joined, because the engine may close the connection while stdin is still open.
    std::thread::spawn(move || {
        let sent = copy_at_once(&mut io::stdin(), &mut to_engine);
        sent.and_then(|()| to_engine.shutdown(Shutdown::Write))
    });
    // Bypass stdout's line buffering, which would hold back a response.
    let mut out = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    match copy_at_once(&mut from_engine, &mut out) {
        // A client that disconnects has received all it wanted, so this is not an error.
        Err(error) if matches!(error.kind(), io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset) => {
            Ok(0)
        }
        done => done.map(|()| 0).map_err(CliError::from),
    }
}
