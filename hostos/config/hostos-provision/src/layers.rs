//! Combines a machine's config from several parts. A cloud-init drive, for example, has metadata, network settings,
//! vendor data and user data.
//!
//! A user cannot correct the parts that the cloud provider writes. So only the user's own parts can fail a boot, and
//! any other part that cannot be used is skipped with a warning.

use hostos_config::{Config, Diagnostic, Rejected, Resource, Severity, data_url, merge, validate};
use hostos_translate::{Format, Parsed, parse_meta_data, parse_network_config, parse_network_data};

use crate::disks::find_device;
use crate::fetch::Fetcher;
use crate::load::{LoadError, Loaded, load};
use crate::nodes::NodeError;
use crate::offline::needs_network;
use crate::root::Root;
use crate::sources::{CONFIG_DRIVES, Source, SourceError, USER_DATA, passed_in, read_files};

/// The timeout for each download of vendor data. A timeout is needed because users cannot log in while the machine
/// waits for the download.
const VENDOR_TIMEOUT_SECONDS: i64 = 60;

const CIDATA: [&str; 2] = ["/dev/disk/by-label/cidata", "/dev/disk/by-label/CIDATA"];

/// The files of a drive that a hypervisor such as Proxmox attaches. The drive is either an OpenStack config drive
/// (`config-2`) or a NoCloud drive (`cidata`).
#[derive(Debug, Default)]
pub struct Drive {
    meta_data: Option<Source>,
    network_config: Option<Source>,
    network_data: Option<Source>,
    vendor_data: Option<Source>,
    user_data: Option<Source>,
}

impl Drive {
    /// Reads the machine's drive, if it has one.
    ///
    /// # Errors
    /// Fails if a drive exists but cannot be read.
    pub fn find() -> Result<Option<Self>, SourceError> {
        let paths = [USER_DATA, "openstack/latest/meta_data.json", "openstack/latest/network_data.json"];
        if let Some([user_data, meta_data, network_data]) = read_drive(CONFIG_DRIVES, paths)? {
            return Ok(Some(Self { meta_data, network_data, user_data, ..Self::default() }));
        }
        let files = read_drive(CIDATA, ["user-data", "meta-data", "network-config", "vendor-data"])?;
        let Some([user_data, meta_data, network_config, vendor_data]) = files else { return Ok(None) };
        Ok(Some(Self { meta_data, network_config, network_data: None, vendor_data, user_data }))
    }

    /// Returns whether the drive's user data replaces a boot disk's config. A cloud-config never replaces it, because
    /// hypervisors generate a cloud-config for every machine.
    #[must_use]
    pub fn has_whole_config(&self) -> bool {
        self.user_data.as_ref().is_some_and(|data| Format::of(&data.bytes) != Format::CloudConfig)
    }

    /// Combines the drive's files and the boot disk's config into layers, in which the user data overrides the boot
    /// disk's config. Returns `None` if there are no layers.
    ///
    /// # Errors
    /// Never fails. Invalid metadata becomes a warning of [`Layers::load`].
    pub fn with(self, boot_disk: Option<Source>) -> Result<Option<Layers>, LoadError> {
        Ok(self.layers(boot_disk))
    }

    fn layers(mut self, boot_disk: Option<Source>) -> Option<Layers> {
        let parts = [
            &self.user_data,
            &boot_disk,
            &self.meta_data,
            &self.network_config,
            &self.network_data,
            &self.vendor_data,
        ];
        let name = parts.into_iter().flatten().next()?.name.clone();
        let mut skipped = Vec::new();
        if let Some(script) = self.vendor_data.take_if(|data| data.bytes.starts_with(b"#!")) {
            skipped.push(skip(&script, "scripts are not supported"));
        }
        let mut read = |source: Option<Source>, parse: fn(&[u8], &str) -> Result<Parsed, Rejected>| {
            let source = source?;
            let parsed = parse(&source.bytes, &source.name);
            parsed.map_err(|rejected| skipped.push(skip(&source, &rejected.to_string()))).ok()
        };
        let meta_data = read(self.meta_data, parse_meta_data);
        let network =
            read(self.network_config, parse_network_config).or(read(self.network_data, parse_network_data));
        let mut sources = Vec::from_iter(boot_disk);
        let vendor_index = self.vendor_data.is_some().then_some(sources.len());
        sources.extend(self.vendor_data.into_iter().chain(self.user_data));
        Some(Layers { name, meta_data, network, sources, vendor_index, skipped })
    }
}

