//! Measures the instances of one template or swarm service, for the autoscaler.

use metrics_api::{Probe, Reading};

use crate::cgroup::Cgroup;
use crate::containers::Container;
use crate::procfs;
use crate::scrape::{self, Scrape};
use crate::units::{self, Unit};
use crate::usage::Usage;

const CONTAINER_NOT_FOUND: &str =
    "its container was not found: run it with --name, or with --label rmachine.unit=%n";

struct Instance {
    reading: Reading,
    /// The PID of a process in the instance's network namespace.
    pid: Option<u32>,
    /// The instance number, which replaces the `%i` specifier.
    number: String,
}

pub(crate) fn take(containers: &[Container], probe: &Probe) -> Vec<Reading> {
    let mut instances: Vec<Instance> = match probe.workload.strip_suffix(".service") {
        Some(prefix) => {
            units::running().iter().filter_map(|unit| of_unit(unit, prefix, containers)).collect()
        }
        None => containers.iter().filter_map(|container| of_task(container, &probe.workload)).collect(),
    };
    if let Some((selector, endpoint)) = &probe.metric {
        let reachable = instances.iter_mut().filter_map(|it| {
            let selector = selector.clone();
            let endpoint = endpoint.clone();
            Some((Scrape { pid: it.pid?, instance: it.number.clone(), selector, endpoint }, &mut it.reading))
        });
        let (scrapes, readings): (Vec<_>, Vec<_>) = reachable.unzip();
        for (reading, result) in readings.into_iter().zip(scrape::all(&scrapes)) {
            match result {
                Ok(metric) => reading.metric = Some(metric),
                Err(error) => reading.error = Some(format!("GET {}: {error}", endpoint.as_str())),
            }
        }
    }
    instances.into_iter().map(|instance| instance.reading).collect()
}

fn of_task(container: &Container, service: &str) -> Option<Instance> {
    (container.label("com.docker.swarm.service.id") == service).then(|| Instance {
        reading: measure(container.label("com.docker.swarm.task.id"), &[&container.cgroup]),
        pid: Some(container.pid),
        number: String::new(),
    })
}

/// Measures a unit as an instance of the template `prefix`. If the unit runs containers, only those containers are
/// measured. The unit's own cgroup then holds just the docker client, to which the containers' limits do not apply.
fn of_unit(unit: &Unit, prefix: &str, containers: &[Container]) -> Option<Instance> {
    let number = unit.name.strip_prefix(prefix)?.strip_suffix(".service")?.to_owned();
    let containers = unit.containers(containers);
    let (reading, pid) = if let Some(first) = containers.first() {
        (measure(&unit.name, &containers.iter().map(|it| &it.cgroup).collect::<Vec<_>>()), Some(first.pid))
    } else if unit.attached().is_empty() {
        (measure(&unit.name, &[&unit.cgroup]), unit.pids.first().copied())
    } else {
        // The unit's cgroup holds the Docker client, which is idle however busy its container is. Reporting the
        // client's figures would scale the template down.
        let error = Some(CONTAINER_NOT_FOUND.to_owned());
        (Reading { instance: unit.name.clone(), error, ..Reading::default() }, None)
    };
    Some(Instance { reading, pid, number })
}

fn measure(instance: &str, cgroups: &[&Cgroup]) -> Reading {
    let usage = cgroups.iter().map(|cgroup| cgroup.usage()).fold(Usage::default(), Usage::plus);
    Reading {
        instance: instance.to_owned(),
        at: procfs::uptime(),
        cpu_seconds: usage.cpu,
        cpu_limit: cgroups.iter().map(|cgroup| cgroup.cpu_limit()).sum(),
        memory: usage.memory,
        memory_limit: cgroups.iter().map(|cgroup| cgroup.memory_limit()).sum(),
        ..Reading::default()
    }
}
