//! Routes requests, and implements the handlers that only store or list.

use hostos_api::update::{
    ErrorBody, LockClient, LockRequest, Overview, PROTOCOL_HEADER, Rejection, Status, is_valid_name,
};
use http::{HeaderMap, Method, StatusCode};
use serde::de::DeserializeOwned;

use crate::error::Error;
use crate::stored::{json, list};
use crate::{Coordinator, quorum};

/// An authenticated request.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    /// The HTTP method.
    pub method: &'a Method,
    /// The path below [`hostos_api::update::BASE_PATH`], without a leading slash.
    pub path: &'a str,
    /// The request headers.
    pub headers: &'a HeaderMap,
    /// The request body.
    pub body: &'a [u8],
    /// The machine that sent the request, or `None` for an administrator.
    pub machine: Option<&'a str>,
}

impl Request<'_> {
    fn decode<T: DeserializeOwned>(&self) -> Result<T, Error> {
        serde_json::from_slice(self.body).map_err(|error| Error::Decode(error.to_string()))
    }

    fn authorize(&self, id: &str) -> Result<(), Error> {
        if self.machine.is_none_or(|own| own == id) { Ok(()) } else { Err(Error::Forbidden) }
    }

    fn lock_client(&self) -> Result<LockClient, Error> {
        if self.headers.get(PROTOCOL_HEADER).is_none_or(|value| value != "true") {
            return Err(Error::MissingHeader);
        }
        let client = self.decode::<LockRequest>()?.client_params;
        if client.id.is_empty() || !is_valid_name(&client.group) {
            return Err(Error::Decode(
                "it needs an id, and a group of letters, digits, dots and hyphens".into(),
            ));
        }
        self.authorize(&client.id).map(|()| client)
    }
}

impl Coordinator<'_> {
    /// Handles a request, and returns the status and JSON body of the response.
    pub async fn answer(&self, request: Request<'_>) -> (StatusCode, String) {
        match self.route(request).await {
            Ok(body) => (StatusCode::OK, body),
            Err(error) => {
                let (status, kind) = error.status_and_kind();
                (status, json(&ErrorBody { kind: kind.to_owned(), value: error.to_string() }))
            }
        }
    }

    async fn route(&self, request: Request<'_>) -> Result<String, Error> {
        let store = self.registry.client();
        let key = self.key(request.path);
        match (request.method.as_str(), request.path.split_once('/').unwrap_or((request.path, ""))) {
            ("GET", ("", "")) => return Ok(json(&self.overview().await?)),
            ("POST", ("v1", "pre-reboot")) => self.pre_reboot(&request.lock_client()?).await?,
            ("POST", ("v1", "steady-state")) => self.steady_state(&request.lock_client()?).await?,
            (_, ("v1", "pre-reboot" | "steady-state")) => return Err(Error::Method),
            ("GET", ("health", id)) => self.health(id).await?,
            ("PUT", ("status", id)) => {
                request.authorize(id)?;
                store.put(key, json(&request.decode::<Status>()?)).await?;
            }
            ("PUT", ("rejected", _)) => {
                let rejection: Rejection = request.decode()?;
                store
                    .put(self.key(&format!("rejected/{}", rejection.release.digest)), json(&rejection))
                    .await?;
            }
            ("GET", ("upgrade", "")) => return Ok(json(&self.upgrade().await?.value)),
            ("GET", ("removal", "")) => return Ok(json(&self.removal().await?.value)),
            ("PUT", ("upgrade-report", id)) => {
                request.authorize(id)?;
                self.record_report(id, &request.decode()?).await?;
            }
            ("DELETE", _) if request.machine.is_some() => return Err(Error::Forbidden),
            (_, ("upgrade" | "removal", _)) if request.machine.is_some() => return Err(Error::Forbidden),
            ("PUT", ("upgrade", "")) => self.begin_upgrade(&request.decode()?).await?,
            ("POST", ("upgrade", "continue")) => self.continue_upgrade().await?,
            ("DELETE", ("upgrade", "")) => self.cancel_upgrade().await?,
            ("PUT", ("removal", "")) => self.begin_removal(&request.decode()?).await?,
            ("DELETE", ("removal", "")) => self.cancel_removal().await?,
            ("DELETE", ("rejected", _)) => drop(store.delete(key).await?),
            ("DELETE", ("lock", holder)) => self.unlock(holder).await?,
            _ => return Err(Error::NotFound),
        }
        Ok("{}".into())
    }

    async fn overview(&self) -> Result<Overview, Error> {
        let store = self.registry.client();
        self.release_removed().await?;
        let machines = list(store, self.key("status/")).await?;
        let rejected = list(store, self.key("rejected/")).await?;
        let restarts = self.restarts().await?.value;
        Ok(Overview {
            machines: machines.into_iter().collect(),
            holders: restarts.into_iter().map(|restart| restart.holder).collect(),
            rejected: rejected.into_iter().map(|(_, rejection)| rejection).collect(),
        })
    }

    pub(crate) async fn health(&self, id: &str) -> Result<(), Error> {
        let machine = self.registry.snapshot().await?.machines.remove(id);
        let machine = machine.ok_or(Error::Unhealthy("the machine is not registered with the fleet"))?;
        quorum::check_member(self.registry.client(), &machine.public_ip).await
    }
}