/// Reads `paths` from the first of `devices` that exists, or returns `None` if neither exists. Failing to read the
/// first path, which is the user data, is an error. Any other unreadable file counts as missing, and so does every
/// blank file.
fn read_drive<const N: usize>(
    devices: [&str; 2],
    paths: [&str; N],
) -> Result<Option<[Option<Source>; N]>, SourceError> {
    let Some(device) = devices.into_iter().find_map(|name| find_device(name).ok()) else { return Ok(None) };
    let one_by_one = |_| {
        let mut files = read_files(&device, &paths[..1])?;
        for path in &paths[1..] {
            files.extend(read_files(&device, &[path]).unwrap_or_else(|error| {
                tracing::warn!(error = error_causes::with_causes(&error), "a provider's file is skipped");
                vec![None]
            }));
        }
        Ok::<_, SourceError>(files)
    };
    let mut files = read_files(&device, &paths).or_else(one_by_one)?.into_iter();
    Ok(Some(std::array::from_fn(|_| {
        files.next().flatten().filter(|file| !file.bytes.trim_ascii().is_empty())
    })))
}

fn skip(source: &Source, reason: &str) -> Diagnostic {
    Diagnostic {
        severity: Severity::Warning,
        file: String::new(),
        line: 0,
        column: 0,
        path: String::new(),
        message: format!("{} is skipped: {reason}", source.name),
        hint: String::new(),
    }
}

/// A stack of configs, in which later configs override earlier configs.
#[derive(Clone, Debug)]
pub struct Layers {
    name: String,
    meta_data: Option<Parsed>,
    network: Option<Parsed>,
    sources: Vec<Source>,
    /// The index of the source with the vendor data.
    vendor_index: Option<usize>,
    skipped: Vec<Diagnostic>,
}

impl From<Source> for Layers {
    fn from(source: Source) -> Self {
        Self {
            name: source.name.clone(),
            meta_data: None,
            network: None,
            sources: vec![source],
            vendor_index: None,
            skipped: Vec::new(),
        }
    }
}

impl Layers {
    /// Reads the config named on the kernel command line, or else the config in fw_cfg. Blocks while fetching.
    ///
    /// # Errors
    /// Fails if a config exists but cannot be read.
    pub fn passed_in(command_line: &str) -> Result<Option<Self>, SourceError> {
        Ok(passed_in(command_line)?.map(Self::from))
    }

    /// Creates layers from OpenStack's `network_data.json` alone.
    ///
    /// # Errors
    /// Fails if the network data is invalid.
    pub fn of_network_data(source: Source) -> Result<Self, Rejected> {
        let network = Some(parse_network_data(&source.bytes, &source.name)?);
        for warning in network.iter().flat_map(|parsed| &parsed.warnings) {
            tracing::warn!(%warning, "the network data is not applied in full");
        }
        Ok(Self { network, sources: Vec::new(), ..source.into() })
    }

    /// Tests whether the vendor data's resources can be fetched within a short timeout. Returns `None` if they can, or
    /// if there is no vendor data. Otherwise returns the layers without the vendor data. Blocks while fetching.
    #[must_use]
    pub fn without_unavailable_vendor_data(&self) -> Option<Self> {
        let source = &self.sources[self.vendor_index?];
        let mut parent = Config::default();
        parent.ignition.timeouts.http_total = Some(VENDOR_TIMEOUT_SECONDS);
        parent.ignition.config.merge.push(Resource::inline(&source.bytes));
        let fetch = || -> Result<(), Box<dyn std::error::Error>> {
            let config = load(parent.to_json().as_bytes(), &source.name)?.config;
            crate::prepare::contents(&config, &Fetcher::new(&config)?)?;
            Ok(())
        };
        self.without_vendor_data(&error_causes::with_causes(&*fetch().err()?))
    }

    /// Returns the layers without the vendor data, so that a failed attempt can be repeated. `reason` says why that
    /// attempt failed. Returns `None` if there is no vendor data.
    #[must_use]
    pub fn without_vendor_data(&self, reason: &str) -> Option<Self> {
        let index = self.vendor_index?;
        let mut rest = Self { vendor_index: None, ..self.clone() };
        let vendor_data = rest.sources.remove(index);
        rest.skipped.push(skip(&vendor_data, reason));
        Some(rest)
    }

    /// Whether the user's own parts have anything to fetch.
    #[must_use]
    pub fn user_needs_network(&self) -> bool {
        let mut sources = self.sources.iter().enumerate();
        sources.any(|(index, source)| Some(index) != self.vendor_index && needs_network(&source.bytes))
    }

