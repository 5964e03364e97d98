//! Reads which images `rmachine image push` has sent, for the pins of services and for clients.

use std::collections::BTreeMap;

use swarm_api::ServiceSpec;
use swarm_store::keys;

use super::{Call, Response, ok};
use crate::transaction::store_error;
use crate::{Control, Result};

impl Control {
    /// Returns the ids of the image that was last pushed under a name, in the order of their architectures.
    pub async fn pushed_ids(&self, image: &str) -> Result<Vec<String>> {
        let (Some(prefix), true) = (keys::builds_of(image), swarm_api::images::is_tag(image)) else {
            return Ok(Vec::new());
        };
        let builds = self.client.get_prefix(prefix).await.map_err(store_error)?.kvs;
        Ok(builds.iter().map(|build| String::from_utf8_lossy(&build.value).into_owned()).collect())
    }
}

/// Returns the pushed ids of a spec's image.
pub(super) async fn of(control: &Control, spec: &ServiceSpec) -> Result<Vec<String>> {
    let Some(container) = &spec.task_template.container_spec else { return Ok(Vec::new()) };
    control.pushed_ids(&container.image).await
}

/// Serves [`swarm_api::images::PUSHED_PATH`].
pub(super) async fn list(control: &Control, call: &Call) -> Result<Response> {
    let mut pushed = BTreeMap::new();
    for name in call.query.all("name") {
        pushed.insert(name, control.pushed_ids(name).await?);
    }
    pushed.retain(|_, ids| !ids.is_empty());
    ok(&pushed)
}
