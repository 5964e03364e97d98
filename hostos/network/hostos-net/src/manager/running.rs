//! The tasks of the links, which follow a configuration when it changes. A link whose part of it is the same is left
//! alone.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinSet};
use tracing::info;

use super::learned::Learned;
use super::{LinkEvent, NetworkPaths, link, stack};
use crate::configuration::Configuration;
use crate::devices::Device;
use crate::file::NetworkFile;
use crate::links::{Link, Links, NetworkError};

/// What becomes of one link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Plan {
    pub(super) link: Link,
    pub(super) file: NetworkFile,
    pub(super) without_carrier: bool,
    /// The bond or bridge that it is a port of.
    pub(super) controller: Option<u32>,
    /// A boot does not wait for it, and its address is not the machine's.
    pub(super) is_auxiliary: bool,
}

#[derive(Debug)]
pub(super) struct Running {
    learned: Arc<Learned>,
    paths: NetworkPaths,
    sender: mpsc::Sender<LinkEvent>,
    configuration: Configuration,
    /// By the index of the link.
    plans: BTreeMap<u32, (Plan, AbortHandle)>,
    tasks: JoinSet<()>,
}

impl Running {
    pub(super) fn new(learned: Arc<Learned>, paths: NetworkPaths, sender: mpsc::Sender<LinkEvent>) -> Self {
        let configuration = Configuration::default();
        Self { learned, paths, sender, configuration, plans: BTreeMap::new(), tasks: JoinSet::new() }
    }

    /// Puts a configuration in force, and sets the links named in `again` up even if nothing has changed for them.
    /// Returns the plans of all links that are ours, and warnings.
    pub(super) async fn apply(
        &mut self,
        configuration: &Configuration,
        again: &[&str],
    ) -> Result<(Vec<Plan>, Vec<String>), NetworkError> {
        let (links, mut warnings) = (Links::connect()?, BTreeSet::new());
        let devices = stack::build(&links, configuration, &self.configuration, &mut warnings).await?;
        self.configuration = configuration.clone();
        warnings.extend(configuration.unused(&devices));
        if let Some(loopback) = devices.iter().find(|device| device.link.name == "lo") {
            links.set_up(&loopback.link).await?;
        }
        let plans: Vec<Plan> =
            devices.iter().filter_map(|device| plan(configuration, &devices, device)).collect();
        let mut forced = Vec::new();
        for name in again.iter().copied() {
            let is_named =
                |it: &&Device| it.link.name == name || it.alternative_names.iter().any(|it| it == name);
            match devices.iter().find(is_named) {
                Some(device) => forced.push(device.link.index),
                None => drop(warnings.insert(format!("there is no link {name}"))),
            }
        }
        for (index, (old, task)) in std::mem::take(&mut self.plans) {
            if plans.contains(&old) && !forced.contains(&index) {
                self.plans.insert(index, (old, task));
                continue;
            }
            task.abort();
            self.learned.forget(&old.link.name);
            link::withdraw(&links, &old, plans.iter().find(|new| new.link.index == index)).await;
        }
        while self.tasks.try_join_next().is_some() {}
        for plan in plans.iter().filter(|plan| !plan.file.unmanaged) {
            self.plans.entry(plan.link.index).or_insert_with(|| {
                info!(link = plan.link.name, file = plan.file.name, "link is configured");
                let run =
                    link::run(plan.clone(), self.learned.clone(), self.paths.clone(), self.sender.clone());
                (plan.clone(), self.tasks.spawn(run))
            });
        }
        Ok((plans, warnings.into_iter().collect()))
    }
}

/// Nothing if the link is none of ours.
fn plan(configuration: &Configuration, devices: &[Device], device: &Device) -> Option<Plan> {
    let has_address = |file: &NetworkFile| file.dhcp4 || !file.addresses.is_empty();
    let (mut file, stacking) = match configuration.declared(device) {
        Some(declared) => declared.clone(),
        None if device.link.physical => (NetworkFile::automatic(), Default::default()),
        None => return None,
    };
    let is_port = stacking.controller.is_some();
    if is_port {
        (file.link_local, file.accept_ra) = (false, Some(false));
    }
    let parent = devices.iter().find(|it| device.kind == "vlan" && Some(it.link.index) == device.parent);
    let parent = parent.and_then(|parent| configuration.declared(parent));
    let is_auxiliary = is_port
        || device.kind == "dummy"
        || !stacking.vlans.is_empty() && !has_address(&file)
        || parent.is_some_and(|(parent, _)| parent.required && has_address(parent));
    // Plans are compared, so they hold nothing that changes by itself.
    let is_fixed = is_port || file.mac.is_some();
    let mac = if is_fixed { Vec::new() } else { device.link.mac.clone() };
    let link = Link { carrier: false, mac, ..device.link.clone() };
    Some(Plan {
        link,
        file,
        without_carrier: stacking.without_carrier,
        controller: device.controller,
        is_auxiliary,
    })
}
