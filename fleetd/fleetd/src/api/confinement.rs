//! Enforces the confinement of workers, if the cluster has enabled it. A unit that a worker submits is confined, which
//! means that it runs only on workers. A worker may change only confined units.

use fleet_join::{CertificateRole, MemberRole};
use fleet_unit::UnitName;
use http::{Method, StatusCode};
use swarm_node::rules::CONFINED_WORKERS;

use super::api_error::{ApiError, api_error};
use super::{Api, Role, percent_decoded};

impl Api {
    /// Returns whether the unit content in this request must be confined. Fails if the caller may not change the unit
    /// or one of its instances.
    pub(super) async fn must_confine(
        &self,
        caller: &Role,
        method: &Method,
        name: &str,
    ) -> Result<bool, ApiError> {
        let is_worker =
            matches!(caller, Role::Known(CertificateRole::Machine { role: MemberRole::Worker, .. }));
        if !is_worker || !matches!(*method, Method::PUT | Method::DELETE) {
            return Ok(false);
        }
        let setting = self.registry.client().get(CONFINED_WORKERS).await;
        if setting.map_err(|error| api_error(StatusCode::SERVICE_UNAVAILABLE, &error.to_string()))?.is_none()
        {
            return Ok(false);
        }
        // The handler reports an invalid name.
        let Ok(name) = percent_decoded(name).parse::<UnitName>() else { return Ok(true) };
        let affected: Vec<_> = if name.is_template() {
            let all = self.snapshot().await?.units.into_iter();
            all.filter(|(other, _)| *other == name || other.template().as_ref() == Some(&name)).collect()
        } else {
            self.registry.unit(&name).await?.map(|unit| (name, unit)).into_iter().collect()
        };
        match affected.iter().find(|(_, unit)| !unit.options.is_confined()) {
            None => Ok(true),
            Some((name, _)) => Err(api_error(
                StatusCode::FORBIDDEN,
                &format!(
                    "a worker may not change {name}, which may run on managers: run this on a manager, or with an \
                     administrator's certificate"
                ),
            )),
        }
    }
}
