//! Settings of this workstation that local machines receive at every start: its proxy, its CAs, its registry
//! certificates and its time zone. Remote machines never get them.
//!
//! A setting that cannot be passed on is a warning; it never keeps a machine from starting.

mod certificates;
mod names;
pub mod network;
mod proxy;
mod zone;

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use clap::ValueEnum;
use hostos_api::workstation::Settings;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_core::driver::{Event, Observer};
use machine_core::files;
pub use proxy::without_password;

use crate::ports;

/// The marker file, in a machine's directory, that keeps the machine from getting the proxy and the certificates.
const OPT_OUT: &str = "no-workstation-settings";

/// A function that reads an environment variable. An empty variable counts as unset.
type Variables<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The value of `--workstation-settings`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
#[non_exhaustive]
pub enum Sharing {
    On,
    Off,
}

impl Sharing {
    /// Returns whether the machine in this directory gets the workstation's proxy and certificates.
    pub fn of(dir: &Path) -> Self {
        if dir.join(OPT_OUT).exists() { Self::Off } else { Self::On }
    }

    /// Fails if the settings are requested for a machine that is not local.
    pub fn check(self, kind: &dyn machine_driver::DriverKind) -> Result<(), Failure> {
        if self == Self::Off || kind.hypervisor().is_some() {
            return Ok(());
        }
        Err(Failure::new("only machines that run on this workstation can use its settings")
            .hint("give the engine a proxy with `--engine-env HTTPS_PROXY=URL`"))
    }

    /// Records whether the machine in this directory gets the workstation's proxy and certificates.
    pub fn save(self, dir: &Path) -> Result<(), Failure> {
        let path = dir.join(OPT_OUT);
        match (Self::of(dir), self) {
            (Self::On, Self::Off) => Ok(machine_store::write_atomic(&path, b"", 0o600)?),
            (Self::Off, Self::On) => std::fs::remove_file(&path)
                .map_err(|error| Failure::because(format!("could not remove {}", path.display()), &error)),
            _ => Ok(()),
        }
    }
}

/// Writes the settings that a local machine reads at its next boot. Traffic to `cluster_network` bypasses the proxy.
pub fn refresh(
    machine: &Machine,
    cluster_network: Option<Ipv4Addr>,
    observer: &dyn Observer,
) -> Result<(), Failure> {
    if machine.kind.hypervisor().is_none() {
        return Ok(());
    }
    let mut warnings = Vec::new();
    let settings = collect(machine, cluster_network, &mut warnings);
    let zone = zone::name(Path::new("/"));
    if zone.is_none() {
        warnings.push(format!(
            "/etc/localtime is a copy of an unknown time zone, so the machine keeps its own; to set it, run \
             `rmachine ssh {} sudo timedatectl set-timezone ZONE`",
            machine.record.name
        ));
    }
    for warning in warnings {
        observer.notice(Event::Warning(warning));
    }
    let mut message = serde_json::to_value(&settings).expect("settings are plain JSON");
    message["time-zone"] = zone.into();
    let message = message.to_string().into_bytes();
    Ok(machine_store::write_unsynced(&machine.place.dir.join(files::WORKSTATION), &message, 0o600)?)
}

fn collect(machine: &Machine, cluster_network: Option<Ipv4Addr>, warnings: &mut Vec<String>) -> Settings {
    let mut settings = Settings::default();
    settings.names = names::collect(&machine.record.name.host_name(), warnings);
    settings.network = network::collect();
    settings.ssh_agent = ports::agent::renew(&machine.place.dir);
    if Sharing::of(&machine.place.dir) == Sharing::On {
        let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.trim().is_empty());
        settings.proxy = proxy::read(&variable, &neighbours(machine, cluster_network), warnings);
        settings.ca_certificates = certificates::authorities(Path::new("/"), &variable, warnings);
        let home = || Some(Path::new(&variable("HOME")?).join(".docker"));
        if let Some(config) = variable("DOCKER_CONFIG").map(PathBuf::from).or_else(home) {
            settings.registry_certificates = certificates::of_registries(&config.join("certs.d"), warnings);
        }
    }
    settings
}

/// Returns the machine's own name, and the network of its cluster.
fn neighbours(machine: &Machine, cluster_network: Option<Ipv4Addr>) -> Vec<String> {
    let mut all = vec![machine.record.name.host_name()];
    if let Some(network) = cluster_network {
        all.push(format!("{network}/24"));
    }
    all
}
