//! Handles the client's terminal and signals.

use std::io::{self, IsTerminal};
use std::thread;

use nix::sys::signal::{SigSet, Signal};
use nix::sys::termios::{SetArg, Termios, cfmakeraw, tcgetattr, tcsetattr};

use crate::http::{Body, Client, escape};

/// A guard that keeps the terminal in raw mode, so that every key goes to the container.
pub(crate) struct Raw {
    saved: Termios,
}

impl Raw {
    /// Enters raw mode. Returns `None` if stdin is not a terminal.
    pub(crate) fn enter() -> Option<Raw> {
        let saved = io::stdin().is_terminal().then(|| tcgetattr(io::stdin()).ok()).flatten()?;
        let mut raw = saved.clone();
        cfmakeraw(&mut raw);
        tcsetattr(io::stdin(), SetArg::TCSANOW, &raw).ok()?;
        Some(Raw { saved })
    }
}

impl Drop for Raw {
    fn drop(&mut self) {
        // The terminal may be gone; then its old state does not matter.
        let _ = tcsetattr(io::stdin(), SetArg::TCSANOW, &self.saved);
    }
}

/// Returns the terminal's size as the query `h=…&w=…`, or `None` without a terminal.
fn size() -> Option<String> {
    let (columns, rows) = terminal_size::terminal_size()?;
    Some(format!("h={}&w={}", rows.0, columns.0))
}

/// The signals that the client handles while it waits for a container.
pub(crate) struct Signals {
    set: SigSet,
}

impl Signals {
    /// Blocks the signals that the client will forward, so that they stay pending until [`Signals::pass_on`]. Call this
    /// before starting any thread, so that all threads inherit the signal mask.
    pub(crate) fn hold(tty: bool, proxy: bool) -> Signals {
        let mut set = SigSet::empty();
        if tty {
            set.add(Signal::SIGWINCH);
        } else if proxy {
            for signal in [
                Signal::SIGHUP,
                Signal::SIGINT,
                Signal::SIGQUIT,
                Signal::SIGTERM,
                Signal::SIGUSR1,
                Signal::SIGUSR2,
            ] {
                set.add(signal);
            }
        }
        // If blocking fails, signals end only the client, as they do without `--sig-proxy`.
        let _ = set.thread_block();
        Signals { set }
    }

    /// Starts a thread that runs until the client exits. The thread forwards signals to the container, and reports each
    /// change of the terminal's size to the `resize` endpoint.
    pub(crate) fn pass_on(self, client: &Client, id: &str, resize: String) {
        let client = client.clone();
        let id = escape(id);
        fit(&client, &resize);
        thread::spawn(move || {
            while let Ok(signal) = self.set.wait() {
                if signal == Signal::SIGWINCH {
                    fit(&client, &resize);
                    continue;
                }
                let name = signal.as_str().trim_start_matches("SIG");
                // The container may have ended; then the client does too.
                let _ = client.send("POST", &format!("/containers/{id}/kill?signal={name}"), Body::None);
            }
        });
    }
}

/// Sends the terminal's size to the container. `path` is the request path without a query.
fn fit(client: &Client, path: &str) {
    if let Some(size) = size()
        && !path.is_empty()
    {
        // The request fails harmlessly if the process has just exited.
        let _ = client.send("POST", &format!("{path}?{size}"), Body::None);
    }
}
