//! Finds and applies the machine's config, on the first boot only.
//!
//! A state disk may move to another machine by a copy, an import or a rename. The machine then gets a second config
//! with only its new identity. That config is applied whenever it differs from the last identity applied.

use std::fs;
use std::io;
use std::path::Path;
use std::time::Duration;

use hostos_api::FW_CFG_IDENTITY;
use hostos_config::Diagnostic;
use hostos_metadata::{MetadataError, Platform, Service};
use hostos_provision::{ApplyError, Drive, Layers, LoadError, RESULT_FILE, Root, Source, SourceError};

use crate::{keep, own_disk};

/// How long to wait for a cloud's metadata service, which may come up after the machine.
const CLOUD_LIMIT: Duration = Duration::from_secs(60);

/// The network file from the cloud's metadata. Its name sorts last, so the config's file for the same link takes
/// precedence.
const CLOUD_NETWORK: &str = "/etc/systemd/network/zz-cloud.network";

/// The directory in which the kernel exposes QEMU's fw_cfg entries.
pub(crate) const FIRMWARE: &str = "/sys/firmware/qemu_fw_cfg/by_name";

/// The file with the last identity that was applied. It holds keys.
const TAKEN: &str = "/var/lib/hostos/identity.ign";

/// The reason why the config could not be applied.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConfigError {
    #[error(transparent)]
    Source(#[from] SourceError),
    #[error(transparent)]
    Cloud(#[from] MetadataError),
    #[error(transparent)]
    Load(#[from] LoadError),
    #[error("cannot read the config on the boot disk")]
    BootDisk(#[from] boot_disk::DiskError),
    #[error("cannot open the root")]
    Root(#[source] io::Error),
    #[error(transparent)]
    Apply(#[from] ApplyError),
    #[error("cannot remember the machine's new identity")]
    Remember(#[source] io::Error),
}

/// The outcome of looking for a config and applying it.
pub(crate) enum Outcome {
    /// The machine has no config.
    None,
    /// An earlier boot applied the config.
    Before,
    /// An earlier boot applied the config, and the machine now has a new identity.
    NewIdentity,
    /// This boot applied the config, with these warnings.
    Applied { source: String, warnings: Vec<Diagnostic> },
}

/// Finds the machine's config. In order of precedence, the sources are the config of a takeover from another Linux, the
/// config given to a reset, a config provided for this machine, and the config in the machine's disk image.
fn find_source(command_line: &str) -> Result<Option<Layers>, ConfigError> {
    if let Some(found) = crate::takeover::config(command_line)? {
        return Ok(Some(found.into()));
    }
    if let Some(found) = own_disk::reset_config()? {
        return Ok(Some(found.into()));
    }
    if let Some(found) = Layers::passed_in(command_line)? {
        return Ok(Some(found));
    }
    let Some(drive) = find_drive(command_line)? else { return Ok(own_disk::config()?.map(Layers::from)) };
    let own = if drive.has_whole_config() { None } else { own_disk::config()? };
    Ok(drive.with(own)?)
}

/// Finds a config drive. An unreadable drive fails the boot only if no other source can have a config.
fn find_drive(command_line: &str) -> Result<Option<Drive>, ConfigError> {
    Drive::find().or_else(|error| {
        if own_disk::config()?.is_none() && Platform::of_machine(command_line, Path::new("/sys")).is_none() {
            return Err(error.into());
        }
        let reason = error_causes::with_causes(&error);
        hostos_stage1::console::say(&format!("rmachine: warning: the config drive is skipped: {reason}"));
        Ok(None)
    })
}

/// Returns the units that apply a cloud's metadata, if the machine runs in a cloud.
pub(crate) fn metadata_units() -> &'static [&'static str] {
    if crate::takeover::ignores_provider(&crate::system::COMMAND_LINE) {
        return &[];
    }
    let command_line = std::fs::read_to_string("/proc/cmdline").unwrap_or_default();
    match Platform::of_machine(&command_line, Path::new("/sys")) {
        Some(_) => &["coreos-metadata-hostname.service", "coreos-metadata-sshkeys@core.service"],
        None => &[],
    }
}

/// Fetches the cloud's user data, if the machine runs in a cloud.
fn from_cloud(command_line: &str) -> Result<Option<Source>, MetadataError> {
    let Some(platform) = Platform::of_machine(command_line, Path::new("/sys")) else {
        return Ok(None);
    };
    let service = Service::new(platform, CLOUD_LIMIT);
    let data = service.user_data()?;
    if let Err(error) = store_cloud_network(&service) {
        tracing::warn!(%error, "only DHCP configures the network");
    }
    Ok(data.map(|bytes| Source { bytes, name: format!("user data of {}", platform.name()) }))
}

fn store_cloud_network(service: &Service) -> io::Result<()> {
    if let Some(text) = service.network_data().map_err(io::Error::other)? {
        let source = Source { bytes: text.into(), name: "network_data.json".into() };
        let layers = Layers::of_network_data(source).map_err(io::Error::other)?;
        return layers.prepare_network(&Root::open("/")?).map_err(io::Error::other);
    }
    let file = service.network_file().map_err(io::Error::other)?;
    file.map_or(Ok(()), |text| keep::replace(Path::new(CLOUD_NETWORK), &text))
}

/// The result of looking for the config before the network is up.
pub(crate) enum Early {
    /// The outcome is final.
    Settled(Outcome),
    /// The config, or a part of it, has to be fetched.
    Remote,
    /// Either no config was found without the network, or one was found and only its vendor data needs the network.
    Unknown,
}

/// Applies the config if nothing has to be fetched, so that the config's network settings take effect from the start.
/// Otherwise writes only the `.network` files of a config drive, if there are any.
pub(crate) fn apply_without_network() -> Result<Early, ConfigError> {
    if Path::new(RESULT_FILE).exists() {
        return take_identity().map(Early::Settled);
    }
    let command_line = std::fs::read_to_string("/proc/cmdline").unwrap_or_default();
    if hostos_provision::source_needs_network(&command_line) {
        return Ok(Early::Remote);
    }
    match find_source(&command_line)? {
        Some(layers) if !layers.needs_network() => apply_source(&layers).map(Early::Settled),
        Some(layers) => {
            layers.prepare_network(&Root::open("/").map_err(ConfigError::Root)?).map_err(ApplyError::from)?;
            Ok(if layers.user_needs_network() { Early::Remote } else { Early::Unknown })
        }
        None if Platform::of_machine(&command_line, Path::new("/sys")).is_none() => Ok(Early::Unknown),
        None => Ok(Early::Remote),
    }
}

/// Applies the config. Blocks while fetching.
pub(crate) fn apply() -> Result<Outcome, ConfigError> {
    let command_line = std::fs::read_to_string("/proc/cmdline").unwrap_or_default();
    let found = match find_source(&command_line)? {
        Some(found) => Some(found),
        None => from_cloud(&command_line)?.map(Layers::from),
    };
    found.as_ref().map_or(Ok(Outcome::None), apply_source)
}

/// Applies a new identity, if one is offered and has not been applied yet.
fn take_identity() -> Result<Outcome, ConfigError> {
    let file = Path::new(FIRMWARE).join(FW_CFG_IDENTITY).join("raw");
    let Some(source) = hostos_provision::from_fw_cfg(&file)? else { return Ok(Outcome::Before) };
    if fs::read(TAKEN).is_ok_and(|taken| taken == source.bytes) {
        return Ok(Outcome::Before);
    }
    let bytes = source.bytes.clone();
    apply_source(&Source { name: format!("fw_cfg {FW_CFG_IDENTITY}"), ..source }.into())?;
    keep::replace_secret(Path::new(TAKEN), &bytes).map_err(ConfigError::Remember)?;
    Ok(Outcome::NewIdentity)
}

/// Applies a config's layers. If that fails, tries again without the vendor data, because some faults of vendor data
/// show only when it is merged or written.
fn apply_source(layers: &Layers) -> Result<Outcome, ConfigError> {
    if let Some(rest) = layers.without_unavailable_vendor_data() {
        return apply_layers(&rest);
    }
    apply_layers(layers).or_else(|error| {
        // These errors are not retried. New kernel arguments only need a restart. The vendor data's downloads were
        // tested above, so a download that fails now belongs to the user's config.
        if matches!(
            error,
            ConfigError::Apply(
                ApplyError::KernelArguments { .. } | ApplyError::Prepare(_) | ApplyError::Fetch(_)
            ) | ConfigError::Load(LoadError::Fetch { .. })
        ) {
            return Err(error);
        }
        match layers.without_vendor_data(&error_causes::with_causes(&error)) {
            Some(rest) => apply_layers(&rest),
            None => Err(error),
        }
    })
}

fn apply_layers(layers: &Layers) -> Result<Outcome, ConfigError> {
    let loaded = layers.load()?;
    let source = layers.name();
    let root = Root::open("/").map_err(ConfigError::Root)?;
    let report = hostos_provision::apply(&loaded.config, &root)?;
    tracing::info!(source, nodes = report.nodes, units = report.units, "config applied");
    Ok(Outcome::Applied { source, warnings: loaded.warnings })
}
