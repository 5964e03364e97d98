//! Moves running services from one secret to another, outside any stack's deployment.

use std::time::{Duration, Instant};

use compose_core::Lifetime;
use engine_client::Request;
use machine_control::failure::Failure;
use serde_json::Value;

use super::observed::{file_ids, tasks_of};
use super::progress::{Progress, State, is_job};
use super::rollout::POLL_INTERVAL;
use super::swarm::{self, Swarm, id_of, name_of, text};

/// Creates a secret, and gives it to each service that has one of the secrets `old`, at the same path. The services are
/// updated in turn, each within `limit`. Returns the new secret's id.
pub(crate) fn supersede(
    swarm: &Swarm<'_>,
    old: &[&str],
    spec: &Value,
    limit: Duration,
) -> Result<String, Failure> {
    let name = name_of(spec);
    say!("Creating secret {name}");
    let created = swarm.change(&format!("create secret {name}"), &swarm::creation("secret", spec))?;
    let id = id_of(&created);
    for listed in swarm.services()?.iter().filter(|it| file_ids(&it["Spec"]).any(|id| old.contains(&id))) {
        // The service may have changed while the earlier ones were updated.
        let Some(service) = swarm.find(&Request::get(format!("/services/{}", id_of(listed))))? else {
            continue;
        };
        let mut spec = service["Spec"].clone();
        let references = spec["TaskTemplate"]["ContainerSpec"]["Secrets"].as_array_mut();
        for reference in references.into_iter().flatten().filter(|it| old.contains(&text(&it["SecretID"]))) {
            reference["SecretID"] = id.into();
            reference["SecretName"] = name.into();
        }
        update(swarm, &service, &spec, limit)?;
    }
    Ok(id.to_owned())
}

fn update(swarm: &Swarm<'_>, service: &Value, spec: &Value, limit: Duration) -> Result<(), Failure> {
    let name = name_of(service);
    let id = id_of(service);
    let current_tasks =
        Request::get("/tasks").with_filters(&[("service", &[id]), ("_up-to-date", &["true"])]);
    say!("Updating service {name} (id: {id})");
    swarm.change(&format!("update service {name}"), &swarm::update("service", service, spec))?;
    let lifetime = if is_job(spec) { Lifetime::Once } else { Lifetime::MayEnd };
    let mut progress = Progress::new(lifetime, true, &[]);
    let began = Instant::now();
    while began.elapsed() < limit {
        swarm.context.cancel().check()?;
        let services = swarm.services()?;
        let Some(service) = services.iter().find(|it| id_of(it) == id) else { return Ok(()) };
        progress.observe(service, &tasks_of(&swarm.list(&current_tasks)?, service), began.elapsed(), false);
        match &progress.state {
            State::Settled => return Ok(()),
            State::Failed(fault) => return Err(Failure::new(format!("service {name} {}", fault.text))),
            State::Starting | State::Ready => std::thread::sleep(POLL_INTERVAL),
        }
    }
    Err(Failure::new(format!("service {name} is not ready after {} s", limit.as_secs())))
}
