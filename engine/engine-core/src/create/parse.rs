//! Parses the body of a create request, in its current or its legacy format.

use engine_api::container::NetworkingConfig;
use engine_api::host_config::HostConfig;
use engine_api::lenient::{self, WrongType};
use engine_types::{Error, Result, RunConfig};
use serde_json::Value;

use crate::create::CreateRequest;

impl CreateRequest {
    /// Reads the body of `POST /containers/create`.
    pub fn parse(name: String, body: &Value) -> Result<CreateRequest> {
        const OWNER: &str = "container.CreateRequest";
        let config: RunConfig = lenient::from_value(body).map_err(invalid)?;
        let mut host = read_host(body, OWNER)?;
        let networking: NetworkingConfig =
            lenient::from_field(body, OWNER, "NetworkingConfig").map_err(invalid)?;
        let is_part = |key: &str| {
            key.eq_ignore_ascii_case("HostConfig") || key.eq_ignore_ascii_case("NetworkingConfig")
        };
        if body.as_object().is_none_or(|o| o.keys().all(|key| is_part(key))) {
            return Err(Error::bad("config cannot be empty in order to create a container"));
        }
        if let Some(name) = null_endpoint(body) {
            return Err(Error::bad(format!("no EndpointSettings for {name}")));
        }
        if host.memory_swappiness == Some(-1) {
            host.memory_swappiness = None;
        }
        read_image_options(body, &mut host)?;
        Ok(CreateRequest { name, config, host, networking, flat_readonly: false })
    }
}

/// Stores an image mount's `ImageOptions` as volume options, whose `Subpath` has the same meaning.
fn read_image_options(body: &Value, host: &mut HostConfig) -> Result<()> {
    for (index, mount) in host.mounts.iter_mut().flatten().enumerate().filter(|(_, it)| it.kind == "image") {
        if mount.volume_options.is_some() || mount.bind_options.is_some() || mount.tmpfs_options.is_some() {
            return Err(Error::bad("a mount of type \"image\" takes only ImageOptions"));
        }
        let options = &body["HostConfig"]["Mounts"][index]["ImageOptions"];
        mount.volume_options =
            (!options.is_null()).then(|| lenient::from_value(options)).transpose().map_err(invalid)?;
    }
    Ok(())
}

/// Reads the `HostConfig`. Its settings are also accepted at the top level of the request, where old API versions had
/// them.
fn read_host(body: &Value, owner: &str) -> Result<HostConfig> {
    let outer: HostConfig = lenient::from_value(body).map_err(invalid)?;
    let is_there = |o: &serde_json::Map<String, Value>| {
        o.iter().any(|(key, value)| key.eq_ignore_ascii_case("HostConfig") && !value.is_null())
    };
    if !body.as_object().is_some_and(is_there) {
        return Ok(outer);
    }
    let mut host: HostConfig = lenient::from_field(body, owner, "HostConfig").map_err(invalid)?;
    for (own, old) in [
        (&mut host.memory, outer.memory),
        (&mut host.memory_swap, outer.memory_swap),
        (&mut host.cpu_shares, outer.cpu_shares),
    ] {
        if *own == 0 {
            *own = old;
        }
    }
    for (own, old) in
        [(&mut host.cpuset_cpus, outer.cpuset_cpus), (&mut host.volume_driver, outer.volume_driver)]
    {
        if own.is_empty() {
            *own = old;
        }
    }
    Ok(host)
}

/// Finds a network whose endpoint settings are `null`.
fn null_endpoint(body: &Value) -> Option<&str> {
    let endpoints = body.get("NetworkingConfig")?.get("EndpointsConfig")?.as_object()?;
    endpoints.iter().find(|(_, settings)| settings.is_null()).map(|(name, _)| name.as_str())
}

fn invalid(error: WrongType) -> Error {
    Error::bad(format!("invalid JSON: {error}"))
}
