//! The defaults for unset fields of a spec. The defaults are never stored, because clients expect to read back exactly
//! the spec that they sent.

use sha2::{Digest, Sha256};
use swarm_api::{Nanos, RestartPolicy, SECOND, ServiceSpec, TaskSpec, UpdateConfig};

use crate::{Mode, networks_of};

pub(crate) const STOP_GRACE_PERIOD: Nanos = 10 * SECOND;
const RESTART_DELAY: Nanos = 5 * SECOND;
pub(crate) const HISTORY_LIMIT: i64 = 5;
const MONITOR: Nanos = 5 * SECOND;

/// Fills in a spec's default values, as `?insertDefaults=true` requests.
pub fn insert(spec: &mut ServiceSpec) {
    insert_in_template(&mut spec.task_template);
    if !Mode::of(spec).is_job() {
        spec.update_config = Some(update_config(spec.update_config.as_ref()));
        spec.rollback_config = Some(update_config(spec.rollback_config.as_ref()));
    }
}

fn insert_in_template(template: &mut TaskSpec) {
    let container = template.container_spec.get_or_insert_default();
    container.stop_grace_period.get_or_insert(STOP_GRACE_PERIOD);
    container.dns_config.get_or_insert_default();
    template.resources.get_or_insert_default();
    template.placement.get_or_insert_default();
    template.restart_policy.get_or_insert_with(RestartPolicy::default).delay.get_or_insert(RESTART_DELAY);
}

pub(crate) fn restart_delay(template: &TaskSpec) -> Nanos {
    template.restart_policy.as_ref().and_then(|policy| policy.delay).unwrap_or(RESTART_DELAY).max(0)
}

pub(crate) fn update_config(given: Option<&UpdateConfig>) -> UpdateConfig {
    let config = given.cloned().unwrap_or(UpdateConfig { parallelism: 1, ..UpdateConfig::default() });
    UpdateConfig { monitor: if config.monitor == 0 { MONITOR } else { config.monitor }, ..config }
}

/// Returns a digest of the fields that determine a service's tasks. Spelling out a default, or reordering a set, does
/// not change it.
pub(crate) fn fingerprint(spec: &ServiceSpec) -> String {
    let mut template =
        TaskSpec { placement: None, networks: networks_of(spec).to_vec(), ..spec.task_template.clone() };
    insert_in_template(&mut template);
    template.networks.sort_by(|a, b| a.target.cmp(&b.target));
    let resources = template.resources.get_or_insert_default();
    resources.limits.get_or_insert_default();
    resources.reservations.get_or_insert_default();
    let container = template.container_spec.get_or_insert_default();
    container.privileges.get_or_insert_default();
    container.mounts.sort_by(|a, b| a.target.cmp(&b.target));
    container.mounts.iter_mut().for_each(crate::volumes::replicated::drop_size);
    let mut endpoint = spec.endpoint_spec.clone().unwrap_or_default();
    endpoint.ports.sort_by_key(|port| (port.published_port, port.target_port, port.protocol));
    let json = serde_json::to_vec(&(template, endpoint)).expect("specs have only text as map keys");
    Sha256::digest(json)[..16].iter().map(|byte| format!("{byte:02x}")).collect()
}
