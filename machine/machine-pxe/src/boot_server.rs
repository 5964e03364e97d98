//! Builds the DHCP replies, scripts, configs and files that booting machines receive. This module does no network I/O.

mod installed;
mod lan;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use hostos_api::Arch;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::dhcp::{ARM64_LOADER, Question};
use crate::file_cache::FileCache;
use crate::groups::{Groups, Labels};
use crate::hold::Hold;
use crate::inventory::{Approval, Inventory, Known, Progress, Refused};
use crate::neighbours::Neighbours;
use crate::releases::{INITRAMFS, KERNEL, Release, Releases, asset, cached_loader};
use crate::script::{self, Boot, Initrd};
use crate::shim::{self, SignedLoaders};
use crate::sockets::Service as _;
use crate::templates::{self, Request};
use crate::{Answer, Mac, Subnet, tftp};

const UNREADABLE: &str = "the inventory of machines cannot be read";

/// The boot server's interface to the cluster.
pub trait Host: Send + Sync {
    /// Chooses the name and address of a machine that may boot.
    ///
    /// # Errors
    /// Returns a message that says why the machine gets no name or address.
    fn place(&self, known: &Known) -> Result<(String, Ipv4Addr), String>;

    /// Returns the secret part of a machine's Ignition config, which makes the machine a member.
    ///
    /// # Errors
    /// Returns a message that says why the machine gets no config.
    fn config(&self, known: &Known) -> Result<Value, String>;

    /// Returns the name for a machine on a physical network, where the cluster chooses only the name and not the
    /// address.
    ///
    /// # Errors
    /// Returns a message that says why the machine gets no name.
    fn name(&self, known: &Known) -> Result<String, String> {
        self.place(known).map(|(name, _)| name)
    }

    /// The addresses of the cluster's members, which are not leased to other machines.
    ///
    /// # Errors
    /// Returns a message that says why the addresses are unknown.
    fn addresses(&self) -> Result<Vec<Ipv4Addr>, String> {
        Ok(Vec::new())
    }

    /// Returns whether this computer is a machine that was installed by other means than this server, and must
    /// therefore boot from its own disk.
    fn is_installed(&self, _mac: Mac) -> bool {
        false
    }
}

/// How a server is set up.
#[derive(Clone, Debug)]
pub struct Config {
    /// The server's own address.
    pub server: Ipv4Addr,
    /// The base URL of the HTTP server, such as `http://10.0.0.2`.
    pub base: String,
    /// Whether another DHCP server assigns the addresses.
    pub proxy: bool,
    /// Whether any machine may boot without approval.
    pub any: bool,
    /// The file of the [`Inventory`].
    pub book: PathBuf,
    /// The directory that contains matchbox's subdirectories, if matchbox profiles are used.
    pub matchbox: Option<PathBuf>,
    /// Directories where iPXE's files are looked for.
    pub loaders: Vec<PathBuf>,
    /// Additional kernel arguments.
    pub cmdline: String,
}

/// A server that machines boot from over the network.
pub struct BootServer {
    config: Config,
    groups: Groups,
    releases: Releases,
    host: Box<dyn Host>,
    hold: Option<Mutex<Hold>>,
    files: FileCache,
    signed: Option<SignedLoaders>,
    subnet: Option<Subnet>,
    neighbours: Neighbours,
}

impl BootServer {
    /// Creates a server for amd64 machines.
    #[must_use]
    pub fn new(config: Config, groups: Groups, release: Release, host: Box<dyn Host>) -> Self {
        let mut server = Self::of_releases(config, groups, BTreeMap::new(), host);
        server.releases.by_arch.insert(Arch::Amd64, release);
        server
    }