    /// Returns the name of the top layer.
    #[must_use]
    pub fn name(&self) -> String {
        self.name.clone()
    }

    /// Whether anything has to be fetched.
    #[must_use]
    pub fn needs_network(&self) -> bool {
        self.sources.iter().any(|source| needs_network(&source.bytes))
    }

    /// Writes the drive's `.network` files first, since fetching the rest of the config may depend on them.
    ///
    /// # Errors
    /// Fails if a file cannot be written.
    pub fn prepare_network(&self, root: &Root) -> Result<(), NodeError> {
        for file in self.network.iter().flat_map(|network| &network.config.storage.files) {
            // Decoding the data URL is enough: these files are inline, and files below /etc/systemd are never
            // compressed.
            let bytes =
                data_url::decode(file.contents.source.as_deref().unwrap_or_default()).unwrap_or_default();
            crate::units::put(root, &file.path, &String::from_utf8_lossy(&bytes))?;
        }
        Ok(())
    }

    /// Loads and merges the layers. Blocks while fetching.
    ///
    /// # Errors
    /// Returns the errors of [`load`].
    pub fn load(&self) -> Result<Loaded, LoadError> {
        let mut whole = Loaded { config: Config::default(), warnings: self.skipped.clone() };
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
            network_data: None,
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

    #[test]
    fn unusable_parts_of_the_provider_become_warnings() {
        let drive = Drive {
            meta_data: source("meta-data", "{"),
            network_config: source("network-config", "version: 2\nwifis: {wlan0: {}}"),
            network_data: source("network_data.json", "{\"links\": ["),
            vendor_data: source("vendor-data", "#!/bin/sh\necho provider\n"),
            user_data: source("user-data", "#cloud-config\nhostname: web"),
        };
        let loaded = drive.layers(None).unwrap().load().unwrap();
        assert_eq!(loaded.warnings.len(), 4, "{:?}", loaded.warnings);
        assert_eq!(loaded.config.storage.files[0].path, "/etc/hostname");
    }

    #[test]
    fn an_archive_adds_to_the_boot_disk_and_one_of_scripts_is_left_out() {
        let archive =
            |part: &str| format!("Content-Type: multipart/mixed; boundary=b\n\n--b\n\n{part}\n--b--\n");
        let drive = Drive {
            vendor_data: source("vendor-data", &archive("#!/bin/sh")),
            user_data: source("user-data", &archive("#cloud-config\nhostname: web")),
            ..Drive::default()
        };
        assert!(!drive.has_whole_config());
        let loaded = drive.layers(None).unwrap().without_unavailable_vendor_data().unwrap().load().unwrap();
        assert_eq!(loaded.config.storage.files[0].path, "/etc/hostname");
        let warning = &loaded.warnings[0].message;
        assert!(warning.contains("vendor-data is skipped") && warning.contains("a script"), "{warning}");
    }

    #[test]
    fn only_vendor_data_can_be_left_out() {
        for (user_data, is_valid) in [("#cloud-config\nhostname: web", true), ("#!/bin/sh", false)] {
            let drive = Drive {
                vendor_data: source("vendor-data", "#cloud-config\nmounts: [[a, /b]]"),
                user_data: source("user-data", user_data),
                ..Drive::default()
            };
            let layers = drive.layers(source("boot disk", "#cloud-config\ntimezone: UTC")).unwrap();
            let rest = layers.without_vendor_data(&layers.load().unwrap_err().to_string()).unwrap();
            assert_eq!(Vec::from_iter(rest.sources.iter().map(|it| &it.name)), ["boot disk", "user-data"]);
            assert_eq!(rest.load().is_ok(), is_valid);
            assert!(rest.without_vendor_data("again").is_none());
        }
    }

    #[test]
    fn vendor_data_whose_content_cannot_be_had_is_left_out() {
        let wrong = format!(", verification: {{hash: sha256-{}}}", "0".repeat(64));
        for (check, is_left_out) in [("", false), (wrong.as_str(), true)] {
            let file = format!("{{path: /etc/a, contents: {{source: 'data:,a'{check}}}}}");
            let text = format!("variant: fcos\nversion: 1.5.0\nstorage: {{files: [{file}]}}");
            let layers =
                Drive { vendor_data: source("vendor-data", &text), ..Drive::default() }.layers(None).unwrap();
            assert!(layers.load().is_ok());
            assert_eq!(layers.without_unavailable_vendor_data().is_some(), is_left_out);
        }
    }
}
