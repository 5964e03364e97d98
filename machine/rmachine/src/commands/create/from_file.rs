//! Runs `create` for an entry of a cluster file. It adds the settings that no flag expresses, and the checks that run
//! before a plan's first step.

use std::collections::BTreeMap;
use std::ffi::OsString;

use apply_core::Role;
use apply_core::file::{File, Group};
use hostos_api::Arch;
use hostos_api::manifest::Flavor;
use machine_cluster::applied::DIGESTS_FILE;
use machine_cluster::routing::Network;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::{drivers, machine};
use machine_driver::{DriverKind, Scope};
use machine_store::Image;
use machine_types::MachineName;
use uuid::Uuid;

use super::workstation::ThisWorkstation;
use super::{Create, kubernetes, prepare};
use crate::image;

#[derive(Debug, Default)]
pub(crate) struct FromFile {
    /// All machine names of the entry, including machines that already exist.
    group: Vec<String>,
    release: Option<String>,
    /// Whether a later step installs Kubernetes.
    has_kubernetes: bool,
    /// The content of each machine's [`DIGESTS_FILE`].
    pub(crate) options: BTreeMap<MachineName, String>,
}

impl FromFile {
    /// Saves a machine's option digests, unless they were saved before. A resumed create therefore keeps the digests of
    /// the options with which it began.
    pub(super) fn save_options(&self, machine: &machine::Machine) -> Result<(), Failure> {
        let path = machine.place.dir.join(DIGESTS_FILE);
        if let Some(text) = self.options.get(&machine.record.name)
            && !path.exists()
        {
            machine_store::write_atomic(&path, text.as_bytes(), 0o600)?;
        }
        Ok(())
    }
}

impl Create {
    /// Returns the command that creates these machines of an entry.
    pub(crate) fn of_group(file: &File, group: &Group, names: &[MachineName]) -> Result<Self, Failure> {
        let mut words = vec![format!("--cluster={}", file.name)];
        words.extend(group.settings.iter().flat_map(|setting| setting.words()));
        if gets_our_image_by_default(drivers::find(&group.driver)?) && group.setting("hostos").is_none() {
            words.push("--hostos".into());
        }
        if group.role == Role::Worker {
            words.push("--managers=0".into());
        }
        let words: Vec<OsString> = words.into_iter().map(OsString::from).collect();
        let mut create = Self::from_words(&group.driver, names[0].as_str(), &words)?;
        create.names = names.iter().map(ToString::to_string).collect();
        create.from_file = FromFile {
            group: group.names.iter().map(ToString::to_string).collect(),
            release: group.release.as_ref().map(|(release, _)| release.clone()),
            has_kubernetes: file.kubernetes.is_some(),
            options: BTreeMap::new(),
        };
        Ok(create)
    }

    /// Returns whether the command may erase a server that it has not created.
    pub(crate) fn may_erase_server(&self, kind: &dyn DriverKind) -> bool {
        let is_external = drivers::BUILT_IN.iter().all(|kind| kind.info().name != self.driver);
        self.hostos && (is_external || kind.info().scope == Scope::Daemons)
    }

    /// Permits erasing servers, as `--yes` does, if `is_permitted` is set.
    pub(crate) fn erasing(mut self, is_permitted: bool) -> Self {
        self.yes = is_permitted;
        self
    }

    /// Returns the machine names in the cluster file's entry, or else those on the command line. If a flag has one
    /// value for each machine, its values are matched with these names in order.
    pub(super) fn group(&self) -> &[String] {
        if self.from_file.group.is_empty() { &self.names } else { &self.from_file.group }
    }

    pub(super) fn adds_kubernetes(&self) -> bool {
        self.kubernetes || self.from_file.has_kubernetes
    }

    /// Returns the image that a flag has `requested`, or else the image of the file's release, or else the default
    /// image.
    pub(super) fn image(
        &self,
        context: &Context,
        requested: Option<&str>,
        flavor: Flavor,
        arch: Option<Arch>,
    ) -> Result<Image, Failure> {
        if requested.is_some() {
            return image::choose(context, requested, arch);
        }
        image::of_release(context, self.from_file.release.as_deref().unwrap_or(image::CURRENT), flavor, arch)
    }
}

/// Returns whether a cluster file implies `--hostos` for this driver, which it does for drivers that create servers at
/// a provider.
pub(crate) fn gets_our_image_by_default(kind: &dyn DriverKind) -> bool {
    kind.info().scope == Scope::Machine && kind.hypervisor().is_none() && kind.bare_metal().is_none()
}

/// Runs the driver's checks for a new machine, and returns the network on which it will meet its cluster.
pub(crate) fn check(context: &Context, args: &Create, name: &MachineName) -> Result<Network, Failure> {
    let kind = drivers::find(&args.driver)?;
    if kind.bare_metal().is_some() {
        // Only configure a bare-metal driver, because its other checks would wait for the computer.
        let place = machine::directory(&context.store, name, Uuid::new_v4());
        kind.configure(&prepare::request(&ThisWorkstation { context, args }, kind, &place)?)?;
        return Ok(Network::Routed);
    }
    let prepared = [prepare::prepare_from(context, kind, args, name, None)?];
    kubernetes::check(context, args, None, &prepared)?;
    Ok(Network::of_machine(&prepared[0].machine))
}
