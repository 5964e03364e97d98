//! What only administrators may read about a machine: the options with which it was created, and what it reports of
//! itself. The list of machines cannot hold these, because workers read that list, and options may contain passwords.

use std::collections::BTreeMap;
use std::path::Path;

use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::ignition::EXTRA;
use machine_control::joined::{Membership, provider};
use machine_control::machine::Machine;
use machine_store::cards::{self, REPORT};
use machine_store::write_atomic;
use machine_types::{EngineOptions, MachineName};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use swarm_node::cluster::Cluster;
use swarm_node::report::MachineReport;
use swarm_node::restore::keys::MACHINE_OPTIONS;
use uuid::Uuid;

use super::changes::{Change, Changes};
use super::list::List;
use super::records::try_lock;
use crate::applied::DIGESTS_FILE;
use crate::connection::Connection;

/// The files of a machine's directory that belong to its options.
const FILES: [&str; 2] = [EXTRA, DIGESTS_FILE];
/// The size above which a machine's options are not stored, because the store limits the size of a request.
const LARGEST_OPTIONS: usize = 1 << 20;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Options {
    /// The driver's data, unless the list has it; see [`provider::private_data`].
    driver: Option<Value>,
    engine: EngineOptions,
    files: BTreeMap<String, String>,
}

/// The details of all machines.
pub(super) struct Details {
    options: BTreeMap<Uuid, Options>,
    /// The reports, by the id in each machine's certificate.
    reports: BTreeMap<String, MachineReport>,
}

impl Details {
    pub(super) fn read(store: &Connection) -> Result<Self, Failure> {
        let stored = store.call(async |client| client.get_prefix(MACHINE_OPTIONS).await)?;
        let parse = |pair: &kv_client::KeyValue| {
            let id = Uuid::try_parse_ascii(&pair.key[MACHINE_OPTIONS.len()..]).ok()?;
            Some((id, serde_json::from_slice(&pair.value).ok()?))
        };
        let reports = store.call(async |client| Cluster(client.clone()).machine_reports().await)?;
        Ok(Self { options: stored.kvs.iter().filter_map(parse).collect(), reports })
    }

    /// Stores the options that a command has changed, and those of this workstation's machines that the store lacks.
    /// Deletes the options of the machines that are removed.
    pub(super) fn publish(
        &mut self,
        store: &Connection,
        list: &List,
        machines: &[Machine],
        changes: &Changes,
    ) -> Result<(), Failure> {
        for machine in machines.iter().filter(|it| list.machines.contains_key(&it.record.id)) {
            let id = machine.record.id;
            let engine = machine.record.host_options.engine_options.clone();
            let options = match self.options.get(&id) {
                Some(Options { driver, files, .. }) if changes.contains(&(id, Change::Options)) => {
                    Options { driver: driver.clone(), engine, files: files.clone() }
                }
                None if !machine.driver.has_own_engine() => Options {
                    driver: provider::private_data(machine),
                    engine,
                    files: files(&machine.place.dir),
                },
                _ => continue,
            };
            let text = json!(options).to_string();
            if text.len() <= LARGEST_OPTIONS {
                store.call(async |client| client.put(format!("{MACHINE_OPTIONS}{id}"), text).await)?;
                self.options.insert(id, options);
            }
        }
        for (id, _) in changes.iter().filter(|(_, change)| *change == Change::Removal) {
            store.call(async |client| client.delete(format!("{MACHINE_OPTIONS}{id}")).await)?;
        }
        Ok(())
    }

    /// Copies a machine's details to its directory and its record. `id` is the id in its certificate.
    pub(super) fn follow(&self, context: &Context, name: &MachineName, id: &str) -> Result<(), Failure> {
        // A record that is missing or damaged is reported by `status`.
        let Ok(before) = context.store.load(name) else { return Ok(()) };
        let directory = context.store.machine(name);
        let options = self.options.get(&before.id);
        let installed = || {
            let cards = cards::recorded(options?.driver.as_ref()?);
            (!cards.is_empty()).then(|| json!({ "cards": cards }))
        };
        // A machine of release 0.5.0 reports no cards, so those from its installation stand in.
        let report = self.reports.get(id).filter(|it| !it.cards.is_empty()).map(|it| json!(it));
        if let Some(report) = report.or_else(installed) {
            write_if_changed(&directory.join(REPORT), &report.to_string())?;
        }
        let Some(options) = options else { return Ok(()) };
        let mut record = before.clone();
        record.host_options.engine_options.clone_from(&options.engine);
        let add_data = |member: &mut Membership| {
            member.driver_data = options.driver.clone().or_else(|| member.origin.clone()?.server);
        };
        if Membership::update(&mut record, add_data) {
            for (file, text) in options.files.iter().filter(|(file, _)| FILES.contains(&file.as_str())) {
                write_if_changed(&directory.join(file), text)?;
            }
            if options.files.contains_key(EXTRA) {
                record.host_options.ignition = context.relative(&directory.join(EXTRA));
            }
        }
        if record != before
            && let Some(_lock) = try_lock(context, name)?
            && context.store.load(name)? == before
        {
            context.store.save(&record)?;
        }
        Ok(())
    }
}

fn files(directory: &Path) -> BTreeMap<String, String> {
    let read = |name: &str| Some((name.to_owned(), std::fs::read_to_string(directory.join(name)).ok()?));
    FILES.into_iter().filter_map(read).collect()
}

fn write_if_changed(path: &Path, text: &str) -> Result<(), Failure> {
    if std::fs::read(path).is_ok_and(|found| found == text.as_bytes()) {
        return Ok(());
    }
    Ok(write_atomic(path, text.as_bytes(), 0o600)?)
}