    /// Creates a server for machines of several architectures. Each architecture comes with its release and that
    /// release's directory.
    #[must_use]
    pub fn of_releases(
        config: Config,
        groups: Groups,
        all: BTreeMap<Arch, (Release, PathBuf)>,
        host: Box<dyn Host>,
    ) -> Self {
        let (by_arch, dirs) =
            all.into_iter().map(|(arch, (release, dir))| ((arch, release), (arch, dir))).unzip();
        Self {
            config,
            groups,
            releases: Releases { by_arch, dirs },
            host,
            hold: None,
            files: FileCache::default(),
            signed: None,
            subnet: None,
            neighbours: Neighbours::OF_KERNEL,
        }
    }

    /// Also serves the release's directory as `/assets/release`, for `hostos install`.
    #[must_use]
    #[deprecated(note = "it serves only amd64: use `of_releases`")]
    #[doc(hidden)]
    pub fn with_release_dir(mut self, dir: PathBuf) -> Self {
        self.releases.dirs.insert(Arch::Amd64, dir);
        self
    }

    /// Makes the server give each unapproved machine one of these addresses, and a script that retries every few
    /// seconds. Use this only where machines have nothing else to boot, since a retrying machine never falls back to
    /// its disk.
    #[must_use]
    pub fn holding(mut self, addresses: Vec<Ipv4Addr>) -> Self {
        self.hold = Some(Mutex::new(Hold::new(addresses)));
        self
    }

    /// Returns the server's own address.
    #[must_use]
    pub fn server(&self) -> Ipv4Addr {
        self.config.server
    }

    /// Returns the reply to a DHCP message on port 67, or `None` if the machine may not boot or is another server's
    /// client.
    #[must_use]
    pub fn dhcp(&self, message: &[u8]) -> Option<Vec<u8>> {
        self.dhcp_on(67, message)
    }

    /// Answers a DHCP message that arrived on `port`. On port 67 a proxy answers only DHCPDISCOVER, since a DHCPREQUEST
    /// there is meant for the network's own server. On port 4011 a proxy answers the clients that come back to ask for
    /// the boot file.
    #[must_use]
    pub fn dhcp_on(&self, port: u16, message: &[u8]) -> Option<Vec<u8>> {
        let Some(mut question) = Question::parse(message) else { return self.system_lease(message) };
        if self.host.is_installed(question.mac) {
            return None;
        }
        if self.config.proxy {
            if let Some(address) = question.address() {
                self.update(|inventory| inventory.locate(question.mac, address));
            }
            question = question.for_proxy(port)?;
        } else if question.server.is_some_and(|server| server != self.config.server) {
            return None;
        }
        if let Some(reason) = self.obstacle(&question) {
            self.refuse(&question, &reason);
            return None;
        }
        let loader = question.loader(&self.config.base);
        let Some(known) = self.heard(question.mac, question.uuid) else {
            let address = self.hold(question.mac)?;
            return question.wants(address).then(|| question.lease(self.config.server, address, &loader));
        };
        if self.boots_from_disk(&known) {
            return None;
        }
        if self.config.proxy {
            return Some(question.proxy(self.config.server, &loader));
        }
        let loader = if self.starts_shim(&question) { shim::LOADER } else { loader };
        // A machine may be approved after we offered it a temporary address, but before it requests that address.
        let mut addresses = known.address.into_iter().chain(self.waiting_address(question.mac));
        Some(match (addresses.find(|address| question.wants(*address)), &self.subnet) {
            (Some(address), Some(subnet)) => {
                question.lease_with(self.config.server, address, &subnet.settings(), &loader)
            }
            (Some(address), None) => question.lease(self.config.server, address, &loader),
            (None, _) => question.deny(self.config.server),
        })
    }

    /// Returns the reason why this client cannot boot any of our releases, if there is one.
    fn obstacle(&self, question: &Question) -> Option<String> {
        let firmware = question.foreign_firmware().unwrap_or("64-bit x86");
        match question.kernel_arch() {
            None => Some(format!("it has {firmware}, for which there is no kernel")),
            Some(arch) if !self.releases.by_arch.contains_key(&arch) => {
                Some(format!("it has {firmware}, and no image for {arch} is served; add one with --image"))
            }
            // Few workstations have the ARM64 loader, and the firmware would only show that its download failed.
            Some(Arch::Arm64) if !question.is_ipxe => self.loader(ARM64_LOADER).err(),
            Some(_) => None,
        }
    }

