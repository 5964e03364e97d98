//! Serves the `machines` and `drain` routes. The `machines` routes list machines, and set their metadata at run time.

use fleet_api::{Machine, MachinePage, MetadataPatch, PatchValue};
use fleet_registry::{RegistryError, Snapshot};
use http::{Method, Request, StatusCode};
use hyper::body::Incoming;

use super::api_error::{ApiError, api_error, body_of, understood};
use super::reply::{Reply, empty, json};
use super::{Api, page_token};

const LONGEST_BODY: usize = 64 * 1024;

impl Api {
    pub(super) async fn machines(&self, request: Request<Incoming>) -> Result<Reply, ApiError> {
        match *request.method() {
            Method::GET => self.list_machines(&request).await,
            Method::PATCH => self.patch_machines(request).await,
            _ => {
                let message = "only GET and PATCH supported against this resource";
                Err(api_error(StatusCode::METHOD_NOT_ALLOWED, message))
            }
        }
    }

    async fn machines_alone(&self) -> Result<Snapshot, RegistryError> {
        self.checked(self.registry.snapshot_without_units().await?)
    }

    async fn list_machines(&self, request: &Request<Incoming>) -> Result<Reply, ApiError> {
        let token = page_token(request, self.token_limit)?;
        let all = match self.listings.machines.resume(token, "") {
            Some(all) => all,
            None => {
                let Snapshot { revision, machines, draining, .. } = self.machines_alone().await?;
                let machine = |(id, record): (String, fleet_registry::MachineRecord)| Machine {
                    draining: draining.contains(&id),
                    id,
                    metadata: record.metadata,
                    primary_ip: record.public_ip,
                    hostname: record.hostname,
                };
                self.listings.machines.keep("", revision, machines.into_iter().map(machine).collect())
            }
        };
        let (machines, next) = token.slice(&all);
        Ok(json(&MachinePage { machines, next_page_token: next.map(|it| it.encode()).unwrap_or_default() }))
    }

    async fn patch_machines(&self, request: Request<Incoming>) -> Result<Reply, ApiError> {
        let body = body_of(request, LONGEST_BODY).await?;
        let patches: Vec<MetadataPatch> = understood(fleet_api::read(&body))?;
        // Validate all patches before applying any.
        let changes: Result<Vec<_>, String> = patches.iter().map(change_of).collect();
        for (machine, key, value) in
            changes.map_err(|message| api_error(StatusCode::BAD_REQUEST, &message))?
        {
            self.registry.set_metadata(machine, key, value).await?;
        }
        Ok(no_content())
    }

    /// `PUT drain/MACHINE` and `DELETE drain/MACHINE`.
    pub(super) async fn drain(&self, machine: &str, method: &Method) -> Result<Reply, ApiError> {
        let draining = match *method {
            Method::PUT => true,
            Method::DELETE => false,
            _ => {
                let message = "only PUT and DELETE supported against this resource";
                return Err(api_error(StatusCode::METHOD_NOT_ALLOWED, message));
            }
        };
        if draining && !self.machines_alone().await?.machines.contains_key(machine) {
            return Err(api_error(StatusCode::NOT_FOUND, "machine does not exist"));
        }
        self.registry.set_draining(machine, draining).await?;
        Ok(empty(StatusCode::NO_CONTENT))
    }
}

/// Returns a machine's display name: its host name, or its id if it has no name of its own.
pub(super) fn called<'a>(snapshot: &'a Snapshot, id: &'a str) -> &'a str {
    let name_of =
        |id: &str| snapshot.machines.get(id).map(|it| it.hostname.as_str()).filter(|it| !it.is_empty());
    let Some(name) = name_of(id) else { return id };
    let namesakes = snapshot.machines.values().filter(|it| it.hostname == name).count();
    if namesakes == 1 { name } else { id }
}

/// Returns fleet's response to a patch: an empty body with a JSON content type.
fn no_content() -> Reply {
    let mut reply = empty(StatusCode::NO_CONTENT);
    let json = http::HeaderValue::from_static("application/json");
    reply.headers_mut().insert(http::header::CONTENT_TYPE, json);
    reply
}

/// Returns the machine, key and value of a patch. A value of `None` removes the key.
fn change_of(patch: &MetadataPatch) -> Result<(&str, &str, Option<&str>), String> {
    let path = patch.path.strip_prefix('/').and_then(|path| path.split_once("/metadata/"));
    let valid =
        |key: &str| !key.is_empty() && key.bytes().all(|b| b.is_ascii_alphanumeric() || b"_.-".contains(&b));
    let (machine, key) = path
        .filter(|(machine, key)| !machine.is_empty() && !machine.contains('/') && valid(key))
        .ok_or_else(|| format!("path \"{}\" is not /MACHINE/metadata/KEY", patch.path))?;
    match patch.op.as_str() {
        "add" | "replace" => {
            let value = patch.value.as_ref().map(PatchValue::as_str).filter(|value| !value.is_empty());
            let value = value.ok_or_else(|| format!("no value to {} at \"{}\"", patch.op, patch.path))?;
            Ok((machine, key, Some(value)))
        }
        "remove" => Ok((machine, key, None)),
        other => Err(format!("op \"{other}\" is not add, remove or replace")),
    }
}
