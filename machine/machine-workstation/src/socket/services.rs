//! Checks that the ports which a swarm service is about to publish are free on this workstation.
//!
//! If another program uses a port, the request fails. A warning would not do, because `docker stack deploy` does not
//! print the warnings of a new service. A port that another machine publishes only moves, as it does for a container.

use std::io;
use std::sync::Arc;

use machine_core::published::{Bindings, bindings_of_list};
use serde_json::{Value, json};

use super::advice::Advice;
use super::pool::Connection;
use super::published::{call, conflict};
use super::server::Server;
use crate::ports;

/// Returns the name or id of the service that a request updates.
pub(super) fn updated_by<'a>(method: &str, target: &'a str) -> Option<&'a str> {
    let path = target.split('?').next()?;
    let (collection, service) = path.strip_suffix("/update")?.rsplit_once('/')?;
    (method == "POST" && collection.ends_with("/services")).then_some(service)
}

/// Checks the ports of a new service. The inner error is the message for the client.
pub(super) async fn check_create(server: &Arc<Server>, body: &[u8]) -> io::Result<Result<Advice, String>> {
    check(server, bindings(&parse(body))).await
}

/// Checks the ports that an update adds. The service's other ports must not keep it from being scaled or changed.
pub(super) async fn check_update(
    server: &Arc<Server>,
    engine: &mut Connection,
    service: &str,
    body: &[u8],
) -> io::Result<Result<Advice, String>> {
    let mut added = bindings(&parse(body));
    if !added.is_empty() {
        let current = bindings(&call(engine, &format!("GET /services/{service}")).await?["Spec"]);
        added.retain(|binding, _| !current.contains_key(binding));
    }
    check(server, added).await
}

async fn check(server: &Arc<Server>, bindings: Bindings) -> io::Result<Result<Advice, String>> {
    let server = server.clone();
    let decide = move || {
        let Some(taken) = conflict(&server, &bindings, &[]) else { return Ok(Advice::default()) };
        let of_other_machines = ports::of_other_machines(&server.context, &server.name);
        if let Some(by_program) = conflict(&server, &bindings, &of_other_machines) {
            return Err(by_program);
        }
        let warning =
            format!("{taken}. The service gets the number that `rmachine port ls {}` shows", server.name);
        Ok(Advice { warnings: vec![warning], hint: None })
    };
    Ok(tokio::task::spawn_blocking(decide).await?)
}

/// Parses a request's body. An invalid body has no ports here, and the engine rejects it.
fn parse(body: &[u8]) -> Value {
    serde_json::from_slice(body).unwrap_or_default()
}

/// Returns the ports that a service's spec publishes under a fixed number.
fn bindings(spec: &Value) -> Bindings {
    let ports = spec["EndpointSpec"]["Ports"].as_array().into_iter().flatten();
    let ports: Vec<Value> = ports
        .map(|port| {
            let protocol = port["Protocol"].as_str().unwrap_or("tcp");
            json!({ "Type": protocol, "PublicPort": port["PublishedPort"] })
        })
        .collect();
    bindings_of_list(&json!([{ "Ports": ports }]))
}

#[test]
fn only_the_update_of_a_service_names_one() {
    assert_eq!(updated_by("POST", "/v1.45/services/web/update?version=7"), Some("web"));
    assert_eq!(updated_by("POST", "/services/update/update"), Some("update"));
    assert_eq!(updated_by("GET", "/services/web/update"), None);
    assert_eq!(updated_by("POST", "/v1.45/containers/services/update"), None);
}
