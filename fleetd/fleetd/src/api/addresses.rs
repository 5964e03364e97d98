//! Serves `addresses`, an extension to fleet's API that manages the cluster's floating addresses. A manager lists the
//! addresses from its own state, without reading the store.

use std::net::Ipv4Addr;

use fleet_registry::RegistryError;
use floating_core::PREFIX;
use http::{Method, StatusCode};

use super::Api;
use super::api_error::{ApiError, api_error};
use super::reply::{Reply, empty, json};
use crate::floating;

const MAX_ADDRESSES: usize = 16;

impl Api {
    pub(super) async fn addresses(&self, item: Option<&str>, method: &Method) -> Result<Reply, ApiError> {
        if !self.floating.is_running() {
            let message = "floating addresses are served by the managers of an rmachine cluster";
            return Err(api_error(StatusCode::SERVICE_UNAVAILABLE, message));
        }
        let parse =
            |text: &str| text.parse().map_err(|_| refusal(&format!("`{text}` is not a valid IPv4 address")));
        match (method, item) {
            (&Method::GET, None) => Ok(json(&serde_json::json!({ "addresses": self.floating.reports() }))),
            (&Method::PUT, Some(address)) => self.add_address(parse(address)?).await,
            (&Method::DELETE, Some(address)) => self.remove_address(parse(address)?).await,
            _ => Err(api_error(StatusCode::METHOD_NOT_ALLOWED, "method not supported against this resource")),
        }
    }

    async fn add_address(&self, address: Ipv4Addr) -> Result<Reply, ApiError> {
        let client = self.registry.client();
        let listed = floating::read(client).await.map_err(RegistryError::Store)?;
        if listed.contains(&address) {
            return Ok(empty(StatusCode::NO_CONTENT));
        }
        if listed.len() >= MAX_ADDRESSES {
            return Err(refusal(&format!("a cluster can have at most {MAX_ADDRESSES} floating addresses")));
        }
        // The probe below would not detect the address of a manager that is switched off.
        if self.node().is_some_and(|node| node.other_managers().contains(&address)) {
            return Err(refusal(&format!("{address} is a manager's own address")));
        }
        floating::link::check_free(address).await.map_err(|error| refusal(&format!("{error:#}")))?;
        client.put(format!("{PREFIX}{address}"), "").await.map_err(RegistryError::Store)?;
        tracing::info!(%address, "floating address added");
        Ok(empty(StatusCode::NO_CONTENT))
    }

    async fn remove_address(&self, address: Ipv4Addr) -> Result<Reply, ApiError> {
        let client = self.registry.client();
        if !floating::read(client).await.map_err(RegistryError::Store)?.contains(&address) {
            return Err(refusal(&format!("{address} is not a floating address of this cluster")));
        }
        client.delete(format!("{PREFIX}{address}")).await.map_err(RegistryError::Store)?;
        tracing::info!(%address, "floating address removed");
        Ok(empty(StatusCode::NO_CONTENT))
    }
}

/// Creates an error whose status keeps the client from trying another manager.
fn refusal(message: &str) -> ApiError {
    api_error(StatusCode::UNPROCESSABLE_ENTITY, message)
}