    /// Records a machine that cannot boot even if it is approved.
    fn refuse(&self, question: &Question, reason: &str) {
        let trouble = format!("cannot boot: {reason}");
        self.update(|inventory| {
            let before = inventory.machines.get(&question.mac).and_then(|known| known.trouble.clone());
            if before.as_ref() != Some(&trouble) {
                tracing::warn!(mac = %question.mac, reason, "a machine cannot boot");
            }
            inventory.hear(question.mac, question.uuid, now()).trouble = Some(trouble);
        });
    }

    /// Records why the server failed to serve a machine. `pxe ls` shows the failure until the machine retries or makes
    /// progress.
    fn note_failure(&self, mac: Mac, trouble: String) {
        tracing::warn!(%mac, trouble, "a machine was not served");
        self.update(|inventory| {
            // Record nothing for a running member, which may just have requested an optional file.
            if let Some(known) = inventory.machines.get_mut(&mac)
                && known.progress != Progress::Joined
            {
                known.trouble = Some(trouble);
            }
        });
    }

    /// Returns the temporary address of a machine that is waiting for approval, and assigns one if necessary.
    fn hold(&self, mac: Mac) -> Option<Ipv4Addr> {
        let hold = self.hold.as_ref()?;
        let address = hold.lock().unwrap_or_else(PoisonError::into_inner).address(mac, now())?;
        self.update(|inventory| {
            let known = inventory.machines.get_mut(&mac)?;
            if known.is_installed() {
                return None;
            }
            known.held |= known.approval == Approval::No;
            Some(address)
        })?
    }

    /// Returns the temporary address that a machine got while it waited for approval. The machine may still use that
    /// address after its approval.
    fn waiting_address(&self, mac: Mac) -> Option<Ipv4Addr> {
        self.hold.as_ref()?.lock().unwrap_or_else(PoisonError::into_inner).assigned(mac)
    }

    /// Records a machine's request, and returns the machine if it may boot.
    fn heard(&self, mac: Mac, uuid: Option<Uuid>) -> Option<Known> {
        let labels = labels(mac, uuid);
        let named = self.groups.names(&labels);
        let known = self.update(|inventory| {
            inventory.hear(mac, uuid, now());
            inventory.follow_settings(mac, named || self.config.any);
            let known = inventory.machines.get(&mac)?;
            if known.approval == Approval::No && known.progress == Progress::Discovered {
                tracing::info!(%mac, "a machine waits for approval");
            }
            Some(known.clone())
        })??;
        if known.approval == Approval::No {
            return None;
        }
        self.place(known)
            .inspect_err(|reason| self.note_failure(mac, format!("got no name or address: {reason}")))
            .ok()
    }

    /// Returns a file for TFTP. Only iPXE's files are served.
    ///
    /// # Errors
    /// Returns the error message to send to the client.
    pub fn tftp(&self, read_request: &tftp::ReadRequest) -> Result<Arc<[u8]>, String> {
        self.loader(&read_request.file)
    }

    fn loader(&self, file: &str) -> Result<Arc<[u8]>, String> {
        cached_loader(&self.config.loaders, file, &self.files)
    }

