//! Ensures that redeploying an image tag runs the newest build, even if the image is in no registry.
//!
//! With a registry, the client puts the image's digest into the spec, so a new build changes the spec. For an image
//! that `rmachine image push` has sent to the nodes, the manager puts the image's id into a label instead. Services
//! with other images are left alone.

use swarm_api::ServiceSpec;
use swarm_store::keys;

use crate::transaction::store_error;
use crate::{Control, Result};

const LABEL: &str = "rmachine.image-id";

pub(super) async fn with_label(control: &Control, mut spec: ServiceSpec) -> Result<ServiceSpec> {
    let Some(container) = &mut spec.task_template.container_spec else { return Ok(spec) };
    container.labels.remove(LABEL);
    let Some(prefix) = keys::builds_of(&container.image) else { return Ok(spec) };
    let builds = control.client.get_prefix(prefix).await.map_err(store_error)?.kvs;
    let ids: Vec<_> = builds.iter().map(|build| String::from_utf8_lossy(&build.value)).collect();
    if !ids.is_empty() {
        container.labels.insert(LABEL.to_owned(), ids.join(","));
    }
    Ok(spec)
}
