//! Binds a service's stored registry credentials to their registry.
//!
//! An engine sends whatever credentials it is given to the registry of the image. A user who may change a service's
//! image could therefore collect another user's password, by naming a registry of their own. Credentials belong to the
//! registry of the spec that they were stored with, and they are used only if their `serveraddress` names no other.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::Value;
use swarm_api::{ServiceSpec, TaskSpec};

use crate::ServiceRecord;

const HUB: &str = "docker.io";
const HUB_ALIASES: [&str; 4] =
    ["hub.docker.com", "index.docker.io", "registry-1.docker.io", "registry.hub.docker.com"];

/// Registry credentials, with the spec that they were stored for.
#[derive(Clone, Copy)]
pub struct Stored<'a> {
    /// The value of `X-Registry-Auth`.
    header: &'a str,
    spec: &'a ServiceSpec,
}

impl<'a> Stored<'a> {
    /// The credentials of a service's current spec.
    pub fn current(service: &'a ServiceRecord) -> Self {
        Self { header: &service.registry_auth, spec: &service.spec }
    }

    /// The credentials of a service's previous spec, if it has one.
    pub fn previous(service: &'a ServiceRecord) -> Option<Self> {
        Some(Self { header: &service.previous_registry_auth, spec: service.previous_spec.as_ref()? })
    }

    /// Returns the credentials if they belong to the registry of `template`'s image, and otherwise an empty string.
    pub fn for_image_of(self, template: &TaskSpec) -> &'a str {
        let registry = registry_of(template);
        // Releases up to 0.5.0 kept credentials when the image changed, so the spec alone does not prove their registry.
        let belongs = registry == registry_of(&self.spec.task_template)
            && server_of(self.header).is_none_or(|server| server == registry);
        if belongs { self.header } else { "" }
    }
}

/// Returns the credentials for a task's pull. During an update, a task may still have the previous spec's image.
pub(crate) fn for_task<'a>(service: &'a ServiceRecord, task: &TaskSpec) -> &'a str {
    if registry_of(task) == registry_of(&service.spec.task_template) {
        return Stored::current(service).for_image_of(task);
    }
    Stored::previous(service).map_or("", |previous| previous.for_image_of(task))
}

/// Returns the registry of a template's image, by Docker's rules.
fn registry_of(template: &TaskSpec) -> String {
    let image = template.container_spec.as_ref().map_or("", |container| &container.image);
    let is_host = |first: &str| {
        first == "localhost" || first.contains(['.', ':']) || first.contains(char::is_uppercase)
    };
    match image.split_once('/') {
        Some((first, _)) if is_host(first) => canonical(first),
        _ => HUB.to_owned(),
    }
}

/// Returns the registry that a header names. Clients write the header in either base64 alphabet, its keys in any case,
/// and the address as a host or a URL.
fn server_of(header: &str) -> Option<String> {
    let encoded = header.trim().trim_end_matches('=').replace('+', "-").replace('/', "_");
    let fields: BTreeMap<String, Value> =
        serde_json::from_slice(&URL_SAFE_NO_PAD.decode(encoded).ok()?).ok()?;
    let (_, address) = fields.iter().find(|(key, _)| key.eq_ignore_ascii_case("serveraddress"))?;
    let address = address.as_str().filter(|address| !address.is_empty())?;
    let without_scheme = address.split_once("://").map_or(address, |(_, rest)| rest);
    without_scheme.split('/').next().map(canonical)
}

fn canonical(host: &str) -> String {
    let host = host.strip_suffix(":443").unwrap_or(host).to_ascii_lowercase();
    if HUB_ALIASES.contains(&host.as_str()) { HUB.to_owned() } else { host }
}
