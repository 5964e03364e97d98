//! What machines receive: DHCP answers, scripts, configs, files. It decides; who moves the bytes is
//! somebody else.

use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};
use uuid::Uuid;

use crate::dhcp::{BIOS_LOADER, EFI_LOADER, Kind, Question};
use crate::groups::{Groups, Labels};
use crate::hold::Hold;
use crate::inventory::{Approval, Inventory, Known, Progress, Refused};
use crate::script::{self, Boot, Initrd};
use crate::templates::{self, Request};
use crate::{Answer, Mac, tftp};

/// Who knows the cluster.
pub trait Host: Send + Sync {
    /// Decides about name and address of a machine that may boot.
    ///
    /// # Errors
    /// A sentence that says why it has none.
    fn place(&self, known: &Known) -> Result<(String, Ipv4Addr), String>;

    /// The secret part of a machine's Ignition config: what makes it a member.
    ///
    /// # Errors
    /// A sentence that says why it has none.
    fn config(&self, known: &Known) -> Result<Value, String>;
}

/// What machines boot when no profile says otherwise.
#[derive(Clone, Debug)]
pub struct Release {
    /// The kernel.
    pub kernel: Arc<[u8]>,
    /// The initramfs.
    pub initramfs: Arc<[u8]>,
    /// Its own words for the kernel command line.
    pub cmdline: String,
}

/// How a site is set up.
#[derive(Clone, Debug)]
pub struct Config {
    /// Our address.
    pub server: Ipv4Addr,
    /// Where our HTTP is, such as `http://10.0.0.2`.
    pub base: String,
    /// Whether another server gives the addresses.
    pub proxy: bool,
    /// Whether everybody may boot.
    pub any: bool,
    /// The file of the [`Inventory`].
    pub book: PathBuf,
    /// matchbox's directories, if there are any.
    pub matchbox: Option<PathBuf>,
    /// Directories where iPXE's files are looked for.
    pub loaders: Vec<PathBuf>,
    /// Further words for the kernel command line.
    pub cmdline: String,
}

/// A place that machines boot from.
pub struct BootServer {
    config: Config,
    groups: Groups,
    release: Release,
    host: Box<dyn Host>,
    hold: Option<Mutex<Hold>>,
    release_dir: Option<PathBuf>,
}

impl BootServer {
    /// A site of this configuration.
    #[must_use]
    pub fn new(config: Config, groups: Groups, release: Release, host: Box<dyn Host>) -> Self {
        Self { config, groups, release, host, hold: None, release_dir: None }
    }

    /// The same, serving the release's directory as `/assets/release` for `hostos install`.
    #[must_use]
    pub fn with_release_dir(mut self, dir: PathBuf) -> Self {
        self.release_dir = Some(dir);
        self
    }

    /// The same where machines that are not approved get one of these addresses and a script that asks again every few
    /// seconds. That is for networks of machines that have nothing else to boot: others would never get to their disks.
    #[must_use]
    pub fn holding(mut self, addresses: Vec<Ipv4Addr>) -> Self {
        self.hold = Some(Mutex::new(Hold::new(addresses)));
        self
    }

    /// Our address.
    #[must_use]
    pub fn server(&self) -> Ipv4Addr {
        self.config.server
    }

    /// The answer to a DHCP message on port 67; nothing for whoever may not boot, and for other servers' clients.
    #[must_use]
    pub fn dhcp(&self, message: &[u8]) -> Option<Vec<u8>> {
        self.dhcp_on(67, message)
    }