    /// The answer to `GET target` from this address.
    #[must_use]
    pub fn http(&self, target: &str, peer: IpAddr) -> Answer {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let request = Request::parse(query);
        let secret = request.labels.get("secret").map(String::as_str);
        match path {
            "/" => Answer::text(200, "rmachine\n"),
            "/boot.ipxe" | "/boot.ipxe.0" => Answer::text(200, self.releases.first_script()),
            "/ipxe" => self.for_machine(&request, peer, |known, labels| {
                Ok(Answer::text(200, self.boot(known, labels)?.ipxe()))
            }),
            "/grub" => self.for_machine(&request, peer, |known, labels| {
                Ok(Answer::text(
                    200,
                    self.boot(known, labels)?.grub(self.releases.arch_of(labels).unwrap_or_default()),
                ))
            }),
            "/metadata" => self.for_machine(&request, peer, |_, request| {
                let group = self.groups.choose(&request.labels).map_err(|error| error.to_string())?;
                let group = group.map(|(group, _)| group.clone()).unwrap_or_default();
                Ok(Answer::text(200, templates::environment(&templates::variables(&group, request))))
            }),
            "/generic" => self.for_machine(&request, peer, |_, request| self.generic(request)),
            "/ignition" => match secret {
                Some(secret) => self.ignition(secret),
                None => {
                    self.for_machine(&request, peer, |known, request| self.profile_ignition(known, request))
                }
            },
            "/secret" => self.secret(secret.unwrap_or_default(), peer),
            "/installed" => self.installed(secret.unwrap_or_default()),
            _ => match path.split_once("/assets/").or_else(|| path.split_once("/loader/")) {
                Some(("", file)) if path.starts_with("/loader/") => match self.loader(file) {
                    Ok(body) => Answer::binary(body),
                    Err(_) => Answer::not_found(),
                },
                Some(("", file)) => self.asset(file),
                _ => Answer::not_found(),
            },
        }
    }

    fn asset(&self, file: &str) -> Answer {
        if let Some(body) = self.releases.file(file, &self.files) {
            return Answer::binary(body);
        }
        let path = Path::new(file);
        let inside = path.components().all(|part| matches!(part, std::path::Component::Normal(_)));
        if !inside {
            return Answer::not_found();
        }
        let read = self.config.matchbox.as_ref().and_then(|dir| {
            let whole = dir.join("assets").join(path).canonicalize().ok()?;
            whole
                .starts_with(dir.join("assets").canonicalize().ok()?)
                .then(|| self.files.read(&whole).ok())?
        });
        read.map_or_else(Answer::not_found, Answer::binary)
    }

    /// Calls `answer` for the machine that the request names, if that machine may boot. Rejects the request if it is
    /// known to come from another computer. To detect that, this server compares the sender's address with the one that
    /// it assigned to the machine. When it is only a DHCP proxy, it looks the sender up in the ARP table instead.
    fn for_machine(
        &self,
        request: &Request,
        peer: IpAddr,
        answer: impl FnOnce(&Known, &Request) -> Result<Answer, String>,
    ) -> Answer {
        let Some(mac) = request.labels.get("mac").and_then(|mac| mac.parse::<Mac>().ok()) else {
            return Answer::text(404, "say which machine: mac=ADDRESS\n");
        };
        let uuid = request.labels.get("uuid").and_then(|uuid| uuid.parse().ok());
        let Some(known) = self.heard(mac, uuid) else {
            return match self.hold(mac) {
                Some(_) => Answer::text(200, script::wait(mac, &self.config.base)),
                None => Answer::text(403, format!("{}\n", Refused::Unapproved)),
            };
        };
        if let Some((approved, claimed)) = known.uuid.zip(uuid)
            && approved != claimed
        {
            let trouble = format!(
                "was refused: its board has the UUID {claimed}, not {approved}; if the card has moved, run \
                 `rmachine pxe forget {mac}`, and approve it again"
            );
            self.note_failure(mac, trouble);
            return Answer::text(403, format!("{}\n", Refused::Foreign));
        }
        // The machine was approved after it leased its temporary address. An error would make the firmware give up,
        // whereas the wait script requests a new address.
        if self.waiting_address(mac).is_some_and(|address| address == peer) {
            return Answer::text(200, script::wait(mac, &self.config.base));
        }
        let is_foreign = if self.config.proxy {
            // A sender behind a router has no card in the table, so nothing shows that it is this machine.
            (self.neighbours.card_at)(peer) != Some(mac)
        } else {
            known.address.is_some_and(|address| IpAddr::V4(address) != peer)
        };
        if is_foreign {
            return Answer::text(403, format!("{}\n", Refused::Foreign));
        }
        // Fill in the labels that the request lacks from what DHCP has learnt about the machine.
        let mut request = request.clone();
        for (key, value) in labels_of(&known) {
            let label = request.labels.entry(key).or_default();
            if label.is_empty() {
                *label = value;
            }
        }
        answer(&known, &request).unwrap_or_else(|reason| {
            self.note_failure(mac, format!("was refused: {reason}"));
            Answer::text(404, format!("{reason}\n"))
        })
    }

