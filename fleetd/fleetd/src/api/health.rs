//! Serves two health routes. The top-level `/health` is for load balancers and service managers. The route `health`
//! within fleet's API is for API clients, and can also report on another machine.

use fleet_api::health::Health;
use http::{Request, StatusCode};
use hyper::body::Incoming;

use super::Api;
use super::api_error::ApiError;
use super::reply::{self, Reply};
use super::usage::json_reply;

impl Api {
    /// Serves `/health`, with status 503 while there is a problem.
    pub(super) async fn health_check(&self) -> Reply {
        let health = self.own_health().await;
        let mut reply = reply::json(&health);
        if !health.problems.is_empty() {
            *reply.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
        }
        reply
    }

    pub(super) async fn health(&self, request: &Request<Incoming>) -> Result<Reply, ApiError> {
        Ok(match self.of_other_machine(request).await? {
            Some(health) => json_reply(health),
            None => reply::json(&self.own_health().await),
        })
    }

    pub(crate) async fn own_health(&self) -> Health {
        let address = self.record.borrow().public_ip.clone();
        Health::new(self.machine.clone(), self.checks.run(self.registry.client(), &address).await)
    }
}
