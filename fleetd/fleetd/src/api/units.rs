//! Serves the `units` routes, which submit, change, list and destroy units.

use fleet_api::{Unit, UnitPage};
use fleet_join::CertificateRole;
use fleet_registry::{CreateOutcome, Snapshot, StoredUnit};
use fleet_unit::{Placement, TargetState, UnitName, UnitOptions};
use http::{Method, Request, StatusCode};
use hyper::body::Incoming;

use super::api_error::{ApiError, api_error, body_of, understood};
use super::reply::{Reply, empty, json};
use super::{Api, Role, page_token, query};

/// The longest body that is read.
pub(super) const LONGEST_BODY: usize = 1024 * 1024;

impl Api {
    pub(super) async fn units(&self, caller: &Role, request: Request<Incoming>) -> Result<Reply, ApiError> {
        if request.method() != Method::GET {
            let message = "only GET supported against this resource";
            return Err(api_error(StatusCode::METHOD_NOT_ALLOWED, message));
        }
        let token = page_token(&request, self.token_limit)?;
        let all = match self.listings.units.resume(token, "") {
            Some(all) => all,
            None => {
                let snapshot = self.snapshot().await?;
                self.listings.units.keep("", snapshot.revision, entities(&snapshot).into())
            }
        };
        let (units, next) = token.slice(&all);
        let units = units.into_iter().map(|unit| as_seen_by(caller, unit)).collect();
        Ok(json(&UnitPage { units, next_page_token: next.map(|it| it.encode()).unwrap_or_default() }))
    }

    pub(super) async fn unit(
        &self,
        name: &str,
        caller: &Role,
        request: Request<Incoming>,
    ) -> Result<Reply, ApiError> {
        let must_confine = self.must_confine(caller, request.method(), name).await?;
        let name = super::percent_decoded(name);
        let known = || name.parse::<UnitName>().map_err(|_| no_unit());
        match *request.method() {
            Method::PUT => self.put_unit(&name, request, must_confine).await,
            Method::GET => self.get_unit(&known()?, caller).await,
            Method::DELETE => {
                let name = known()?;
                if name.template().is_none() && !self.signer().is_worker() {
                    self.registry.remove_rollout(name.as_str()).await?;
                }
                self.registry.destroy_unit(&name).await?;
                Ok(empty(StatusCode::NO_CONTENT))
            }
            _ => {
                let message = "only GET, PUT and DELETE supported against this resource";
                Err(api_error(StatusCode::METHOD_NOT_ALLOWED, message))
            }
        }
    }

    async fn get_unit(&self, name: &UnitName, caller: &Role) -> Result<Reply, ApiError> {
        let snapshot = self.checked(self.registry.snapshot_of_unit(name, &self.machine).await?)?;
        let unit = snapshot.units.get(name).ok_or_else(no_unit)?;
        Ok(json(&as_seen_by(caller, Assigned::of(&snapshot).unit(&snapshot, name, unit))))
    }

    async fn put_unit(
        &self,
        item: &str,
        request: Request<Incoming>,
        must_confine: bool,
    ) -> Result<Reply, ApiError> {
        let content_type = request.headers().get(http::header::CONTENT_TYPE);
        // Ignore parameters such as `charset`.
        let kind = content_type.and_then(|value| value.to_str().ok()?.split(';').next());
        if kind.is_none_or(|kind| kind.trim() != "application/json") {
            let message = "application/json is only supported Content-Type";
            return Err(api_error(StatusCode::UNSUPPORTED_MEDIA_TYPE, message));
        }
        let is_rollback = query(&request, "rollback") == ["true"];
        let wanted: Unit = understood(fleet_api::read(&body_of(request, LONGEST_BODY).await?))?;
        if !wanted.name.is_empty() && wanted.name != item {
            let message =
                format!("name in URL \"{item}\" differs from unit name in request body \"{}\"", wanted.name);
            return Err(bad(message));
        }
        let name: UnitName = item.parse().map_err(bad)?;
        let existing = self.registry.unit(&name).await?;
        self.put_checked(&name, wanted, existing, is_rollback, must_confine).await
    }

