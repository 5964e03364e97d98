//! One measurement of the machine and of everything that runs on it.

use std::collections::BTreeMap;
use std::path::Path;

use metrics_api::Kind;

use crate::containers::Container;
use crate::procfs::{self, Capacity};
use crate::scrape::{self, Scrape};
use crate::units::{self, Unit};
use crate::usage::Usage;

/// The kind and name of a measured machine, unit or container. If a new container reuses the name of an old container,
/// it continues the old container's history.
pub(crate) type Key = (Kind, String);
pub(crate) const MACHINE: Key = (Kind::Machine, String::new());

#[derive(Default)]
pub(crate) struct Sample {
    /// The time of the sample, in seconds since boot.
    pub(crate) at: f64,
    pub(crate) capacity: Capacity,
    pub(crate) subjects: BTreeMap<Key, Subject>,
}

/// A machine, unit or container that is measured. Only a container has an id, and only a container may belong to a unit
/// or a swarm service.
#[derive(Default)]
pub(crate) struct Subject {
    pub(crate) id: String,
    pub(crate) unit: String,
    pub(crate) service: String,
    pub(crate) usage: Usage,
}

impl Sample {
    pub(crate) fn take(containers: &[Container], data_directory: &Path) -> Self {
        let (capacity, usage) = procfs::machine(data_directory);
        let mut sample = Self { at: procfs::uptime(), capacity, subjects: BTreeMap::new() };
        sample.subject(Kind::Machine, "").usage = usage;
        for container in containers {
            let subject = sample.subject(Kind::Container, &container.name);
            subject.id.clone_from(&container.id);
            subject.service = container.label("com.docker.swarm.service.name").to_owned();
            subject.usage = container.cgroup.usage().plus(procfs::traffic(container.pid));
        }
        let units = units::running();
        for unit in &units {
            sample.subject(Kind::Unit, &unit.name).usage = unit.cgroup.usage();
        }
        sample.count_requests(&units, containers);
        for unit in &units {
            unit.containers(containers).into_iter().for_each(|container| sample.attribute(container, unit));
        }
        sample
    }

    pub(crate) fn subject(&mut self, kind: Kind, name: &str) -> &mut Subject {
        self.subjects.entry((kind, name.to_owned())).or_default()
    }

    fn attribute(&mut self, container: &Container, unit: &Unit) {
        let subject = self.subject(Kind::Container, &container.name);
        subject.unit.clone_from(&unit.name);
        let usage = subject.usage;
        let total = &mut self.subject(Kind::Unit, &unit.name).usage;
        *total = total.plus(usage);
    }

    fn count_requests(&mut self, units: &[Unit], containers: &[Container]) {
        let of_units = units.iter().filter_map(|it| {
            Some((
                (Kind::Unit, &it.name),
                request_counter(&it.variable("RMACHINE_REQUESTS")?, *it.pids.first()?)?,
            ))
        });
        let of_containers = containers.iter().filter_map(|it| {
            Some(((Kind::Container, &it.name), request_counter(it.label("rmachine.requests"), it.pid)?))
        });
        let (keys, scrapes): (Vec<_>, Vec<_>) = of_units.chain(of_containers).unzip();
        for ((kind, name), result) in keys.into_iter().zip(scrape::all(&scrapes)) {
            match result {
                Ok(counter) => self.subject(kind, name).usage.requests = Some(counter.value),
                Err(error) => tracing::debug!(%name, %error, "could not read the request counter"),
            }
        }
    }
}

/// Parses a setting of the form `METRIC@:PORT/PATH` into the scrape that fetches a workload's request counter.
fn request_counter(setting: &str, pid: u32) -> Option<Scrape> {
    let (selector, endpoint) = setting.rsplit_once('@')?;
    Some(Scrape {
        pid,
        instance: String::new(),
        selector: selector.parse().ok()?,
        endpoint: endpoint.parse().ok()?,
    })
}
