//! A machine's config when it has several parts, as on a cloud-init drive: metadata, network, vendor data, user data.

use hostos_config::{Config, Rejected, data_url, merge, validate};
use hostos_translate::{Format, Parsed, parse_meta_data, parse_network_config};

use crate::disks::find_device;
use crate::load::{LoadError, Loaded, load};
use crate::nodes::NodeError;
use crate::offline::needs_network;
use crate::root::Root;
use crate::sources::{CONFIG_DRIVES, Source, SourceError, USER_DATA, passed_in, read_files};

const CIDATA: [&str; 2] = ["/dev/disk/by-label/cidata", "/dev/disk/by-label/CIDATA"];

/// The files of an OpenStack config drive (`config-2`) or of a NoCloud drive (`cidata`), as Proxmox attaches one.
#[derive(Debug, Default)]
pub struct Drive {
    meta_data: Option<Source>,
    network_config: Option<Source>,
    vendor_data: Option<Source>,
    user_data: Option<Source>,
}

impl Drive {
    /// Reads the machine's drive, if it has one.
    ///
    /// # Errors
    /// There is one and it cannot be read.
    pub fn find() -> Result<Option<Self>, SourceError> {
        let kinds: [(_, &[&str]); 2] = [
            (CONFIG_DRIVES, &[USER_DATA, "openstack/latest/meta_data.json"]),
            (CIDATA, &["user-data", "meta-data", "network-config", "vendor-data"]),
        ];
        for (names, paths) in kinds {
            if let Some(device) = names.into_iter().find_map(|name| find_device(name).ok()) {
                let mut files = read_files(&device, paths)?.into_iter();
                let mut next = || files.next().flatten().filter(|file| !file.bytes.trim_ascii().is_empty());
                let (user_data, meta_data, network_config, vendor_data) = (next(), next(), next(), next());
                return Ok(Some(Self { meta_data, network_config, vendor_data, user_data }));
            }
        }
        Ok(None)
    }

    /// Whether its user data replaces the config of a boot disk. A cloud-config does not: hypervisors generate one
    /// for every machine.
    #[must_use]
    pub fn has_whole_config(&self) -> bool {
        self.user_data.as_ref().is_some_and(|data| Format::of(&data.bytes) != Format::CloudConfig)
    }

    /// Its layers, with the config of the boot disk below the user data. `None` if there are none.
    ///
    /// # Errors
    /// The metadata or the network config is invalid.
    pub fn with(self, boot_disk: Option<Source>) -> Result<Option<Layers>, LoadError> {
        let sources: Vec<_> = [boot_disk, self.vendor_data, self.user_data].into_iter().flatten().collect();
        let Some(top) = sources.last().or(self.meta_data.as_ref()).or(self.network_config.as_ref()) else {
            return Ok(None);
        };
        Ok(Some(Layers {
            name: top.name.clone(),
            meta_data: self.meta_data.map(|it| parse_meta_data(&it.bytes, &it.name)).transpose()?,
            network: self.network_config.map(|it| parse_network_config(&it.bytes, &it.name)).transpose()?,
            sources,
        }))
    }
}

/// Configs of which each is merged over those before it.
#[derive(Debug)]
pub struct Layers {
    name: String,
    meta_data: Option<Parsed>,
    network: Option<Parsed>,
    sources: Vec<Source>,
}

impl From<Source> for Layers {
    fn from(source: Source) -> Self {
        Self { name: source.name.clone(), meta_data: None, network: None, sources: vec![source] }
    }
}

impl Layers {
    /// The config of the kernel command line, else of fw_cfg. Blocks while it fetches.
    ///
    /// # Errors
    /// There is one and it cannot be read.
    pub fn passed_in(command_line: &str) -> Result<Option<Self>, SourceError> {
        Ok(passed_in(command_line)?.map(Self::from))
    }

    /// That of the top layer.
    #[must_use]
    pub fn name(&self) -> String {
        self.name.clone()
    }

    /// Whether anything has to be fetched.
    #[must_use]
    pub fn needs_network(&self) -> bool {
        self.sources.iter().any(|source| needs_network(&source.bytes))
    }

    /// Writes the drive's `.network` files ahead of the rest, which may only be reachable with them.
    ///
    /// # Errors
    /// One cannot be written.
    pub fn prepare_network(&self, root: &Root) -> Result<(), NodeError> {
        for file in self.network.iter().flat_map(|network| &network.config.storage.files) {
            // They are inline, and files below /etc/systemd are never compressed.
            let bytes =
                data_url::decode(file.contents.source.as_deref().unwrap_or_default()).unwrap_or_default();
            crate::units::put(root, &file.path, &String::from_utf8_lossy(&bytes))?;
        }
        Ok(())
    }

    /// Loads and merges them. Blocks while it fetches.
    ///
    /// # Errors
    /// As [`load`].
    pub fn load(&self) -> Result<Loaded, LoadError> {
        let mut whole = Loaded { config: Config::default(), warnings: Vec::new() };
        for parsed in self.meta_data.iter().chain(&self.network) {
            whole.config = merge(&whole.config, &parsed.config);
            whole.warnings.extend_from_slice(&parsed.warnings);
        }
        for source in &self.sources {
            let loaded = load(&source.bytes, &source.name)?;
            whole.config = merge(&whole.config, &loaded.config);
            whole.warnings.extend(loaded.warnings);
        }
        let diagnostics: Vec<_> = validate(&whole.config).into_iter().filter(|it| it.is_error()).collect();
        if diagnostics.is_empty() {
            return Ok(whole);
        }
        Err(LoadError::Merged { name: self.name(), rejected: Rejected { diagnostics } })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(name: &str, text: &str) -> Option<Source> {
        Some(Source { bytes: text.into(), name: name.into() })
    }

    #[test]
    fn a_drive_adds_to_the_config_of_a_boot_disk() {
        let drive = Drive {
            meta_data: source("meta-data", "instance-id: 1\nlocal-hostname: meta\npublic-keys: [key-a]"),
            network_config: source(
                "network-config",
                "version: 2\nethernets: {eth0: {addresses: [10.0.0.5/24]}}",
            ),
            vendor_data: None,
            user_data: source("user-data", "#cloud-config\nhostname: web\nssh_authorized_keys: [key-c]"),
        };
        assert!(!drive.has_whole_config());
        let own =
            "variant: flatcar\nversion: 1.0.0\npasswd: {users: [{name: core, ssh_authorized_keys: [key-b]}]}";
        let layers = drive.with(source("boot disk", own)).unwrap().unwrap();
        let directory = tempfile::tempdir().unwrap();
        let root = Root::open(directory.path()).unwrap();
        let read = |path: &str| std::fs::read_to_string(directory.path().join(path)).unwrap();
        layers.prepare_network(&root).unwrap();
        assert!(read("etc/systemd/network/50-cloud-init-0.network").contains("Address=10.0.0.5/24\n"));
        crate::apply(&layers.load().unwrap().config, &root).unwrap();
        assert_eq!((layers.name().as_str(), read("etc/hostname").as_str()), ("user-data", "web\n"));
        assert_eq!(read("home/core/.ssh/authorized_keys.d/ignition"), "key-a\nkey-b\nkey-c\n");
        assert!(Drive::default().with(None).unwrap().is_none());
    }
}