    /// The same for a message on this port. A proxy answers on port 67 who looks for a server; a request there is meant
    /// for the network's own. On port 4011 it answers the clients that come back for the file.
    #[must_use]
    pub fn dhcp_on(&self, port: u16, message: &[u8]) -> Option<Vec<u8>> {
        let mut question = Question::parse(message)?;
        if self.config.proxy {
            match port {
                4011 => question.kind = Kind::Request,
                _ if question.kind == Kind::Request => return None,
                _ => {}
            }
        } else if question.server.is_some_and(|server| server != self.config.server) {
            return None;
        }
        if let Some(firmware) = question.foreign_firmware() {
            self.refuse(&question, firmware);
            return None;
        }
        let loader = question.loader(&self.config.base);
        let Some(known) = self.heard(question.mac, question.uuid) else {
            let address = self.hold(question.mac)?;
            return question.wants(address).then(|| question.lease(self.config.server, address, &loader));
        };
        if self.config.proxy {
            return Some(question.proxy(self.config.server, &loader));
        }
        let address = known.address?;
        question.wants(address).then(|| question.lease(self.config.server, address, &loader))
    }

    /// Notes a machine that no approval can help.
    fn refuse(&self, question: &Question, firmware: &str) {
        let trouble = format!("cannot boot: it has {firmware}, the kernel is for 64-bit x86");
        self.book(|book| {
            let before = book.machines.get(&question.mac).and_then(|known| known.trouble.clone());
            if before.as_ref() != Some(&trouble) {
                tracing::warn!(mac = %question.mac, firmware, "a machine cannot boot this kernel");
            }
            book.hear(question.mac, question.uuid, now()).trouble = Some(trouble);
        });
    }

    /// The address of a machine that waits for its approval.
    fn hold(&self, mac: Mac) -> Option<Ipv4Addr> {
        let hold = self.hold.as_ref()?;
        let address = hold.lock().unwrap_or_else(PoisonError::into_inner).address(mac, now())?;
        self.book(|book| {
            let known = book.machines.get_mut(&mac).filter(|known| known.approval == Approval::No)?;
            known.held = true;
            Some(address)
        })?
    }

    /// Notes a machine; answers it if it may boot.
    fn heard(&self, mac: Mac, uuid: Option<Uuid>) -> Option<Known> {
        let labels = labels(mac, uuid);
        let named = self.groups.names(&labels);
        let known = self.book(|book| {
            let known = book.hear(mac, uuid, now());
            if known.approval == Approval::No && known.progress == Progress::Discovered {
                if named || self.config.any {
                    book.approve(mac, None, Approval::Always);
                } else {
                    tracing::info!(%mac, "a machine waits for approval");
                }
            }
            book.machines.get(&mac).cloned()
        })??;
        if known.approval == Approval::No {
            return None;
        }
        if known.address.is_some() && known.name.is_some() {
            return Some(known);
        }
        match self.host.place(&known) {
            Ok((name, address)) => self.book(|book| {
                let known = book.machines.get_mut(&mac)?;
                (known.name, known.address) = (Some(name), Some(address));
                Some(known.clone())
            })?,
            Err(reason) => {
                tracing::warn!(%mac, reason, "a machine has no place");
                None
            }
        }
    }

    /// A file for TFTP: iPXE only.
    ///
    /// # Errors
    /// What to tell the client.
    pub fn tftp(&self, read_request: &tftp::ReadRequest) -> Result<Arc<[u8]>, String> {
        if [BIOS_LOADER, EFI_LOADER].contains(&read_request.file.as_str()) {
            self.loader(&read_request.file).ok_or_else(|| {
                format!("{} is not installed; it is in the Debian package `ipxe`", read_request.file)
            })
        } else {
            Err(format!("there is no file {}", read_request.file))
        }
    }

    fn loader(&self, file: &str) -> Option<Arc<[u8]>> {
        self.config.loaders.iter().find_map(|dir| std::fs::read(dir.join(file)).ok()).map(Into::into)
    }

