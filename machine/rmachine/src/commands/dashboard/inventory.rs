//! Keeps the dashboard's topology in sync with the machine store while other commands change the store.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use dashboard::{Cluster, Endpoint, Topology};
use kv_client::{Client, Config, Tls};
use machine_cluster::{cluster, kv};
use machine_control::context::Context;
use machine_control::engine;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_core::files;
use machine_core::ports::{ENGINE_PORT, FLEET_PORT, KV_PORT};
use machine_types::MachineName;
use tokio::runtime::Handle;
use tokio::sync::watch;

use super::probe;

const INTERVAL: Duration = Duration::from_millis(200);

/// When a machine's record and client certificate were written.
type Modified = [Option<SystemTime>; 2];

pub(super) struct Inventory<'a> {
    context: &'a Context,
    /// The value of `--cluster`.
    only: Option<MachineName>,
    runtime: Handle,
    shown_cluster: Option<MachineName>,
    entries: BTreeMap<MachineName, Entry>,
}

struct Entry {
    modified: Modified,
    id: String,
    machine: Arc<dashboard::Machine>,
    kv: Option<String>,
    fleet: Option<String>,
}

impl<'a> Inventory<'a> {
    pub(super) fn new(context: &'a Context, only: Option<MachineName>, runtime: Handle) -> Self {
        Self { context, only, runtime, shown_cluster: None, entries: BTreeMap::new() }
    }

    /// Publishes changes of the topology until the dashboard has ended. Failures are shown on the page.
    pub(super) fn follow(&mut self, topology: &watch::Sender<Topology>) {
        let mut failed = false;
        while !topology.is_closed() {
            std::thread::sleep(if failed { INTERVAL * 10 } else { INTERVAL });
            if failed || self.has_changed() {
                let result = self.read();
                failed = result.is_err();
                topology.send_modify(|topology| match result {
                    Ok(new) => *topology = new,
                    Err(failure) => topology.notice = failure.message,
                });
            }
        }
    }

    fn modified(&self, name: &MachineName) -> Modified {
        ["config.json", "cert.pem"]
            .map(|file| self.context.store.machine(name).join(file).metadata().ok()?.modified().ok())
    }

    fn has_changed(&self) -> bool {
        let names = self.context.store.names().unwrap_or_default();
        let differs = |name| self.entries.get(name).is_none_or(|entry| entry.modified != self.modified(name));
        names.len() != self.entries.len() || names.iter().any(differs)
    }

    pub(super) fn read(&mut self) -> Result<Topology, Failure> {
        let clusters = match &self.only {
            Some(name) => vec![cluster::load(self.context, name)?],
            None => cluster::all(self.context)?,
        };
        let shown = if clusters.len() == 1 { clusters.first() } else { None };
        self.refresh_entries(shown.map(|it| it.name.clone()))?;
        let entries = self.entries.values().filter(|entry| self.only.is_none() || entry.machine.is_member);
        let machines = entries.map(|entry| (entry.id.clone(), Arc::clone(&entry.machine))).collect();
        let notice = (clusters.len() > 1).then(|| {
            let names: Vec<_> = clusters.iter().map(|it| it.name.as_str()).collect();
            format!(
                "For units and the store, name one of {} with `rmachine dashboard --cluster NAME`.",
                names.join(", ")
            )
        });
        let cluster = shown.map(|it| self.connect(it)).transpose()?.flatten();
        Ok(Topology { machines, cluster, notice: notice.unwrap_or_default() })
    }

    fn refresh_entries(&mut self, shown_cluster: Option<MachineName>) -> Result<(), Failure> {
        let mut old = std::mem::take(&mut self.entries);
        if self.shown_cluster != shown_cluster {
            self.shown_cluster = shown_cluster;
            old.clear();
        }
        for name in self.context.store.names()? {
            let unchanged = old.remove(&name).filter(|entry| entry.modified == self.modified(&name));
            let entry = unchanged.unwrap_or_else(|| self.entry(&name));
            self.entries.insert(name, entry);
        }
        Ok(())
    }

    /// Builds a machine's entry. A machine that cannot be loaded is listed too, and its probe reports the reason.
    fn entry(&self, name: &MachineName) -> Entry {
        let modified = self.modified(name);
        let loaded = Machine::load(self.context, name).ok();
        let loaded = loaded.as_ref();
        let member = loaded.filter(|it| {
            self.shown_cluster.is_some() && it.record.host_options.cluster == self.shown_cluster
        });
        let machine = dashboard::Machine {
            name: name.to_string(),
            driver: loaded.map_or("unknown", |it| &it.record.driver_name).to_owned(),
            is_member: member.is_some(),
            engine: loaded.and_then(engine_endpoint),
            console: loaded
                .filter(|it| it.kind.hypervisor().is_some())
                .map(|it| it.place.dir.join(files::SERIAL)),
            probe: Some(probe::of(self.context.store.clone(), name.clone(), member.is_some())),
        };
        Entry {
            modified,
            id: member.map_or_else(|| name.to_string(), |it| it.record.id.simple().to_string()),
            machine: Arc::new(machine),
            kv: member.and_then(|it| cluster::endpoint(it, KV_PORT)),
            fleet: member.and_then(|it| cluster::endpoint(it, FLEET_PORT)),
        }
    }

    /// Connects to a cluster. Returns `None` while no manager has an address.
    fn connect(&self, record: &machine_core::cluster::Cluster) -> Result<Option<Arc<Cluster>>, Failure> {
        let managers =
            self.entries.iter().filter(|(name, _)| record.members.get(*name).is_none_or(|it| !it.worker));
        let config = Config::new(managers.clone().filter_map(|(_, entry)| entry.kv.clone()));
        if config.endpoints.is_empty() {
            return Ok(None);
        }
        let tls = kv::tls(&self.context.store.cluster(&record.name))?;
        let fleet = managers
            .filter_map(|(_, it)| Some(Endpoint::new(it.fleet.as_ref()?, Some(tls.clone()))))
            .collect();
        let _runtime = self.runtime.enter();
        let store = Client::new(config.with_tls(tls)).map_err(|error| {
            Failure::because(format!("cluster `{}` has an invalid address", record.name), &error)
        })?;
        Ok(Some(Arc::new(Cluster::new(record.name.as_str(), store, fleet))))
    }
}

fn engine_endpoint(machine: &Machine) -> Option<Endpoint> {
    let url: http::Uri = machine.driver.engine_url()?.parse().ok()?;
    let tls = Tls::from_rustls(Arc::new(engine::client_config(&machine.place.dir).ok()?));
    Some(Endpoint::new(&format!("{}:{}", url.host()?, url.port_u16().unwrap_or(ENGINE_PORT)), Some(tls)))
}
