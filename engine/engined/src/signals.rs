//! Handles the signals that stop the engine, and SIGHUP, which reloads its settings.

use tokio::signal::unix::{Signal, SignalKind, signal};

/// The listeners for SIGTERM and SIGINT, which stop the engine.
pub(crate) struct Stop {
    term: Signal,
    int: Signal,
}

impl Stop {
    pub(crate) fn install() -> std::io::Result<Stop> {
        Ok(Stop { term: signal(SignalKind::terminate())?, int: signal(SignalKind::interrupt())? })
    }

    pub(crate) async fn wait(&mut self) {
        tokio::select! {
            _ = self.term.recv() => {}
            _ = self.int.recv() => {}
        }
    }
}

/// Returns a stream of SIGHUP signals. Without this handler, SIGHUP would terminate the process.
pub(crate) fn hangups() -> std::io::Result<Signal> {
    signal(SignalKind::hangup())
}
