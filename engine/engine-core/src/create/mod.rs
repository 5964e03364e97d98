//! Turns a create request into a container record. The request is parsed, adapted to its API version, validated,
//! completed with defaults, and then planned.

mod parse;
mod versions;
mod warnings;

use std::collections::BTreeMap;

use engine_api::container::NetworkingConfig;
use engine_api::host_config::HostConfig;
use engine_api::network::EndpointSettings;
use engine_options::Config;
use engine_types::{Error, Result, RunConfig};

use crate::mounts::{self, Planned};
use crate::record::{Mounted, Record};
use crate::system::System;
use crate::timestamp::Nanos;
use crate::{caps, checks, names, settings};

pub use versions::adapt_to_version;
pub(crate) use warnings::NO_BLKIO_WEIGHT;

/// A client's request to create a container.
#[derive(Debug, Default)]
pub struct CreateRequest {
    pub name: String,
    pub config: RunConfig,
    pub host: HostConfig,
    pub networking: NetworkingConfig,
    /// Whether mounts below a read-only mount stay writable, as before API 1.44.
    pub flat_readonly: bool,
}

/// The values that the engine has chosen or looked up for a create request.
#[derive(Debug, Default)]
pub struct Assigned {
    pub id: String,
    pub name: String,
    pub image_id: String,
    pub now: Nanos,
    /// The networks to join, as returned by [`CreateRequest::networks`].
    pub networks: BTreeMap<String, EndpointSettings>,
    /// The mounts of `--volumes-from`.
    pub inherited: Vec<Mounted>,
}

/// The plan for a new container, from which the engine creates the container on disk.
#[derive(Debug)]
pub struct Plan {
    /// The container's record. It has no mounts yet, because the engine must first create their volumes.
    pub record: Record,
    pub mounts: Vec<Planned>,
    pub warnings: Vec<String>,
}

impl CreateRequest {
    /// Runs the checks that do not depend on the image, so that a client does not pull an image for a request that
    /// would fail anyway.
    pub fn check(&self, system: &dyn System) -> Result<()> {
        settings::check_host(&self.host, system).map_err(Error::bad)?;
        checks::check(&self.config, &self.host).map_err(Error::bad)
    }

    /// Fills in the settings of the image and the defaults of the engine.
    pub fn complete(&mut self, image: &RunConfig, engine: &Config, system: &dyn System) -> Result<()> {
        let CreateRequest { config, host, .. } = self;
        settings::merge_image(config, image);
        checks::check_config(config)?;
        if config.working_dir.split('/').any(|part| part == "..") {
            // Resolve `..` lexically, because the directories that the path passes through may not exist.
            config.working_dir = mounts::clean(&config.working_dir);
        }
        config.volumes = config.volumes.take().filter(|volumes| !volumes.is_empty());
        caps::check(host)?;
        settings::fill_host(host, engine, system.is_cgroup2());
        config.network_disabled |= lacks_bridge(host, engine);
        Ok(())
    }

    /// Returns the networks that the container joins when it starts, keyed by name. `name_of` maps a network ID to its
    /// name.
    pub fn networks(&self, name_of: impl Fn(&str) -> String) -> Result<BTreeMap<String, EndpointSettings>> {
        if self.host.network_of().is_some() || self.config.network_disabled {
            return Ok(BTreeMap::new());
        }
        let main = name_of(self.host.network());
        let mut requested = self.networking.endpoints_config.clone();
        if let Some(own) = requested.remove("default") {
            requested.entry("bridge".into()).or_insert(own);
        }
        if requested.is_empty() {
            requested.insert(main.clone(), EndpointSettings::default());
        }
        let mut networks: BTreeMap<_, _> =
            requested.into_iter().map(|(name, own)| (name_of(&name), own)).collect();
        if matches!(main.as_str(), "host" | "none") && networks.keys().any(|name| *name != main) {
            return Err(Error::bad(
                "conflicting options: cannot attach both user-defined and non-user-defined network-modes",
            ));
        }
        if let Some(own) = networks.get_mut(&main).filter(|own| own.mac_address.is_empty()) {
            own.mac_address.clone_from(&self.config.mac_address);
        }
        Ok(networks)
    }

    /// Builds the container's record from a completed request.
    pub fn plan(self, assigned: Assigned, engine: &Config, system: &dyn System) -> Result<Plan> {
        let CreateRequest { mut config, mut host, flat_readonly, .. } = self;
        let Assigned { id, name, image_id, now, networks, inherited } = assigned;
        if config.hostname.is_empty() && host.network_of().is_none() {
            config.hostname =
                if host.network() == "host" { system.hostname() } else { names::short(&id).to_owned() };
        }
        let warnings = warnings::discard_unsupported(&mut host, system);
        let declared = config.volumes.iter().flat_map(BTreeMap::keys);
        let mut mounts = mounts::plan(&host, declared, inherited, system).map_err(Error::bad)?;
        mounts::watch_root(&mut mounts, &host, &engine.data_root).map_err(Error::bad)?;
        if flat_readonly {
            mounts.iter_mut().for_each(|planned| planned.mount.readonly_below = false);
        }
        check_driver(&host, &mounts)?;
        let mut command = config.entrypoint.iter().chain(&config.cmd).flatten().cloned();
        let path = command.next().unwrap_or_default();
        let args = command.collect();
        let record = Record {
            id,
            name,
            created: now,
            path,
            args,
            image_id,
            config,
            host,
            networks,
            ..Record::default()
        };
        Ok(Plan { record, mounts, warnings })
    }
}

/// Whether the container uses the default network although `--bridge none` has disabled it.
pub fn lacks_bridge(host: &HostConfig, engine: &Config) -> bool {
    engine.bridge.as_deref() == Some("none") && host.network() == "bridge"
}

/// Rejects an unknown `--volume-driver` if the container mounts a volume.
fn check_driver(host: &HostConfig, planned: &[Planned]) -> Result<()> {
    let driver = host.volume_driver.as_str();
    if matches!(driver, "" | "local") {
        return Ok(());
    }
    match planned.iter().find(|p| p.mount.is_volume()) {
        Some(planned) => Err(Error::missing(format!(
            "create {}: error looking up volume plugin {driver}: plugin \"{driver}\" not found",
            planned.mount.name
        ))),
        None => Ok(()),
    }
}
