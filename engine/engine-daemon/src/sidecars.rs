//! Handles network namespaces that outlive their container because another container has joined them with `--network
//! container:`.
//!
//! Interfaces normally disappear with their namespace. If the namespace survives, they must be deleted before their
//! addresses are reused. Each deletion takes the kernel about 30 ms, so it is done only for containers that may have
//! been joined.

use std::path::Path;
use std::sync::atomic::Ordering;

use engine_net::dual_stack::Netns;

use super::container::Container;
use super::{Daemon, blocking};

impl Container {
    /// Marks this container's network as joined by another container. Call this before calling `program()` on this
    /// container. The order matters if the container exits concurrently: either `program()` then returns `None`, or the
    /// clean-up sees the mark.
    pub(crate) fn expect_sidecars(&self) {
        self.may_have_sidecars.store(true, Ordering::SeqCst);
    }

    /// Deletes the interfaces of a container that has ended, if a sidecar could keep them alive.
    pub(crate) async fn unplug_sidecars(&self) {
        if !self.may_have_sidecars.load(Ordering::SeqCst) || self.record().endpoints.is_empty() {
            return;
        }
        let record = self.record().clone();
        let unplugged = blocking(move || {
            let namespace = Netns::open(Path::new(&record.sandbox))?;
            Ok(record.endpoints.iter().try_for_each(|endpoint| namespace.disconnect(endpoint))?)
        });
        if let Err(error) = unplugged.await {
            tracing::warn!(container = %self.id, %error, "could not delete the container's interfaces");
        }
    }
}

impl Daemon {
    /// Restores the marks of [`Container::expect_sidecars`] after an engine restart. If any sidecar is running, every
    /// container with a network namespace is marked. The container that the sidecar joined cannot be looked up
    /// reliably, because it may have been renamed.
    pub(crate) fn recall_sidecars(&self, has_shim: impl Fn(&str) -> bool) {
        let all = self.containers.all();
        if all.iter().any(|it| has_shim(&it.id) && it.record().host.network_of().is_some()) {
            all.iter().filter(|it| !it.record().sandbox.is_empty()).for_each(|it| it.expect_sidecars());
        }
    }
}