    async fn put_checked(
        &self,
        name: &UnitName,
        wanted: Unit,
        existing: Option<StoredUnit>,
        is_rollback: bool,
        must_confine: bool,
    ) -> Result<Reply, ApiError> {
        let mut options = UnitOptions(wanted.options).with_unix_line_ends();
        let target = match wanted.desired_state.as_str() {
            "" => None,
            word => Some(word.parse::<TargetState>().map_err(bad)?),
        };
        if name.is_template() && target.is_some_and(|target| target != TargetState::Inactive) {
            return Err(bad(format!("cannot activate template \"{name}\"")));
        }
        let status = match existing {
            None if options.0.is_empty() => {
                return Err(api_error(StatusCode::CONFLICT, "unit does not exist and options field empty"));
            }
            Some(old) if options.0.is_empty() || old.options.same_as(&options) => {
                let message = "must provide DesiredState to update existing unit";
                let target = target.ok_or_else(|| api_error(StatusCode::CONFLICT, message))?;
                self.registry.set_target(name, target).await?;
                StatusCode::NO_CONTENT
            }
            old => {
                if must_confine {
                    options.confine();
                }
                Placement::of(name, &options).map_err(bad)?;
                let target = target.or(old.map(|old| old.target)).unwrap_or(TargetState::Inactive);
                if is_rollback {
                    self.registry.roll_back(name, &StoredUnit { options, target }).await?;
                    return Ok(empty(StatusCode::CREATED));
                }
                match self.registry.put_unit(name, &StoredUnit { options, target }).await? {
                    CreateOutcome::Created | CreateOutcome::Replaced => StatusCode::CREATED,
                    CreateOutcome::Unchanged => StatusCode::NO_CONTENT,
                }
            }
        };
        Ok(empty(status))
    }
}

pub(super) fn entities(snapshot: &Snapshot) -> Vec<Unit> {
    let assigned = Assigned::of(snapshot);
    snapshot.units.iter().map(|(name, unit)| assigned.unit(snapshot, name, unit)).collect()
}

/// Hides a unit's variables from a caller who may only read, as the Docker API does with those of services.
pub(super) fn as_seen_by(caller: &Role, mut unit: Unit) -> Unit {
    if *caller == Role::Known(CertificateRole::ReadOnly) {
        for option in unit.options.iter_mut().filter(|option| option.name == "Environment") {
            "<hidden>".clone_into(&mut option.value);
        }
    }
    unit
}

fn no_unit() -> ApiError {
    api_error(StatusCode::NOT_FOUND, "unit does not exist")
}

pub(super) fn bad(reason: impl std::fmt::Display) -> ApiError {
    api_error(StatusCode::BAD_REQUEST, &reason.to_string())
}

/// The machine assigned to each unit.
struct Assigned<'a> {
    machines: std::collections::BTreeMap<&'a UnitName, &'a str>,
}

impl<'a> Assigned<'a> {
    fn of(snapshot: &'a Snapshot) -> Self {
        Self { machines: snapshot.schedule.keys().map(|(machine, name)| (name, machine.as_str())).collect() }
    }

    fn unit(&self, snapshot: &Snapshot, name: &UnitName, unit: &StoredUnit) -> Unit {
        let machine = self.machines.get(name).copied().unwrap_or_default();
        let state = snapshot.states.get(&(name.clone(), machine.to_owned()));
        let current = match state {
            _ if machine.is_empty() => TargetState::Inactive,
            None => TargetState::Inactive,
            Some(state) if state.launched => TargetState::Launched,
            Some(_) => TargetState::Loaded,
        };
        // A global unit has no single machine, and therefore no single state.
        let is_global = Placement::of(name, &unit.options).is_ok_and(|placement| placement.global);
        Unit {
            current_state: if is_global { String::new() } else { current.to_string() },
            desired_state: unit.target.to_string(),
            machine_id: machine.to_owned(),
            name: name.to_string(),
            options: unit.options.0.clone(),
        }
    }
}

#[test]
fn only_a_reader_is_denied_the_variables_of_a_unit() {
    let text = "[Service]\nEnvironment=\"PASSWORD=open sesame\"\nExecStart=/bin/web\n";
    let unit = Unit { options: UnitOptions::parse(text).expect("parses").0, ..Unit::default() };
    let values = |role| {
        Vec::from_iter(as_seen_by(&Role::Known(role), unit.clone()).options.into_iter().map(|it| it.value))
    };
    assert_eq!(values(CertificateRole::ReadOnly), ["<hidden>", "/bin/web"]);
    assert!(values(CertificateRole::Admin)[0].contains("sesame"));
}