    /// Chooses what a machine boots. Unless the machine's profile names its own Ignition config, the kernel command
    /// line gets the URL of a config that makes the machine a cluster member. That URL contains a fresh secret.
    fn boot(&self, known: &Known, request: &Request) -> Result<Boot, String> {
        let base = &self.config.base;
        let selected = self.groups.choose(&request.labels).map_err(|error| error.to_string())?;
        selected.map_or(Ok(()), |(group, profile)| {
            crate::install::check_own_kernel(&self.groups, group, profile)
        })?;
        let profile = selected.map(|(_, profile)| profile).filter(|profile| !profile.boot.kernel.is_empty());
        let secret = self
            .update(|inventory| {
                let secret = inventory.give_secret(known.mac, known.uuid, rand::random(), now());
                if let Some(known) = inventory.machines.get_mut(&known.mac) {
                    known.labels.clone_from(&request.labels);
                }
                secret
            })
            .ok_or(UNREADABLE)?
            .map_err(|refused| refused.to_string())?;
        let config = format!("ignition.config.url={base}/ignition?secret={secret}");
        let Some(profile) = profile else {
            let install =
                selected.map(|(group, _)| crate::install::arguments(group)).transpose()?.unwrap_or_default();
            let arch = self.releases.arch_of(request)?;
            let release = self.releases.by_arch.get(&arch).ok_or(format!("no image for {arch} is served"))?;
            // The user's arguments go last, because init writes to the last console on the command line.
            let args = format!("{} {config}{install} {}", release.cmdline.trim(), self.config.cmdline);
            let absolute = |path: &str| format!("{base}/assets/{path}");
            return Ok(Boot {
                kernel: absolute(&asset(KERNEL, arch)),
                initrds: vec![Initrd::parse(&asset(INITRAMFS, arch), absolute)],
                args: args.trim().to_owned(),
            });
        };
        let absolute = |path: &str| {
            if path.starts_with('/') { format!("{base}{path}") } else { path.to_owned() }
        };
        let mut args = profile.boot.args.clone();
        if !profile.boot.names_a_config() {
            args.push(config);
        }
        Ok(Boot {
            kernel: absolute(&profile.boot.kernel),
            initrds: profile.boot.initrd.iter().map(|text| Initrd::parse(text, absolute)).collect(),
            args: args.join(" "),
        })
    }

    fn generic(&self, request: &Request) -> Result<Answer, String> {
        let selected = self.groups.choose(&request.labels).map_err(|error| error.to_string())?;
        let (group, profile) = selected.ok_or("no group selects this machine")?;
        if profile.generic_id.is_empty() {
            return Err(format!("profile `{}` has no generic template", profile.id));
        }
        let text = self.groups.generic(group, profile, request).map_err(|error| error.to_string())?;
        Ok(Answer::text(200, text))
    }

    /// Serves the Ignition config of a machine's profile, without adding anything to it. This is for profiles whose
    /// kernel arguments request that config.
    fn profile_ignition(&self, known: &Known, request: &Request) -> Result<Answer, String> {
        let text = self.template(request)?.ok_or("the machine's profile has no Ignition config")?;
        self.update(|inventory| inventory.served(known.mac, now()));
        Ok(Answer::ignition(text))
    }

