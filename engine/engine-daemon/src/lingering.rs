//! Network namespaces that outlive their container: a sidecar has joined with `--network container:`, or the kernel still
//! has data for a client that does not read it.
//!
//! Interfaces normally go with their namespace. Here they must be deleted, or they would answer in place of the next
//! container with their address. That takes the kernel some 30 ms each, so it is done only in these two cases.

use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use engine_net::dual_stack::Netns;

use super::container::Container;
use super::{Daemon, blocking};

/// For what a program wrote just before its end to arrive.
const DELIVERY_LIMIT: Duration = Duration::from_millis(500);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// `FIN_WAIT1`, `LAST_ACK` and `CLOSING`, as `/proc/net/tcp` has them.
const CLOSING_STATES: [&str; 3] = ["04", "09", "0B"];

impl Container {
    /// Call it before asking for the program, so that either the join fails or the clean-up knows of it.
    pub(crate) fn expect_sidecars(&self) {
        self.may_have_sidecars.store(true, Ordering::SeqCst);
    }

    /// Deletes the interfaces of a container that has ended, if something could keep them alive.
    pub(crate) async fn unplug_if_lingering(&self) {
        let (path, endpoints) = {
            let record = self.record();
            (record.sandbox.clone(), record.endpoints.clone())
        };
        // No namespace is left after a reboot.
        if endpoints.is_empty() || !Path::new(&path).exists() {
            return;
        }
        let may_have_sidecars = self.may_have_sidecars.load(Ordering::SeqCst);
        let unplugged = blocking(move || {
            let namespace = Netns::open(Path::new(&path))?;
            if may_have_sidecars || !namespace.run(connections_close_in_time)? {
                endpoints.iter().try_for_each(|endpoint| namespace.disconnect(endpoint))?;
            }
            Ok(())
        });
        if let Err(error) = unplugged.await {
            tracing::warn!(container = %self.id, %error, "could not delete the container's interfaces");
        }
    }
}

/// Of the calling thread's namespace.
fn connections_close_in_time() -> io::Result<bool> {
    let began = Instant::now();
    while has_closing_connection("sockstat", "tcp")? || has_closing_connection("sockstat6", "tcp6")? {
        if began.elapsed() >= DELIVERY_LIMIT {
            return Ok(false);
        }
        thread::sleep(POLL_INTERVAL);
    }
    Ok(true)
}

/// Asks the counters first: for the table, the kernel searches the connections of all namespaces.
fn has_closing_connection(counters: &str, table: &str) -> io::Result<bool> {
    let read = |name| match fs::read_to_string(Path::new("/proc/thread-self/net").join(name)) {
        // A kernel without IPv6.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
        result => result,
    };
    let counts_sockets = |line: &str| line.starts_with("TCP") && !line.contains("inuse 0");
    let is_closing =
        |line: &str| line.split_whitespace().nth(3).is_some_and(|state| CLOSING_STATES.contains(&state));
    Ok(read(counters)?.lines().any(counts_sockets) && read(table)?.lines().any(is_closing))
}

impl Daemon {
    /// A sidecar from an earlier engine may be in any namespace: its owner may have been renamed since.
    pub(crate) fn recall_sidecars(&self, has_shim: impl Fn(&str) -> bool) {
        let all = self.containers.all();
        if all.iter().any(|it| has_shim(&it.id) && it.record().host.network_of().is_some()) {
            all.iter().filter(|it| !it.record().sandbox.is_empty()).for_each(|it| it.expect_sidecars());
        }
    }
}
