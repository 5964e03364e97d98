//! Runs a session after a connection has been upgraded from HTTP to another protocol. The session runs in the
//! connection's own task, so it counts against the connection limit and ends if the certificate is revoked.

use std::sync::{Arc, Mutex, PoisonError};

use futures_util::future::BoxFuture;

/// A request extension that is attached to upgrade requests. The handler uses it to register the session to run.
#[derive(Clone, Default)]
pub struct Upgrade {
    handler: Arc<Mutex<Option<BoxFuture<'static, ()>>>>,
}

impl Upgrade {
    /// Runs `session` once the response has been sent.
    pub fn then(&self, session: impl Future<Output = ()> + Send + 'static) {
        *self.handler.lock().unwrap_or_else(PoisonError::into_inner) = Some(Box::pin(session));
    }

    pub(super) async fn run(self) {
        let session = self.handler.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(session) = session {
            session.await;
        }
    }
}