    /// The answer to `GET target` from this address.
    #[must_use]
    pub fn http(&self, target: &str, peer: IpAddr) -> Answer {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let request = Request::parse(query);
        match path {
            "/" => Answer::text(200, "rmachine\n"),
            "/boot.ipxe" | "/boot.ipxe.0" => Answer::text(
                200,
                "#!ipxe\nchain ipxe?uuid=${uuid}&mac=${mac:hexhyp}&domain=${domain:uristring}\
                 &hostname=${hostname:uristring}&serial=${serial:uristring}\n",
            ),
            "/ipxe" => self.for_machine(&request, peer, |known, labels| {
                Ok(Answer::text(200, self.boot(known, labels)?.ipxe()))
            }),
            "/grub" => self.for_machine(&request, peer, |known, labels| {
                Ok(Answer::text(200, self.boot(known, labels)?.grub()))
            }),
            "/metadata" => self.for_machine(&request, peer, |_, request| {
                let group = self.groups.choose(&request.labels).map_err(|error| error.to_string())?;
                let group = group.map(|(group, _)| group.clone()).unwrap_or_default();
                Ok(Answer::text(200, templates::environment(&templates::variables(&group, request))))
            }),
            "/generic" => self.for_machine(&request, peer, |_, request| self.generic(request)),
            "/ignition" => match request.labels.get("secret") {
                Some(secret) => self.ignition(secret),
                None => {
                    self.for_machine(&request, peer, |known, request| self.profile_ignition(known, request))
                }
            },
            "/secret" => self.secret(request.labels.get("secret").map(String::as_str).unwrap_or_default()),
            _ => match path.split_once("/assets/").or_else(|| path.split_once("/loader/")) {
                Some(("", file)) if path.starts_with("/loader/") => match self.loader(file) {
                    Some(body) if [BIOS_LOADER, EFI_LOADER].contains(&file) => Answer::binary(body),
                    _ => Answer::text(404, "404 page not found\n"),
                },
                Some(("", file)) => self.asset(file),
                _ => Answer::text(404, "404 page not found\n"),
            },
        }
    }

    fn asset(&self, file: &str) -> Answer {
        match file {
            KERNEL => return Answer::binary(Arc::clone(&self.release.kernel)),
            INITRAMFS => return Answer::binary(Arc::clone(&self.release.initramfs)),
            _ => {}
        }
        if let (Some(dir), Some(name)) = (&self.release_dir, file.strip_prefix("release/"))
            && !name.contains('/')
            && let Ok(bytes) = std::fs::read(dir.join(name))
        {
            return Answer::binary(bytes.into());
        }
        let path = Path::new(file);
        let inside = path.components().all(|part| matches!(part, std::path::Component::Normal(_)));
        let read = self.config.matchbox.as_ref().filter(|_| inside).and_then(|dir| {
            let whole = dir.join("assets").join(path).canonicalize().ok()?;
            whole.starts_with(dir.join("assets").canonicalize().ok()?).then(|| std::fs::read(whole).ok())?
        });
        read.map_or_else(|| Answer::text(404, "404 page not found\n"), |bytes| Answer::binary(bytes.into()))
    }

