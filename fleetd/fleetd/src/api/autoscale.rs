//! `autoscale`: lists autoscalers, and sets and removes those of templates. `fleet-autoscale` has the logic.

use std::time::Duration;

use bytes::Bytes;
use fleet_api::autoscale::AutoscalerList;
use fleet_autoscale::Error;
use http::{Method, Request, StatusCode};
use hyper::body::Incoming;

use super::api_error::{ApiError, api_error, body_of, understood};
use super::peer::PASSED_ON;
use super::reply::{self, Reply};
use super::usage::json_reply;
use super::{Api, percent_decoded};

const LONGEST_BODY: usize = 4096;
/// The timeout for querying the leader, after which the list is served without the latest load.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);

impl Api {
    /// Runs the autoscaler until it is cancelled. The autoscaler acts only while this machine is the leading scheduler.
    pub(crate) async fn run_autoscaler(self) {
        self.until_not_a_worker().await;
        let control = self.node().map(|node| node.control.clone());
        fleet_autoscale::run(&self.registry, &self.machine, control.as_ref(), &self, &self.autoscale_usage)
            .await;
    }

    pub(super) async fn autoscale(
        &self,
        template: Option<&str>,
        request: Request<Incoming>,
    ) -> Result<Reply, ApiError> {
        match (request.method().clone(), template.map(percent_decoded)) {
            (Method::GET, None) => return self.autoscalers(&request).await,
            (Method::PUT | Method::DELETE, Some(_)) if self.signer().is_worker() => {
                return Err(api_error(
                    StatusCode::FORBIDDEN,
                    "a worker cannot change autoscalers; use a manager",
                ));
            }
            (Method::PUT, Some(template)) => {
                let policy = understood(serde_json::from_slice(&body_of(request, LONGEST_BODY).await?))?;
                fleet_autoscale::set(&self.registry, &template, policy).await?;
            }
            (Method::DELETE, Some(template)) => fleet_autoscale::remove(&self.registry, &template).await?,
            _ => {
                let message = "use GET autoscale, or PUT or DELETE autoscale/TEMPLATE";
                return Err(api_error(StatusCode::METHOD_NOT_ALLOWED, message));
            }
        }
        Ok(reply::empty(StatusCode::NO_CONTENT))
    }

    async fn autoscalers(&self, request: &Request<Incoming>) -> Result<Reply, ApiError> {
        let mut autoscalers = fleet_autoscale::list(&self.registry).await?;
        if !autoscalers.is_empty()
            && !request.headers().contains_key(PASSED_ON)
            && let Ok(Some(list)) = tokio::time::timeout(LEADER_TIMEOUT, self.autoscalers_of_leader()).await
        {
            return Ok(json_reply(list));
        }
        for autoscaler in &mut autoscalers {
            autoscaler.usage =
                self.autoscale_usage.borrow().get(&autoscaler.name).cloned().unwrap_or_default();
        }
        Ok(reply::json(&AutoscalerList { autoscalers }))
    }

    async fn autoscalers_of_leader(&self) -> Option<Bytes> {
        let leader = self.registry.leader().await.ok()?.filter(|leader| *leader != self.machine)?;
        self.fetch(&self.registry.snapshot_of_machines().await.ok()?, &leader, "/fleet/v1/autoscale")
            .await
            .ok()
    }
}

impl From<Error> for ApiError {
    fn from(error: Error) -> Self {
        let status = match error {
            Error::Registry(error) => return error.into(),
            Error::NoTemplate(_) | Error::NoAutoscaler(_) => StatusCode::NOT_FOUND,
            Error::Policy(_) | Error::NotTemplate(_) | Error::Global(_) => StatusCode::BAD_REQUEST,
        };
        api_error(status, &error.to_string())
    }
}
