//! The `.network` files of a machine, in the order in which they are tried, and its `.netdev` files.

use std::collections::BTreeMap;
use std::fs;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use crate::command_line::CommandLine;
use crate::devices::Device;
use crate::file::{Identity, LinkFacts, NetDev, NetworkFile, Stacking};
use crate::links::Link;
use crate::{names, virtual_link};

/// The directories that are searched for files. A file overrides one of the same name in an earlier directory.
const DIRECTORIES: &[&str] = &["/usr/lib/systemd/network", "/run/systemd/network", "/etc/systemd/network"];

/// All network configuration files, sorted by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Configuration {
    files: Vec<(NetworkFile, Stacking)>,
    pub(crate) netdevs: Vec<NetDev>,
    /// The name servers given on the kernel command line. They belong to no particular link.
    pub(crate) dns: Vec<IpAddr>,
    /// The host name of the kernel command line.
    pub(crate) hostname: Option<String>,
}

impl Configuration {
    /// Reads this machine's configuration, and returns it with any warnings.
    #[must_use]
    pub fn read() -> (Self, Vec<String>) {
        let (mut all, mut warnings) = Self::below(&DIRECTORIES.iter().map(PathBuf::from).collect::<Vec<_>>());
        warnings.extend(all.add_command_line(&fs::read_to_string("/proc/cmdline").unwrap_or_default()));
        (all, warnings)
    }

    /// Adds the settings from the kernel arguments `ip=`, `bond=`, `vlan=` and `nameserver=`, and returns warnings. If
    /// both an argument and a file configure a link, the file takes precedence.
    pub fn add_command_line(&mut self, line: &str) -> Vec<String> {
        let (CommandLine { files, links, dns, hostname }, warnings) = CommandLine::parse(line);
        self.files.extend(virtual_link::stack(files, &links));
        for link in links {
            if self.netdevs.iter().all(|netdev| netdev.name != link.netdev.name) {
                self.netdevs.push(link.netdev);
            }
        }
        self.dns = dns;
        self.hostname = hostname;
        warnings
    }

    /// Returns the names of the virtual links that must be configured as soon as they appear. Patterns are omitted,
    /// since a pattern may also match the links of containers and VPNs.
    pub(crate) fn full_names(&self) -> Vec<&str> {
        let matched = self.files.iter().flat_map(|(file, _)| file.matching.full_names());
        matched.chain(self.netdevs.iter().map(|netdev| netdev.name.as_str())).collect()
    }

    /// Reads the configuration in these directories, and returns it with any warnings.
    #[must_use]
    pub fn below(directories: &[PathBuf]) -> (Self, Vec<String>) {
        let mut paths: BTreeMap<String, PathBuf> = BTreeMap::new();
        for directory in directories {
            paths.extend(list(directory, "network").into_iter().chain(list(directory, "netdev")));
        }
        let mut all = Self::default();
        let mut warnings = Vec::new();
        for (name, path) in paths {
            let mut drop_ins: BTreeMap<String, PathBuf> = BTreeMap::new();
            for directory in directories {
                drop_ins.extend(list(&directory.join(format!("{name}.d")), "conf"));
            }
            let mut texts = Vec::new();
            for path in [path].iter().chain(drop_ins.values()) {
                match text_input::read(path) {
                    Ok(text) => texts.push(text),
                    Err(error) => warnings.push(format!("{}: {error}", path.display())),
                }
            }
            // An empty file, or a link to /dev/null, masks the file of the same name in a directory of lower priority.
            if texts.iter().all(|text| text.trim().is_empty()) {
                continue;
            }
            let texts: Vec<&str> = texts.iter().map(String::as_str).collect();
            let found = if name.ends_with(".netdev") {
                let (netdev, found) = NetDev::parse(&texts);
                match netdev {
                    Some(netdev) if all.netdevs.iter().any(|it| it.name == netdev.name) => {
                        warnings.push(format!("{name}: an earlier file declares {}", netdev.name));
                    }
                    netdev => all.netdevs.extend(netdev),
                }
                found
            } else {
                let (file, stacking, found) = NetworkFile::parse_with_stacking(&name, &texts);
                all.files.push((file, stacking));
                found
            };
            warnings.extend(found.into_iter().map(|warning| format!("{name}: {warning}")));
        }
        (all, warnings)
    }

    /// Returns the first file that matches a link.
    #[must_use]
    pub fn find(&self, link: &Link) -> Option<&NetworkFile> {
        self.matching(&Device { link: link.clone(), ..Device::default() }).first().map(|&(file, _)| file)
    }

    /// Returns the file that configures a link. If a file matches every link, it applies only to physical links.
    /// Returns `None` for loopback, and for links that belong to the engine or its containers.
    pub(crate) fn declared(&self, device: &Device) -> Option<&(NetworkFile, Stacking)> {
        let name = device.link.name.as_str();
        let is_engines = name.starts_with("docker")
            || name.starts_with("br-") && name.len() == 15
            || matches!(name, "kube0" | "kube-vxlan");
        let is_containers = device.kind == "veth" && name.len() > 9 && device.controller.is_some();
        let is_foreign = (is_engines || is_containers) && !self.netdevs.iter().any(|it| it.name == name);
        if name == "lo" || is_foreign {
            return None;
        }
        let first = self.matching(device).first().copied();
        first.filter(|(file, _)| device.link.physical || !file.matching.is_for_all())
    }

