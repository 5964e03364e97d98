//! Builds the responses of the installer's boot server. This module does no network I/O.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use hostos_api::Arch;
use hostos_api::manifest::{Flavor, MANIFEST_FILE, Manifest, SIGNATURE_FILE};
use install_api::KERNEL_ARGUMENT;

use super::computer::{Computers, Stage};
use super::{HTTP_PORT, Options};
use crate::dhcp::{IPXE_LOADERS, Loader, Question};
use crate::file_cache::FileCache;
use crate::releases::cached_loader;
use crate::script::{Boot, Initrd};
use crate::shim::SignedLoaders;
use crate::sockets::Service;
use crate::templates::Request;
use crate::{Answer, Mac};

pub(super) struct Installer {
    pub(super) address: Ipv4Addr,
    base: String,
    options: Options,
    manifest: Manifest,
    arch: Arch,
    signed: Option<SignedLoaders>,
    files: FileCache,
    computers: Mutex<Computers>,
    /// The kernel arguments of the computers that do not get the release's own unchanged.
    arguments: Mutex<BTreeMap<Mac, String>>,
}

impl Installer {
    pub(super) fn new(options: Options, address: Ipv4Addr) -> Result<Self, String> {
        let path = options.release_dir.join(MANIFEST_FILE);
        let manifest: Manifest = std::fs::read(&path)
            .and_then(|bytes| Ok(serde_json::from_slice(&bytes)?))
            .map_err(|error| format!("could not read {}: {error}", path.display()))?;
        let arch = manifest.arch_name().parse::<Arch>().map_err(|error| error.to_string())?;
        let base = format!("http://{address}:{HTTP_PORT}");
        let signed = SignedLoaders::of_release(&options.release_dir, &base)?;
        let files = FileCache::default();
        Ok(Self {
            address,
            base,
            options,
            manifest,
            arch,
            signed,
            files,
            computers: Mutex::default(),
            arguments: Mutex::default(),
        })
    }

    pub(super) fn computers(&self) -> MutexGuard<'_, Computers> {
        self.computers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn release_url(&self) -> String {
        format!("{}/assets/release", self.base)
    }

    pub(super) fn set_kernel_arguments(&self, mac: Mac, append: &[String], delete: &[String]) {
        let mut words: Vec<&str> = self.manifest.cmdline.split_whitespace().collect();
        words.retain(|word| delete.iter().all(|unwanted| unwanted != word));
        words.extend(append.iter().map(String::as_str));
        self.arguments.lock().unwrap_or_else(PoisonError::into_inner).insert(mac, words.join(" "));
    }

    /// Why this firmware cannot start the release.
    fn obstacle(&self, question: &Question) -> Option<String> {
        let firmware = question.foreign_firmware().unwrap_or("64-bit x86");
        (question.kernel_arch() != Some(self.arch))
            .then(|| format!("it has {firmware}, which cannot start an image for {}", self.arch))
    }

    fn boot(&self, mac: Mac) -> Boot {
        let release = self.release_url();
        let absolute = |file: &str| format!("{release}/{file}");
        let own = self.arguments.lock().unwrap_or_else(PoisonError::into_inner).get(&mac).cloned();
        let args = format!(
            "{} {KERNEL_ARGUMENT} rmachine.install.release={release} ignition.config.url={}/config?mac={mac} {}",
            own.as_ref().unwrap_or(&self.manifest.cmdline),
            self.base,
            self.options.cmdline
        );
        Boot {
            kernel: absolute(&self.manifest.kernel),
            initrds: vec![Initrd::parse(&self.manifest.initramfs, absolute)],
            args: args.trim().to_owned(),
        }
    }

    fn release_file(&self, name: &str, peer: Ipv4Addr) -> Option<Arc<[u8]>> {
        if !self.manifest.files.contains_key(name) && ![MANIFEST_FILE, SIGNATURE_FILE].contains(&name) {
            return None;
        }
        let path = self.options.release_dir.join(name);
        let read = self.files.read(&path);
        // A missing signature is not a failure here: `hostos install` decides whether to accept an unsigned release.
        if let Err(error) = &read
            && name != SIGNATURE_FILE
        {
            self.note_failure(peer, format!("could not read {}: {error}", path.display()));
        }
        read.ok()
    }

