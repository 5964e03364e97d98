//! Manages one task per link. Tasks start and stop as the configuration changes and as network cards are added or
//! removed. A link whose configuration has not changed is left alone.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tokio::task::{AbortHandle, JoinSet};
use tracing::{info, warn};

use super::learned::{Facts, Source};
use super::link::{self, Shared};
use super::{setup, stack};
use crate::configuration::Configuration;
use crate::devices::Device;
use crate::events::{Event, Events};
use crate::file::NetworkFile;
use crate::links::{Link, Links, NetworkError};

/// The desired configuration of one link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Plan {
    pub(super) link: Link,
    pub(super) file: NetworkFile,
    pub(super) without_carrier: bool,
    /// The DHCP client identifier that is sent instead of the hardware address.
    pub(super) client_id: Option<Vec<u8>>,
    /// The index of the bond or bridge that the link is a port of.
    pub(super) controller: Option<u32>,
    /// Whether the link is auxiliary: the boot does not wait for it, and its address is not the machine's.
    pub(super) is_auxiliary: bool,
}

impl Plan {
    /// Returns the metric for routes that do not specify one.
    pub(super) fn metric(&self) -> u32 {
        100 + self.link.index
    }
}

#[derive(Debug)]
pub(super) struct Running {
    shared: Shared,
    events: Arc<Events>,
    /// The links that have already been classified as managed or unmanaged.
    known: BTreeSet<u32>,
    configuration: Configuration,
    /// The plan and the task of each link, by index.
    plans: BTreeMap<u32, (Plan, AbortHandle)>,
    tasks: JoinSet<()>,
}

impl Running {
    /// Creates an empty set of tasks. `events` reports changes of the physical links.
    pub(super) fn new(shared: Shared, events: Arc<Events>) -> Self {
        let configuration = Configuration::default();
        Self {
            shared,
            events,
            known: BTreeSet::new(),
            configuration,
            plans: BTreeMap::new(),
            tasks: JoinSet::new(),
        }
    }

    /// Applies a configuration. The links named in `again` are set up even if their configuration has not changed.
    /// Returns the plans of all managed links, and warnings.
    pub(super) async fn apply(
        &mut self,
        configuration: &Configuration,
        again: &[&str],
    ) -> Result<(Vec<Plan>, Vec<String>), NetworkError> {
        let links = Links::connect()?;
        let mut warnings = BTreeSet::new();
        if configuration.full_names() != self.configuration.full_names() {
            self.events.set_names(&configuration.full_names()).map_err(NetworkError::Netlink)?;
        }
        let facts = Facts {
            dns: configuration.dns.clone(),
            hostname: configuration.hostname.clone(),
            ..Facts::default()
        };
        if facts != Facts::default() {
            self.shared.learned.note(Source::CommandLine, "", facts);
        }
        let devices =
            stack::build(&links, configuration, &self.configuration, &|_| true, &mut warnings).await?;
        self.configuration = configuration.clone();
        self.known = devices.iter().map(|device| device.link.index).collect();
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
            self.shared.learned.forget(&old.link.name);
            setup::withdraw(&links, &old, plans.iter().find(|new| new.link.index == index)).await;
        }
        self.start(&plans);
        Ok((plans, warnings.into_iter().collect()))
    }

    /// Handles the addition or removal of a network card. Other changes are handled by the link's own task.
    pub(super) async fn notice(&mut self, event: Event) -> Result<(), NetworkError> {
        match event {
            Event::Link { index, .. } if self.known.contains(&index) => {}
            Event::Link { .. } | Event::Lost => self.adopt().await?,
            Event::Removed { index } => self.remove(index),
            Event::Address => {}
        }
        Ok(())
    }

    /// Configures the links that are new, and leaves the others as they are.
    async fn adopt(&mut self) -> Result<(), NetworkError> {
        let configuration = &self.configuration;
        let mut warnings = BTreeSet::new();
        let names = configuration.full_names();
        let is_expected =
            |device: &Device| device.kind.is_empty() || names.contains(&device.link.name.as_str());
        let is_new = |device: &Device| is_expected(device) && !self.known.contains(&device.link.index);
        let devices =
            stack::build(&Links::connect()?, configuration, configuration, &is_new, &mut warnings).await?;
        for warning in warnings {
            warn!(warning, "link not set up");
        }
        let expected = devices.iter().filter(|device| is_expected(device));
        let plans: Vec<Plan> = expected.clone().filter_map(|it| plan(configuration, &devices, it)).collect();
        self.known.extend(expected.map(|device| device.link.index));
        let present: BTreeSet<u32> = devices.iter().map(|device| device.link.index).collect();
        for index in &self.known - &present {
            self.remove(index);
        }
        self.start(&plans);
        Ok(())
    }

    /// Starts the tasks that do not exist yet.
    fn start(&mut self, plans: &[Plan]) {
        while self.tasks.try_join_next().is_some() {}
        for plan in plans.iter().filter(|plan| !plan.file.unmanaged) {
            self.plans.entry(plan.link.index).or_insert_with(|| {
                info!(link = plan.link.name, file = plan.file.name, "link is configured");
                (plan.clone(), self.tasks.spawn(link::run(plan.clone(), self.shared.clone())))
            });
        }
    }

    fn remove(&mut self, index: u32) {
        self.known.remove(&index);
        if let Some((plan, task)) = self.plans.remove(&index) {
            info!(link = plan.link.name, "link is gone");
            task.abort();
            self.shared.learned.forget(&plan.link.name);
        }
    }
}

/// Returns the plan for a link, or `None` if we do not manage it.
fn plan(configuration: &Configuration, devices: &[Device], device: &Device) -> Option<Plan> {
    let has_address = |file: &NetworkFile| file.dhcp4 || !file.addresses.is_empty();
    let (mut file, stacking) = match configuration.declared(device) {
        Some(declared) => declared.clone(),
        None if device.link.physical => (NetworkFile::automatic(), Default::default()),
        None => return None,
    };
    let is_port = stacking.controller.is_some();
    if is_port {
        file.link_local = false;
        file.accept_ra = Some(false);
    }
    let parent = devices.iter().find(|it| device.kind == "vlan" && Some(it.link.index) == device.parent);
    let parent = parent.and_then(|parent| configuration.declared(parent));
    let is_auxiliary = is_port
        || device.kind == "dummy"
        || !stacking.vlans.is_empty() && !has_address(&file)
        || parent.is_some_and(|(parent, _)| parent.required && has_address(parent));
    // Plans are compared for changes, so leave out the carrier and the MAC address, which can change by themselves.
    let link = Link { carrier: false, mac: Vec::new(), ..device.link.clone() };
    Some(Plan {
        link,
        file,
        without_carrier: stacking.without_carrier,
        client_id: stacking.client_id.bytes(),
        controller: device.controller,
        is_auxiliary,
    })
}