    /// For a machine that may boot and asks from its own address.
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
        let known = self.heard(mac, uuid);
        let Some(known) = known.filter(|known| known.uuid.is_none() || uuid.is_none() || known.uuid == uuid)
        else {
            return match self.hold(mac) {
                Some(_) => Answer::text(200, script::wait(mac, &self.config.base)),
                None => Answer::text(403, format!("{}\n", Refused::Unapproved)),
            };
        };
        if !self.config.proxy && known.address.is_some_and(|address| IpAddr::V4(address) != peer) {
            return Answer::text(403, format!("{}\n", Refused::Foreign));
        }
        // What DHCP heard of it counts where the request does not say it.
        let mut request = request.clone();
        for (key, value) in labels_of(&known) {
            let label = request.labels.entry(key).or_default();
            if label.is_empty() {
                *label = value;
            }
        }
        answer(&known, &request).unwrap_or_else(|reason| Answer::text(404, format!("{reason}\n")))
    }

    /// What a machine loads. Unless its profile names a config by itself, the kernel command line has the URL of the one
    /// that makes the machine a member, with a fresh secret.
    fn boot(&self, known: &Known, request: &Request) -> Result<Boot, String> {
        let base = &self.config.base;
        let selected = self.groups.choose(&request.labels).map_err(|error| error.to_string())?;
        let profile = selected.map(|(_, profile)| profile).filter(|profile| !profile.boot.kernel.is_empty());
        let secret = self
            .book(|book| {
                let secret = book.give_secret(known.mac, known.uuid, rand::random(), now());
                if let Some(known) = book.machines.get_mut(&known.mac) {
                    known.labels.clone_from(&request.labels);
                }
                secret
            })
            .ok_or("the book of machines is not there")?
            .map_err(|refused| refused.to_string())?;
        let config = format!("ignition.config.url={base}/ignition?secret={secret}");
        let Some(profile) = profile else {
            let install =
                selected.map(|(group, _)| crate::install::arguments(group)).transpose()?.unwrap_or_default();
            // The user's words go last: the last console is the one that init writes to.
            let args = format!("{} {config}{install} {}", self.release.cmdline.trim(), self.config.cmdline);
            let absolute = |path: &str| format!("{base}/assets/{path}");
            return Ok(Boot {
                kernel: absolute(KERNEL),
                initrds: vec![Initrd::parse(INITRAMFS, absolute)],
                args: args.trim().to_owned(),
            });
        };
        let absolute = |path: &str| {
            if path.starts_with('/') { format!("{base}{path}") } else { path.to_owned() }
        };
        let mut args = profile.boot.args.clone();
        if !args.iter().any(|arg| names_a_config(arg)) {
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

    /// The config of a machine's profile alone, for a profile whose kernel arguments ask for it.
    fn profile_ignition(&self, known: &Known, request: &Request) -> Result<Answer, String> {
        let text = self.template(request)?.ok_or("the machine's profile has no Ignition config")?;
        self.book(|book| book.served(known.mac, now()));
        Ok(Answer::ignition(text))
    }

    /// The Ignition config that the profile of this request has, if it has one.
    fn template(&self, request: &Request) -> Result<Option<String>, String> {
        let selected = self.groups.choose(&request.labels).map_err(|error| error.to_string())?;
        let Some((group, profile)) = selected.filter(|(_, profile)| !profile.ignition_id.is_empty()) else {
            return Ok(None);
        };
        self.groups.ignition(group, profile, request).map(Some).map_err(|error| error.to_string())
    }

    /// The open part of a config: where the secret part is, and what the profile adds.
    fn ignition(&self, secret: &str) -> Answer {
        let known = match self.book(|book| book.owner(secret, now()).cloned()) {
            Some(Ok(known)) => known,
            Some(Err(refused)) => return Answer::text(410, format!("{refused}\n")),
            None => return Answer::text(500, "the book of machines is not there\n"),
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
                tracing::warn!(mac = %known.mac, reason, "a machine got no config");
                return Answer::text(404, format!("{reason}\n"));
            }
        }
        Answer::json(&json!({ "ignition": { "version": "3.3.0", "config": { "merge": sources } } }))
    }

    /// The secret part, once.
    fn secret(&self, secret: &str) -> Answer {
        let gone = |refused: Refused| Answer::text(410, format!("{refused}\n"));
        let lost = || Answer::text(500, "the book of machines is not there\n");
        let known = match self.book(|book| book.owner(secret, now()).cloned()) {
            Some(Ok(known)) => known,
            Some(Err(refused)) => return gone(refused),
            None => return lost(),
        };
        // While the cluster cannot be asked the secret stays good: the machine comes again.
        let config = match self.host.config(&known) {
            Ok(config) => config,
            Err(reason) => {
                tracing::warn!(mac = %known.mac, reason, "a machine got no config");
                return Answer::text(500, format!("{reason}\n"));
            }
        };
        match self.book(|book| book.spend(secret, now())) {
            Some(Ok(_)) => Answer::json(&config),
            Some(Err(refused)) => gone(refused),
            None => lost(),
        }
    }

    fn book<T>(&self, work: impl FnOnce(&mut Inventory) -> T) -> Option<T> {
        let done = Inventory::update(&self.config.book, work);
        done.inspect_err(|error| tracing::warn!(%error, "the book of machines cannot be used")).ok()
    }
}

