//! Keeps fleetd running while the node is in a swarm. The swarm's event stream ends when fleetd exits, which is how an
//! exit is detected.

use std::time::Duration;

use bytes::Bytes;
use http::{Request, Uri};
use net_transport::body::Lines;

use crate::{Error, Swarm};

const RECONNECT_DELAY: Duration = Duration::from_millis(100);
const RESTART_DELAY: Duration = Duration::from_secs(5);

impl Swarm {
    /// Keeps fleetd running while the node is in a swarm, and passes each swarm event to `on_event` as a line of JSON.
    /// Runs until it is cancelled.
    pub async fn supervise(&self, on_event: impl Fn(&[u8])) {
        loop {
            match self.follow_events(&on_event).await {
                Err(Error::Inactive) => self.found.notified().await,
                Ok(()) | Err(Error::Connection(_) | Error::Timeout) => {
                    tokio::time::sleep(RECONNECT_DELAY).await
                }
                Err(error @ (Error::NotInstalled { .. } | Error::Start(_))) => {
                    tracing::error!(%error, "swarm mode is unavailable");
                    tokio::time::sleep(RESTART_DELAY).await;
                }
            }
        }
    }

    async fn follow_events(&self, on_event: &impl Fn(&[u8])) -> Result<(), Error> {
        let mut request = Request::new(Bytes::new());
        *request.uri_mut() = Uri::from_static("/events");
        let mut lines = Lines::new(self.send(request).await?.into_body().incoming, usize::MAX);
        while let Ok(Some(line)) = lines.next().await
            && line.ends_with(b"\n")
        {
            on_event(&line);
        }
        Ok(())
    }
}
