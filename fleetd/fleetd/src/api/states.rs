//! `state`: the states of units on their machines.

use fleet_api::{UnitState, UnitStatePage};
use fleet_registry::StateRecord;
use fleet_unit::UnitName;
use http::{Method, Request, StatusCode};
use hyper::body::Incoming;

use super::api_error::{ApiError, api_error};
use super::reply::{Reply, json};
use super::{Api, page_token, query};

impl Api {
    /// `GET state`: a page of all states.
    pub(super) async fn states(&self, request: &Request<Incoming>) -> Result<Reply, ApiError> {
        only_get(request)?;
        let token = page_token(request, self.token_limit)?;
        let of_unit = query(request, "unitName").pop();
        let on_machine = query(request, "machineID").pop();
        let wanted = |name: &str, machine: &str| {
            of_unit.as_deref().is_none_or(|it| it == name)
                && on_machine.as_deref().is_none_or(|it| it == machine)
        };
        let filter = format!("{of_unit:?} {on_machine:?}");
        let all = match self.listings.states.resume(token, &filter) {
            Some(all) => all,
            None => {
                let snapshot = self.snapshot().await?;
                let all = snapshot.states.into_iter().filter(|((name, on), _)| wanted(name.as_str(), on));
                self.listings.states.keep(&filter, snapshot.revision, all.map(entity).collect())
            }
        };
        let (states, next) = token.slice(&all);
        Ok(json(&UnitStatePage { states, next_page_token: next.map(|it| it.encode()).unwrap_or_default() }))
    }

    /// `GET state/NAME`: returns the unit's state on the machine that `machineID` names. The default is the unit's
    /// assigned machine or, for a global unit, the first machine that has the unit.
    pub(super) async fn state(&self, name: &str, request: &Request<Incoming>) -> Result<Reply, ApiError> {
        only_get(request)?;
        let none = || api_error(StatusCode::NOT_FOUND, "unit state does not exist");
        let name: UnitName = super::percent_decoded(name).parse().map_err(|_| none())?;
        let mut snapshot = self.snapshot().await?;
        let machine = query(request, "machineID").pop();
        let machine = machine.or_else(|| snapshot.machine_of(&name).map(str::to_owned));
        let of_unit = |(unit, on): &&(UnitName, String)| {
            *unit == name && machine.as_ref().is_none_or(|machine| machine == on)
        };
        let key = snapshot.states.keys().find(of_unit).cloned().ok_or_else(none)?;
        let found = snapshot.states.remove_entry(&key).ok_or_else(none)?;
        Ok(json(&entity(found)))
    }
}

fn only_get(request: &Request<Incoming>) -> Result<(), ApiError> {
    if request.method() == Method::GET {
        return Ok(());
    }
    Err(api_error(StatusCode::METHOD_NOT_ALLOWED, "only GET supported against this resource"))
}

pub(super) fn entity(((name, machine), state): ((UnitName, String), StateRecord)) -> UnitState {
    UnitState {
        hash: state.hash,
        machine_id: machine,
        name: name.to_string(),
        systemd_active_state: state.active,
        systemd_load_state: state.load,
        systemd_sub_state: state.sub,
    }
}
