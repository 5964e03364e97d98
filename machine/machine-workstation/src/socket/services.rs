//! Checks that a swarm service's ports are free on this workstation, before the service publishes them.
//!
//! If another program uses a port, the request fails. A warning would not be enough, because `docker stack deploy` does
//! not print the warnings of a new service. A port that another machine publishes just gets a different number, as it
//! does for a container. If the swarm chooses a port's number, nothing can be checked yet, so the client gets a warning.

use std::io;
use std::sync::Arc;

use machine_core::published::{Bindings, bindings_of_list};
use serde_json::{Value, json};

use super::advice::Advice;
use super::pool::Connection;
use super::published::{call, conflict, forwarding};
use super::server::Server;
use crate::ports;

/// A request that updates a service.
pub(super) struct Update {
    /// The service's name or id.
    service: String,
    /// Whether the service returns to its previous spec, instead of getting the spec in the request's body.
    is_rollback: bool,
}

impl Update {
    /// Recognizes an update by its method and target.
    pub(super) fn of(method: &str, target: &str) -> Option<Self> {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let (collection, service) = path.strip_suffix("/update")?.rsplit_once('/')?;
        if method != "POST" || !collection.ends_with("/services") {
            return None;
        }
        let is_rollback = query.split('&').any(|parameter| parameter == "rollback=previous");
        Some(Self { service: service.to_owned(), is_rollback })
    }
}

/// Checks the ports of a new service. The inner error is the message for the client.
pub(super) async fn check_create(server: &Arc<Server>, body: &[u8]) -> io::Result<Result<Advice, String>> {
    let spec = parse(body);
    check(server, bindings(&spec), unnumbered_ports(&spec) > 0).await
}

/// Checks only the ports that an update adds. The service's existing ports are not checked, so that they cannot prevent
/// scaling or changing the service.
pub(super) async fn check_update(
    server: &Arc<Server>,
    engine: &mut Connection,
    update: &Update,
    body: &[u8],
) -> io::Result<Result<Advice, String>> {
    let service = call(engine, &format!("GET /services/{}", update.service)).await?;
    let next = if update.is_rollback { &service["PreviousSpec"] } else { &parse(body) };
    let current = bindings(&service["Spec"]);
    let mut added = bindings(next);
    added.retain(|binding, _| !current.contains_key(binding));
    check(server, added, unnumbered_ports(next) > unnumbered_ports(&service["Spec"])).await
}

async fn check(
    server: &Arc<Server>,
    bindings: Bindings,
    adds_unnumbered_port: bool,
) -> io::Result<Result<Advice, String>> {
    let server = server.clone();
    let decide = move || {
        let listing = format!("`rmachine port ls {}`", server.name);
        let mut warnings = Vec::new();
        if let Some(taken) = conflict(&server, &bindings, &[]) {
            let of_other_machines = ports::of_other_machines(&server.context, &server.name);
            if let Some(by_program) = conflict(&server, &bindings, &of_other_machines) {
                return Err(by_program);
            }
            warnings.push(format!("{taken}. The service gets the number that {listing} shows"));
        }
        if adds_unnumbered_port && forwarding(&server).is_some() {
            warnings.push(format!(
                "the swarm chooses a port number without knowing which ports are in use on the workstation; \
                 {listing} shows where the port opens"
            ));
        }
        Ok(Advice { warnings, hint: None })
    };
    Ok(tokio::task::spawn_blocking(decide).await?)
}

/// Parses a request's body. An invalid body becomes `null`, which passes the port check, so that the engine gets to
/// reject the request.
fn parse(body: &[u8]) -> Value {
    serde_json::from_slice(body).unwrap_or_default()
}

/// Returns the ports that a service's spec publishes under a fixed number. Ports in host mode are left out if the
/// service has no replicas, because such a port is open only while the service has a task.
fn bindings(spec: &Value) -> Bindings {
    let ports = spec["EndpointSpec"]["Ports"].as_array().into_iter().flatten();
    let has_tasks = spec["Mode"]["Replicated"]["Replicas"] != 0;
    let ports: Vec<Value> = ports
        .filter(|port| has_tasks || port["PublishMode"] != "host")
        .map(|port| {
            let protocol = port["Protocol"].as_str().unwrap_or("tcp");
            json!({ "Type": protocol, "PublicPort": port["PublishedPort"] })
        })
        .collect();
    bindings_of_list(&json!([{ "Ports": ports }]))
}

/// Counts the ports of a service's spec whose published number the swarm chooses.
fn unnumbered_ports(spec: &Value) -> usize {
    let ports = spec["EndpointSpec"]["Ports"].as_array().into_iter().flatten();
    ports.filter(|port| port["PublishedPort"].as_u64().unwrap_or_default() == 0).count()
}

#[test]
fn updates_and_rollbacks_of_services_are_recognized() {
    let update = |method, target| Update::of(method, target).map(|it| (it.service, it.is_rollback));
    assert_eq!(update("POST", "/v1.45/services/web/update?version=7"), Some(("web".into(), false)));
    assert_eq!(
        update("POST", "/services/web/update?rollback=previous&version=7"),
        Some(("web".into(), true))
    );
    assert_eq!(update("GET", "/services/web/update"), None);
    assert_eq!(update("POST", "/v1.45/containers/services/update"), None);
}