const KERNEL: &str = "vmlinuz";
const INITRAMFS: &str = "initramfs";

/// Whether a kernel argument says where the machine's config is: `ignition.config.url`, `flatcar.config.url`, or what
/// installers call it.
fn names_a_config(arg: &str) -> bool {
    let key = arg.split('=').next().unwrap_or_default();
    key.ends_with(".config.url") || key.ends_with(".ignition_url")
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
mod tests {
    use super::*;
    use crate::dhcp::tests::ask;

    const MAC: Mac = Mac([0x52, 0x54, 0, 0, 0, 1]);
    const MINE: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 20);

    struct Fixed;

    impl Host for Fixed {
        fn place(&self, _known: &Known) -> Result<(String, Ipv4Addr), String> {
            Ok(("metal1".into(), MINE))
        }

        fn config(&self, known: &Known) -> Result<Value, String> {
            Ok(json!({ "ignition": { "version": "3.3.0" }, "for": known.name }))
        }
    }

    /// A cluster that cannot be asked at first.
    struct Away(std::sync::atomic::AtomicBool);

    impl Host for Away {
        fn place(&self, known: &Known) -> Result<(String, Ipv4Addr), String> {
            Fixed.place(known)
        }

        fn config(&self, known: &Known) -> Result<Value, String> {
            match self.0.swap(false, std::sync::atomic::Ordering::SeqCst) {
                true => Err("nobody answers".into()),
                false => Fixed.config(known),
            }
        }
    }

    fn site(dir: &Path, any: bool) -> BootServer {
        site_of(dir, any, Box::new(Fixed))
    }

    fn site_of(dir: &Path, any: bool, host: Box<dyn Host>) -> BootServer {
        let config = Config {
            server: Ipv4Addr::new(10, 0, 0, 2),
            base: "http://10.0.0.2".into(),
            proxy: false,
            any,
            book: dir.join("pxe.json"),
            matchbox: Some(dir.to_owned()),
            loaders: vec![dir.to_owned()],
            cmdline: String::new(),
        };
        let release = Release {
            kernel: b"kernel"[..].into(),
            initramfs: b"initramfs"[..].into(),
            cmdline: "quiet".into(),
        };
        BootServer::new(config, Groups::load(dir).expect("no groups"), release, host)
    }

    fn body(answer: &Answer) -> String {
        String::from_utf8_lossy(&answer.body).into_owned()
    }

    #[test]
    fn an_unknown_machine_is_refused_until_it_is_approved() {
        let dir = tempfile::tempdir().expect("a directory");
        let site = site(dir.path(), false);
        let discover = ask(MAC, 1, &[(60, b"PXEClient"), (77, b"iPXE")]);
        assert!(site.dhcp(&discover).is_none());
        let target = format!("/ipxe?mac={MAC}");
        assert_eq!(site.http(&target, MINE.into()).status, 403);
        Inventory::update(&dir.path().join("pxe.json"), |book| book.approve(MAC, None, Approval::Always))
            .expect("approved");
        assert!(site.dhcp(&discover).is_some());
        assert_eq!(site.http(&target, MINE.into()).status, 200);
    }

    #[test]
    fn a_held_machine_asks_again_until_it_is_approved() {
        let dir = tempfile::tempdir().expect("a directory");
        let waiting = Ipv4Addr::new(10, 0, 0, 3);
        let site = site(dir.path(), false).holding(vec![waiting]);
        let discover = ask(MAC, 1, &[(60, b"PXEClient"), (77, b"iPXE")]);
        let offered = |site: &BootServer| site.dhcp(&discover).map(|offer| offer[16..20].to_vec());
        assert_eq!(offered(&site), Some(waiting.octets().to_vec()));
        let target = format!("/ipxe?mac={MAC}");
        let script = body(&site.http(&target, waiting.into()));
        assert!(script.contains(&format!("pxe approve {MAC}")) && script.contains("sleep 5"), "{script}");
        let known = || Inventory::read(&dir.path().join("pxe.json")).expect("a book").machines[&MAC].clone();
        assert!(known().held && known().name.is_none() && known().address.is_none());
        Inventory::update(&dir.path().join("pxe.json"), |book| book.approve(MAC, None, Approval::Always))
            .expect("approved");
        assert_eq!(offered(&site), Some(MINE.octets().to_vec()));
        assert!(body(&site.http(&target, MINE.into())).contains("kernel http://10.0.0.2/assets/vmlinuz"));
        assert!(!known().held);
    }

    #[test]
    fn a_proxy_answers_discovers_on_67_and_requests_on_4011() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut site = site(dir.path(), true);
        site.config.proxy = true;
        let firmware: [(u8, &[u8]); 2] = [(60, b"PXEClient:Arch:00007"), (93, &[0, 7])];
        let (discover, request) = (ask(MAC, 1, &firmware), ask(MAC, 3, &firmware));
        let kind = |answer: Option<Vec<u8>>| answer.map(|answer| answer[242]);
        assert_eq!(kind(site.dhcp_on(67, &discover)), Some(2), "an offer");
        assert_eq!(kind(site.dhcp_on(67, &request)), None, "it is meant for the network's own server");
        assert_eq!(kind(site.dhcp_on(4011, &request)), Some(5), "an acknowledgement");
        assert_eq!(kind(site.dhcp_on(4011, &discover)), Some(5));
    }

    #[test]
    fn firmware_of_another_architecture_gets_nothing_and_the_book_says_why() {
        let dir = tempfile::tempdir().expect("a directory");
        let site = site(dir.path(), true);
        assert!(site.dhcp(&ask(MAC, 1, &[(60, b"PXEClient"), (93, &[0, 11])])).is_none());
        let trouble =
            || Inventory::read(&dir.path().join("pxe.json")).expect("a book").machines[&MAC].trouble.clone();
        assert!(trouble().is_some_and(|trouble| trouble.contains("64-bit ARM")));
        assert!(site.dhcp(&ask(MAC, 1, &[(60, b"PXEClient"), (93, &[0, 7])])).is_some());
        assert_eq!(trouble(), None);
    }

    #[test]
    fn a_profile_that_names_its_config_gets_that_and_no_other() {
        let dir = tempfile::tempdir().expect("a directory");
        let write = |path: &str, text: &str| {
            let path = dir.path().join(path);
            std::fs::create_dir_all(path.parent().expect("a parent")).expect("a directory");
            std::fs::write(path, text).expect("written");
        };
        let args =
            r#"["flatcar.config.url=http://10.0.0.2/ignition?uuid=${uuid}&mac=${mac:hexhyp}","quiet"]"#;
        write(
            "profiles/os.json",
            &format!(
                r#"{{"id":"os","ignition_id":"os.ign","boot":{{"kernel":"/assets/k","initrd":["/assets/i"],"args":{args}}}}}"#
            ),
        );
        write(
            "profiles/member.json",
            r#"{"id":"member","ignition_id":"m.json","boot":{"kernel":"/assets/k"}}"#,
        );
        write("groups/os.json", r#"{"profile":"os"}"#);
        write("groups/member.json", r#"{"profile":"member","selector":{"serial":"a b"}}"#);
        write("ignition/os.ign", r#"{"ignition":{"version":"3.3.0"}}"#);
        write("ignition/m.json", r#"{"serial":"{{.serial}}"}"#);
        let site = site(dir.path(), true);
        let get = |target: &str| site.http(target, MINE.into());
        let script = body(&get(&format!("/ipxe?mac={MAC}&serial=1")));
        assert!(script.contains("mac=${mac:hexhyp} quiet\n") && !script.contains("secret="), "{script}");
        let config = get(&format!("/ignition?uuid=&mac={}", MAC.to_string().replace(':', "-")));
        assert_eq!((config.status, &*body(&config)), (200, r#"{"ignition":{"version":"3.3.0"}}"#));
        let foreign = site.http(&format!("/ignition?mac={MAC}"), IpAddr::from([10, 0, 0, 99]));
        assert_eq!(foreign.status, 403);
        // Another profile leaves the config to us; it is selected by what the machine said of itself.
        let script = body(&get(&format!("/ipxe?mac={MAC}&serial=a%20b")));
        let (_, secret) = script.split_once("ignition?secret=").expect("a secret");
        let open =
            body(&get(&format!("/ignition?secret={}", secret.split_whitespace().next().expect("digits"))));
        let encoded: String = r#"{"serial":"a b"}"#.bytes().map(|byte| format!("%{byte:02x}")).collect();
        assert!(open.contains(&encoded), "{open}");
    }

    #[test]
    fn the_way_from_script_to_secret_is_gone_once() {
        let dir = tempfile::tempdir().expect("a directory");
        let site = site(dir.path(), true);
        let target = format!("/ipxe?uuid=&mac={}", MAC.to_string().replace(':', "-"));
        let other = IpAddr::from([10, 0, 0, 99]);
        assert_eq!(site.http(&target, other).status, 403, "not from its address");
        let script = body(&site.http(&target, MINE.into()));
        assert!(script.contains("kernel http://10.0.0.2/assets/vmlinuz initrd=initramfs quiet"), "{script}");
        let url = script
            .split_whitespace()
            .find_map(|word| word.strip_prefix("ignition.config.url=http://10.0.0.2"));
        let open = site.http(url.expect("a config"), MINE.into());
        let open: Value = serde_json::from_slice(&open.body).expect("JSON");
        let source = open["ignition"]["config"]["merge"][0]["source"].as_str().expect("a source").to_owned();
        let source = source.strip_prefix("http://10.0.0.2").expect("ours");
        assert!(body(&site.http(source, MINE.into())).contains("metal1"));
        assert_eq!(site.http(source, MINE.into()).status, 410, "a secret is used once");
        assert_eq!(site.http("/ignition?mac=52:54:00:00:00:01", other).status, 403);
    }

    #[test]
    fn a_secret_stays_good_while_the_cluster_cannot_be_asked() {
        let dir = tempfile::tempdir().expect("a directory");
        let site = site_of(dir.path(), true, Box::new(Away(true.into())));
        let script = body(&site.http(&format!("/ipxe?mac={MAC}"), MINE.into()));
        let (_, secret) = script.split_once("ignition?secret=").expect("a secret");
        let source = format!("/secret?secret={}", secret.split_whitespace().next().expect("digits"));
        let statuses = [(); 3].map(|()| site.http(&source, MINE.into()).status);
        assert_eq!(statuses, [500, 200, 410]);
    }

    #[test]
    fn only_assets_are_files() {
        let dir = tempfile::tempdir().expect("a directory");
        std::fs::create_dir(dir.path().join("assets")).expect("a directory");
        std::fs::write(dir.path().join("assets/a"), "asset").expect("written");
        std::fs::write(dir.path().join("outside"), "secret").expect("written");
        let site = site(dir.path(), true);
        let get = |target: &str| site.http(target, MINE.into());
        assert_eq!(body(&get("/assets/a")), "asset");
        assert_eq!(body(&get("/assets/vmlinuz")), "kernel");
        for target in ["/assets/../outside", "/assets//outside", "/assets/", "/outside", "/loader/outside"] {
            assert_eq!(get(target).status, 404, "{target}");
        }
    }
}
