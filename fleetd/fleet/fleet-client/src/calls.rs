//! One method for each call of the API.

use autoscale_core::Settings;
use fleet_api::autoscale::{Autoscaler, AutoscalerList};
use fleet_api::rollout::{Progress, Update};
use fleet_api::{Machine, MachinePage, Unit, UnitPage, UnitState, UnitStatePage, Why};
use fleet_join::{MemberPage, MemberRole, RotateRequest, TokenReply};
use http::Method;
use serde::de::DeserializeOwned;

use crate::{Client, Error, Request};

impl Client {
    /// All units.
    pub async fn units(&self) -> Result<Vec<Unit>, Error> {
        self.all_pages("/units", |page: UnitPage| (page.units, page.next_page_token)).await
    }

    /// One unit, if it exists.
    pub async fn unit(&self, name: &str) -> Result<Option<Unit>, Error> {
        match self.get(&format!("/units/{name}")).await {
            Err(Error::Api { code: 404, .. }) => Ok(None),
            outcome => outcome.map(Some),
        }
    }

    /// Returns the states of `unit`, or of all units if `unit` is `None`.
    pub async fn states(&self, unit: Option<&str>) -> Result<Vec<UnitState>, Error> {
        let path = format!("/state?{}", unit.map(|unit| format!("unitName={unit}")).unwrap_or_default());
        self.all_pages(&path, |page: UnitStatePage| (page.states, page.next_page_token)).await
    }

    /// All live machines.
    pub async fn machines(&self) -> Result<Vec<Machine>, Error> {
        self.all_pages("/machines", |page: MachinePage| (page.machines, page.next_page_token)).await
    }

    /// Creates or replaces a unit, or sets only its desired state.
    pub async fn put_unit(&self, unit: &Unit) -> Result<(), Error> {
        let request = Request::new(Method::PUT, &format!("/units/{}", unit.name));
        self.call(request.with_body(serde_json::to_vec(unit)?)).await.map(drop)
    }

    /// Replaces a unit without saving the replaced content as the unit's previous version. An older fleetd does not
    /// support this, and saves the replaced content anyway.
    pub async fn roll_back(&self, unit: &Unit) -> Result<(), Error> {
        let request = Request::new(Method::PUT, &format!("/units/{}?rollback=true", unit.name));
        self.call(request.with_body(serde_json::to_vec(unit)?)).await.map(drop)
    }

    /// Destroys a unit.
    pub async fn delete_unit(&self, name: &str) -> Result<(), Error> {
        self.call(Request::new(Method::DELETE, &format!("/units/{name}"))).await.map(drop)
    }

    /// Explains a unit's placement.
    pub async fn why(&self, name: &str) -> Result<Why, Error> {
        self.get(&format!("/why/{name}")).await
    }

    /// Returns the content of a swarm secret that a unit of the daemon's machine names.
    pub async fn secret(&self, name: &str) -> Result<Vec<u8>, Error> {
        Ok(self.call(Request::get(&format!("/secrets/{name}"))).await?.into())
    }

    /// Returns the version of a unit from before it was last replaced.
    pub async fn previous(&self, name: &str) -> Result<Unit, Error> {
        self.get(&format!("/previous/{name}")).await
    }

    /// Begins or continues the rolling update of a template or unit. An older fleetd answers 404.
    pub async fn begin_rollout(&self, name: &str, update: &Update) -> Result<Progress, Error> {
        let request = Request::new(Method::PUT, &format!("/rollouts/{name}"));
        Ok(serde_json::from_slice(&self.call(request.with_body(serde_json::to_vec(update)?)).await?)?)
    }

    /// How far the latest rolling update of a template or unit has come.
    pub async fn rollout(&self, name: &str) -> Result<Progress, Error> {
        self.get(&format!("/rollouts/{name}")).await
    }

    /// All autoscalers.
    pub async fn autoscalers(&self) -> Result<Vec<Autoscaler>, Error> {
        Ok(self.get::<AutoscalerList>("/autoscale").await?.autoscalers)
    }

    /// Sets the policy of a template, or removes it.
    pub async fn set_autoscaler(&self, template: &str, policy: Option<&Settings>) -> Result<(), Error> {
        let path = format!("/autoscale/{template}");
        let request = match policy {
            Some(policy) => Request::new(Method::PUT, &path).with_body(serde_json::to_vec(policy)?),
            None => Request::new(Method::DELETE, &path),
        };
        self.call(request).await.map(drop)
    }

    /// Starts or ends the draining of a machine.
    pub async fn set_draining(&self, machine: &str, draining: bool) -> Result<(), Error> {
        self.call(Request::drain(machine, draining)).await.map(drop)
    }

    /// The names of the swarm tasks on a machine. Older managers report none.
    pub async fn tasks_on(&self, machine: &str) -> Result<Vec<String>, Error> {
        match self.get(&format!("/tasks/{machine}")).await {
            Err(Error::Api { code: 404, .. }) => Ok(Vec::new()),
            result => result,
        }
    }

    /// Returns warnings about what a drain would do to each replica that has data on the machine. Older managers return
    /// no warnings.
    pub async fn drain_warnings(&self, machine: &str) -> Result<Vec<String>, Error> {
        let report: serde_json::Value = match self.get("/volumes").await {
            Err(Error::Api { code: 404, .. }) => return Ok(Vec::new()),
            result => result?,
        };
        Ok(serde_json::from_value(report["drains"][machine].clone()).unwrap_or_default())
    }

    /// The join tokens.
    pub async fn tokens(&self) -> Result<TokenReply, Error> {
        self.get("/join/tokens").await
    }

    /// Rotates the token of a role, and returns the tokens of both roles.
    pub async fn rotate_token(
        &self,
        role: MemberRole,
        valid_seconds: Option<u32>,
    ) -> Result<TokenReply, Error> {
        let request = Request::new(Method::POST, &format!("/join/tokens/{role}/rotate"));
        let request = request.with_body(serde_json::to_vec(&RotateRequest { valid_seconds })?);
        Ok(serde_json::from_slice(&self.call(request).await?)?)
    }

    /// The machines that have joined.
    pub async fn members(&self) -> Result<MemberPage, Error> {
        self.get("/join/members").await
    }

    /// Removes a machine from the cluster.
    pub async fn remove_machine(&self, machine: &str, force: bool) -> Result<(), Error> {
        self.call(Request::remove_machine(machine, force)).await.map(drop)
    }

    /// Fetches all pages of a list. `split` returns a page's items and the token of the next page.
    async fn all_pages<P: DeserializeOwned, T>(
        &self,
        first: &str,
        split: fn(P) -> (Vec<T>, String),
    ) -> Result<Vec<T>, Error> {
        let mut all = Vec::new();
        let mut path = first.to_owned();
        loop {
            let (items, token) = split(self.get(&path).await?);
            all.extend(items);
            if token.is_empty() {
                return Ok(all);
            }
            path = format!("{first}{}nextPageToken={token}", if first.contains('?') { '&' } else { '?' });
        }
    }
}
