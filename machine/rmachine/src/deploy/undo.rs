//! Takes back the changes of a failed deployment, the last one first. Volumes are never touched.

use std::time::{Duration, Instant};

use compose_core::Lifetime;
use engine_client::Request;
use machine_control::failure::{self, Failure};
use serde_json::Value;

use super::Settings;
use super::observed::tasks_of;
use super::progress::{Progress, State, has_ended, is_job, is_running, tasks_up};
use super::record::Lock;
use super::rollout::POLL_INTERVAL;
use super::swarm::{self, Swarm, id_of, name_of, text};

/// The least time that restored services get, because a short `--timeout` may be why the deployment has failed.
const MIN_TIMEOUT: Duration = Duration::from_secs(120);

/// Something that a deployment has changed, or has tried to change.
pub(super) enum Change {
    Network {
        name: String,
        id: String,
    },
    Service {
        name: String,
        /// The spec that the service had, or `None` if the service is new.
        before: Option<Value>,
        /// Whether the service was running. A job that had ended must not run again, and there is no point in waiting
        /// for a service that was down.
        was_up: bool,
    },
}

impl Change {
    /// Describes a change of the service `old`. `tasks` are those of its stack.
    pub(super) fn service(name: &str, old: Option<&Value>, tasks: &[Value]) -> Self {
        let was_up = old.is_some_and(|old| {
            let tasks = tasks_of(tasks, old);
            if is_job(&old["Spec"]) { tasks.iter().any(is_running) } else { tasks_up(old, &tasks).is_some() }
        });
        Self::Service { name: name.to_owned(), before: old.map(|old| old["Spec"].clone()), was_up }
    }

    /// Describes the last update of a service, unless the swarm has rolled that update back.
    pub(super) fn earlier_update(service: &Value) -> Option<Self> {
        let before = service.get("PreviousSpec")?;
        let is_rolled_back = text(&service["UpdateStatus"]["State"]).starts_with("rollback");
        let name = name_of(service).to_owned();
        (!is_rolled_back).then(|| Self::Service {
            name,
            before: Some(before.clone()),
            was_up: !is_job(before),
        })
    }

    pub(super) fn is_about(&self, service: &str) -> bool {
        matches!(self, Self::Service { name, .. } if name == service)
    }
}

/// Takes the changes back, and waits for the restored services. It continues after a failure, and returns all failures.
pub(super) fn perform(
    swarm: &Swarm<'_>,
    lock: &Lock,
    stack: &str,
    changes: &[Change],
    settings: &Settings,
) -> Result<(), Failure> {
    lock.check(swarm)?;
    let services = swarm.services()?;
    let tasks = swarm.current_tasks(stack)?;
    let mut failures = Vec::new();
    let mut restored = Vec::new();
    for change in changes.iter().rev() {
        let (name, before, was_up) = match change {
            Change::Network { name, id } => {
                // A job that stays may be attached to the network.
                failure::warn(swarm.remove("network", name, id));
                continue;
            }
            Change::Service { name, before, was_up } => (name, before.as_ref(), *was_up),
        };
        let present = services.iter().find(|service| name_of(service) == name);
        let job = present.filter(|it| is_job(&it["Spec"]) && before != Some(&it["Spec"]));
        if job.is_some() {
            eprintln!("note: {name} has run, and what it has done, such as a migration, is not undone");
        }
        let outcome = match (before, job) {
            (Some(before), Some(job)) if is_job(before) && !was_up => {
                leave_job(swarm, job, &tasks_of(&tasks, job))
            }
            (Some(before), _) => restore(swarm, name, before, present, settings),
            (None, _) => present.map_or(Ok(()), |service| swarm.remove("service", name, id_of(service))),
        };
        match outcome {
            Ok(()) if was_up => restored.push(name.as_str()),
            Ok(()) => {}
            Err(failure) => failures.push(failure),
        }
    }
    failures.extend(wait(swarm, stack, &restored, settings.timeout.max(MIN_TIMEOUT)).err());
    Failure::join(failures).map_or(Ok(()), Err)
}

/// A job keeps its new spec, because the old spec would run the old job again. A job that fails and is retried is
/// removed, so that it does not succeed unnoticed beneath the restored services.
fn leave_job(swarm: &Swarm<'_>, job: &Value, tasks: &[Value]) -> Result<(), Failure> {
    let name = name_of(job);
    if tasks.iter().all(has_ended) {
        return Ok(());
    }
    if tasks.iter().any(has_ended) {
        return swarm.remove("service", name, id_of(job));
    }
    eprintln!("note: {name} has not finished, and is left running; `docker service rm {name}` stops it");
    Ok(())
}

fn restore(
    swarm: &Swarm<'_>,
    name: &str,
    before: &Value,
    present: Option<&Value>,
    settings: &Settings,
) -> Result<(), Failure> {
    let modes = |spec: &Value| spec["Mode"].as_object().map(|mode| mode.keys().cloned().collect::<Vec<_>>());
    let mut request = match present {
        // The update was refused, or the swarm has rolled it back.
        Some(present) if present["Spec"] == *before => return Ok(()),
        Some(present) if present["PreviousSpec"] == *before => {
            swarm::update("service", present, before).with("rollback", "previous")
        }
        Some(present) if modes(&present["Spec"]) == modes(before) => {
            swarm::update("service", present, before)
        }
        Some(present) => {
            swarm.remove("service", name, id_of(present))?;
            swarm::creation("service", before)
        }
        None => swarm::creation("service", before),
    };
    if settings.with_registry_auth {
        add_registry_auth(&mut request, before)?;
    }
    say!("Restoring service {name}");
    swarm.change(&format!("restore service {name}"), &request).map(drop)
}

/// Adds this workstation's login for the registry of a service's image, if it has one.
pub(super) fn add_registry_auth(request: &mut Request, spec: &Value) -> Result<(), Failure> {
    let image = text(&spec["TaskTemplate"]["ContainerSpec"]["Image"]);
    let login = engine_cli::registry_auth(image).map_err(Failure::new)?;
    if !login.is_empty() {
        let value =
            login.parse().map_err(|error| Failure::because("the registry's login cannot be sent", &error))?;
        request.headers.insert("X-Registry-Auth", value);
    }
    Ok(())
}

/// Waits until the services run again.
fn wait(swarm: &Swarm<'_>, stack: &str, names: &[&str], timeout: Duration) -> Result<(), Failure> {
    let mut open: Vec<_> = names.iter().map(|name| (*name, None)).collect();
    let began = Instant::now();
    while let Some((first, _)) = open.first() {
        if began.elapsed() >= timeout {
            return Err(Failure::new(format!("service {first} has its old spec, but does not run yet")));
        }
        std::thread::sleep(POLL_INTERVAL);
        let services = swarm.services()?;
        let all_tasks = swarm.current_tasks(stack)?;
        for (name, progress) in std::mem::take(&mut open) {
            let service = services.iter().find(|service| name_of(service) == name);
            let service =
                service.ok_or_else(|| Failure::new(format!("service {name} was removed meanwhile")))?;
            let tasks = tasks_of(&all_tasks, service);
            let mut progress: Progress =
                progress.unwrap_or_else(|| Progress::new(Lifetime::MayEnd, false, &tasks));
            progress.observe(service, &tasks, began.elapsed(), false);
            match &progress.state {
                State::Failed(fault) => {
                    return Err(Failure::new(format!("the restored service {name} {}", fault.text)));
                }
                State::Starting => open.push((name, Some(progress))),
                State::Ready | State::Settled => eprintln!("{name} is running as before"),
            }
        }
    }
    Ok(())
}