    fn matching(&self, device: &Device) -> Vec<&(NetworkFile, Stacking)> {
        if self.files.is_empty() {
            return Vec::new();
        }
        let (facts, identity) = facts(device);
        self.files.iter().filter(|(file, _)| file.matching.fits_identity(&facts, &identity)).collect()
    }

    /// Returns warnings for files that match none of the links, and for references that cannot be resolved.
    pub(crate) fn unused(&self, devices: &[Device]) -> Vec<String> {
        let matched: Vec<_> =
            devices.iter().flat_map(|it| self.matching(it)).map(|(file, _)| &file.name).collect();
        let names =
            devices.iter().filter(|it| it.link.physical).map(|it| match it.alternative_names.as_slice() {
                [] => it.link.name.clone(),
                others => format!("{} ({})", it.link.name, others.join(", ")),
            });
        let hardware = names.collect::<Vec<_>>().join(", ");
        let mut warnings = Vec::new();
        for (file, stacking) in self.files.iter().filter(|(it, _)| !it.unmanaged && !it.matching.is_empty()) {
            if !matched.contains(&&file.name) {
                warnings.push(format!("{} matches no link; the network cards are {hardware}", file.name));
            }
            let vlans = stacking.vlans.iter().map(|name| ("vlan", name));
            for (kind, name) in stacking.controller.iter().map(|(kind, name)| (*kind, name)).chain(vlans) {
                if !self.netdevs.iter().any(|it| it.kind == kind && it.name == *name) {
                    warnings.push(format!("{}: no .netdev file declares the {kind} {name}", file.name));
                }
            }
        }
        for vlan in self.netdevs.iter().filter(|it| it.kind == "vlan") {
            if !devices.iter().any(|device| device.link.name == vlan.name) {
                warnings.push(format!(
                    "the VLAN {0} is not created: is VLAN={0} in its parent's file?",
                    vlan.name
                ));
            }
        }
        warnings
    }
}

fn list(directory: &Path, kind: &str) -> Vec<(String, PathBuf)> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let paths =
        entries.map(|entry| entry.path()).filter(|path| path.extension().is_some_and(|it| it == kind));
    paths.filter_map(|path| Some((path.file_name()?.to_str()?.to_owned(), path))).collect()
}

fn facts(device: &Device) -> (LinkFacts, Identity<'_>) {
    let link = &device.link;
    let sys = Path::new("/sys/class/net").join(&link.name);
    let driver = fs::read_link(sys.join("device/driver")).ok();
    let driver = driver.and_then(|path| Some(path.file_name()?.to_str()?.to_owned())).unwrap_or_default();
    let kind = match device.kind.as_str() {
        _ if link.name == "lo" => "loopback",
        kind @ ("bond" | "bridge" | "vlan") => kind,
        _ => "ether",
    };
    // The ports of a bond all have the same current address.
    let is_port = device.controller.is_some() && !device.permanent.is_empty();
    let mac = if is_port { device.permanent.clone() } else { link.mac.clone() };
    let identity = Identity {
        alternative_names: &device.alternative_names,
        permanent: &device.permanent,
        kind: &device.kind,
        path: names::pci_address(&sys).map(|address| format!("pci-{address}")).unwrap_or_default(),
    };
    (LinkFacts { name: link.name.clone(), mac, driver, kind: kind.to_owned() }, identity)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_name_that_fits_counts_and_later_directories_replace() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let usr = dir.path().join("usr");
        let etc = dir.path().join("etc");
        let write = |path: PathBuf, text: &str| {
            fs::create_dir_all(path.parent().expect("a parent")).expect("made");
            fs::write(path, text).expect("written");
        };
        write(usr.join("10-a.network"), "[Match]\nName=eth*\n[Network]\nDHCP=yes\n");
        write(usr.join("20-b.network"), "[Match]\nName=*\n[Network]\nDNS=1.1.1.1\n");
        let link = |name: &str| Link { name: name.into(), ..Link::default() };
        let directories = [usr, etc.clone()];
        let (configuration, warnings) = Configuration::below(&directories);
        assert!(warnings.is_empty(), "{warnings:?}");
        assert_eq!(configuration.find(&link("eth0")).map(|file| file.name.as_str()), Some("10-a.network"));
        assert_eq!(configuration.find(&link("ens3")).map(|file| file.name.as_str()), Some("20-b.network"));
        write(etc.join("10-a.network"), "");
        write(etc.join("20-b.network.d/more.conf"), "[Network]\nNope=1\n");
        let (configuration, warnings) = Configuration::below(&directories);
        assert_eq!(configuration.find(&link("eth0")).map(|file| file.name.as_str()), Some("20-b.network"));
        assert_eq!(warnings.len(), 1, "{warnings:?}");
    }
}