    /// Calls `answer` for the computer that the query names, and records that the computer has reached `stage`.
    /// Responds with 403 if the computer was not picked for installation.
    fn for_picked(
        &self,
        query: &str,
        peer: Ipv4Addr,
        stage: Stage,
        answer: impl Fn(Mac) -> Answer,
    ) -> Answer {
        let labels = Request::parse(query).labels;
        let mac = labels.get("mac").and_then(|mac| mac.parse().ok());
        let mut computers = self.computers();
        let Some(computer) = computers.served(|computer| Some(computer.mac) == mac) else {
            return Answer::text(403, "this computer was not picked for an installation\n");
        };
        computer.reach(stage, peer);
        if self.manifest.flavor == Flavor::Vm && labels.get("secure_boot").is_some_and(|value| value == "y") {
            computer.failure = Some("it has Secure Boot, which needs the `metal` image".into());
        }
        answer(computer.mac)
    }

    fn note_failure(&self, peer: Ipv4Addr, reason: String) {
        if let Some(computer) = self.computers().served(|computer| computer.address == Some(peer)) {
            computer.failure = Some(reason);
        }
    }
}

impl Service for Installer {
    fn dhcp(&self, port: u16, message: &[u8]) -> Option<Vec<u8>> {
        let question = Question::parse(message)?;
        let mut computers = self.computers();
        computers.hear(&question, self.obstacle(&question));
        let question = question.for_proxy(port)?;
        let computer =
            computers.served(|computer| computer.mac == question.mac && computer.failure.is_none())?;
        // iPXE repeats DHCP after the firmware has loaded it. Any other request begins a new boot.
        if !(question.is_ipxe && computer.stage == Stage::Loader) {
            computer.stage = Stage::Offered;
        }
        let loader = match question.loader(&self.base) {
            Loader::Script(_) => {
                Loader::Script(format!("{}/ipxe?mac={}", self.base, hex::encode(question.mac.0)))
            }
            file => file,
        };
        Some(question.proxy(self.address, &loader))
    }

    fn starts_shim(&self, question: &Question) -> bool {
        self.signed.is_some() && question.can_start_shim()
    }

    fn loader(&self, file: &str, peer: Ipv4Addr) -> Result<Arc<[u8]>, String> {
        if let Some(computer) = self.computers().served(|computer| computer.address == Some(peer)) {
            computer.reach(computer.stage.max(Stage::Loader), peer);
        }
        if let Some(bytes) =
            self.signed.as_ref().and_then(|signed| signed.file(file, |target| self.http(target, peer)))
        {
            return Ok(bytes);
        }
        cached_loader(&self.options.loaders, file, &self.files).inspect_err(|reason| {
            // shim and GRUB also request optional files.
            if IPXE_LOADERS.contains(&file) {
                self.note_failure(peer, reason.clone());
            }
        })
    }

    fn http(&self, target: &str, peer: Ipv4Addr) -> Answer {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let found = |file: Option<Arc<[u8]>>| file.map_or_else(Answer::not_found, Answer::binary);
        match path.rsplit_once('/').unwrap_or_default() {
            ("", "ipxe") => {
                self.for_picked(query, peer, Stage::Kernel, |mac| Answer::text(200, self.boot(mac).ipxe()))
            }
            ("", "grub") => self.for_picked(query, peer, Stage::Kernel, |mac| {
                Answer::text(200, self.boot(mac).grub(self.arch))
            }),
            ("", "config") => {
                self.for_picked(query, peer, Stage::Started, |_| Answer::ignition(&self.options.ignition))
            }
            ("/loader", file) => found(self.loader(file, peer).ok()),
            ("/assets/release", file) => found(self.release_file(file, peer)),
            _ => Answer::not_found(),
        }
    }
}
