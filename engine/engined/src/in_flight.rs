//! Counts the requests in flight, so that shutdown waits for them but not for idle connections.

use std::sync::Arc;

use engine_http::{Exchange, Handler};
use tokio::sync::watch;

use crate::api::Api;

/// The API, with a count of its requests.
pub(crate) struct InFlight {
    api: Arc<Api>,
    /// A channel that serves only as a counter. Each request in flight holds one of its receivers.
    requests: watch::Sender<()>,
}

impl InFlight {
    pub(crate) fn new(api: Arc<Api>) -> Self {
        Self { api, requests: watch::Sender::new(()) }
    }

    /// Waits until no request is being served.
    pub(crate) async fn drained(&self) {
        self.requests.closed().await;
    }
}

impl Handler for InFlight {
    async fn handle(&self, exchange: &mut Exchange) -> std::io::Result<()> {
        // Event streams and the stream to the workstation last until the engine stops, so draining must not wait for
        // them.
        let is_events = exchange.head.method == "GET" && exchange.head.path.ends_with("/events");
        let is_endless = is_events || exchange.head.path.ends_with("/_node/workstation");
        let _counted = (!is_endless).then(|| self.requests.subscribe());
        self.api.handle(exchange).await
    }
}