    /// Returns the Ignition config of the profile that this request selects, if the profile has a config.
    fn template(&self, request: &Request) -> Result<Option<String>, String> {
        let selected = self.groups.choose(&request.labels).map_err(|error| error.to_string())?;
        let Some((group, profile)) = selected.filter(|(_, profile)| !profile.ignition_id.is_empty()) else {
            return Ok(None);
        };
        self.groups.ignition(group, profile, request).map(Some).map_err(|error| error.to_string())
    }

    /// Serves the public part of a config: the URL of the secret part, and the profile's additions.
    fn ignition(&self, secret: &str) -> Answer {
        let known = match self.update(|inventory| inventory.owner(secret, now()).cloned()) {
            Some(Ok(known)) => known,
            Some(Err(refused)) => return Answer::text(410, format!("{refused}\n")),
            None => return Answer::text(500, format!("{UNREADABLE}\n")),
        };
        let mut sources = vec![json!({ "source": format!("{}/secret?secret={secret}", self.config.base) })];
        let mut labels = known.labels.clone();
        labels.extend(labels_of(&known));
        let query = url::form_urlencoded::Serializer::new(String::new()).extend_pairs(&labels).finish();
        match self.template(&Request { labels, query }) {
            Ok(Some(text)) => {
                let encoded: String = text.bytes().map(|byte| format!("%{byte:02x}")).collect();
                sources.push(json!({ "source": format!("data:,{encoded}") }));
            }
            Ok(None) => {}
            Err(reason) => {
                self.note_failure(known.mac, format!("got no config: {reason}"));
                return Answer::text(404, format!("{reason}\n"));
            }
        }
        Answer::json(&json!({ "ignition": { "version": "3.3.0", "config": { "merge": sources } } }))
    }

    /// Serves the secret part of a config, only once.
    fn secret(&self, secret: &str, peer: IpAddr) -> Answer {
        let gone = |refused: Refused| Answer::text(410, format!("{refused}\n"));
        let lost = || Answer::text(500, format!("{UNREADABLE}\n"));
        let mut known = match self.update(|inventory| inventory.owner(secret, now()).cloned()) {
            Some(Ok(known)) => known,
            Some(Err(refused)) => return gone(refused),
            None => return lost(),
        };
        // The router may have given the booted system a different address from the one that the firmware had.
        if let (true, IpAddr::V4(address)) = (self.config.proxy, peer) {
            known.address = Some(address);
            self.update(|inventory| inventory.locate(known.mac, address));
        }
        // Build the config before spending the secret. If the cluster is unreachable, the secret stays valid for the
        // machine's next attempt.
        let config = match self.host.config(&known) {
            Ok(config) => config,
            Err(reason) => {
                self.note_failure(known.mac, format!("got no config: {reason}"));
                return Answer::text(500, format!("{reason}\n"));
            }
        };
        match self.update(|inventory| inventory.spend(secret, now())) {
            Some(Ok(_)) => Answer::json(&config),
            Some(Err(refused)) => gone(refused),
            None => lost(),
        }
    }

    fn update<T>(&self, work: impl FnOnce(&mut Inventory) -> T) -> Option<T> {
        let done = Inventory::update(&self.config.book, work);
        done.inspect_err(|error| tracing::warn!(%error, "the inventory of machines cannot be used")).ok()
    }
}

fn labels_of(known: &Known) -> Labels {
    labels(known.mac, known.uuid)
}

fn labels(mac: Mac, uuid: Option<Uuid>) -> Labels {
    let mut labels = Labels::from([("mac".to_owned(), mac.to_string())]);
    if let Some(uuid) = uuid {
        labels.insert("uuid".to_owned(), uuid.to_string());
    }
    labels
}

fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

#[cfg(test)]
mod tests;
