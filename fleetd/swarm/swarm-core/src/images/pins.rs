//! Pins the image of a service that is created or updated.
//!
//! Docker's clients know nothing of pins. `stack deploy` sends a spec without one, and gets the newest push. The other
//! commands send back the pin that they have read, so the rest of the request must show whether the user wants a new
//! deployment.

use swarm_api::ServiceSpec;
use swarm_api::images::{PIN_LABEL, SOURCE_LABEL, is_tag, short_name};

use crate::defaults::fingerprint;
use crate::volumes::{asks_for_default, user_labels};

/// Sets the pin of `spec`, which replaces `old`. `pushed` has the ids that were last pushed under the image's name.
/// `is_service_update` says that the request is from `docker service update`, and not from `docker service scale`.
pub fn pin(spec: &mut ServiceSpec, old: Option<&ServiceSpec>, pushed: &[String], is_service_update: bool) {
    restore_built_name(spec);
    let keeps_pin = keeps_pin(spec, old, is_service_update);
    let Some(container) = &mut spec.task_template.container_spec else { return };
    if keeps_pin && is_tag(&container.image) {
        return;
    }
    container.labels.remove(SOURCE_LABEL);
    container.labels.remove(PIN_LABEL);
    if !pushed.is_empty() && is_tag(&container.image) {
        container.labels.insert(PIN_LABEL.to_owned(), pushed.join(","));
    }
}

/// Docker's client adds `:latest` to a name whenever it sends a spec back. That is still the built image.
fn restore_built_name(spec: &mut ServiceSpec) {
    let Some(container) = &mut spec.task_template.container_spec else { return };
    if let Some(built) = container.labels.get(SOURCE_LABEL)
        && short_name(built) == short_name(&container.image)
    {
        container.image.clone_from(built);
    }
}

fn keeps_pin(spec: &ServiceSpec, old: Option<&ServiceSpec>, is_service_update: bool) -> bool {
    let image = spec.task_template.container_spec.as_ref().map(|container| &container.image);
    let given = label(spec, PIN_LABEL);
    let is_built = label(spec, SOURCE_LABEL) == image;
    let is_chosen = given != old.and_then(|old| label(old, PIN_LABEL));
    if is_chosen || given.is_some() && is_built {
        return given.is_some();
    }
    let Some(old) = old.filter(|old| fingerprint(old) == fingerprint(spec)) else { return false };
    // The request replaces no task. If it changes nothing else either, it asks for the newest push, as
    // `service update --image` with the same name does.
    let has_other_purpose =
        spec.mode != old.mode || user_labels(spec) != user_labels(old) || asks_for_default(spec);
    has_other_purpose || given.is_some() && !is_service_update
}

fn label<'a>(spec: &'a ServiceSpec, key: &str) -> Option<&'a String> {
    spec.task_template.container_spec.as_ref()?.labels.get(key)
}
