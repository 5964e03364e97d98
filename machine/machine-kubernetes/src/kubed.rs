//! Runs kubed on a manager over ssh, and uploads the Kubernetes programs.
//!
//! Files are sent uncompressed, and the machine checks only their lengths, because an emulated machine would take
//! longer to unpack or hash a file than to receive it. The length check suffices because the files arrive over ssh or
//! the workstation's loopback.

use std::path::Path;
use std::time::Duration;

use hostos_api::Arch;
use kube_core::layout::{self, UNIT};
use kube_core::{Installation, Status, Version};
use machine_core::driver::{DriverError, Event, Observer};
use machine_ssh::{Session, Target};
use stall_timeout::StallTimeout;
use tokio::io::AsyncRead;

use crate::offer::Offer;
use crate::{Programs, Result, could_not};

/// The `PATH` for commands. Hosts that run another operating system have our programs in `/opt/rmachine/bin`.
const PATH: &str = "/usr/bin:/bin:/opt/rmachine/bin";
const STORE: &str = "store Kubernetes' programs";
const COMMAND_TIMEOUT: Duration = Duration::from_secs(120);
const INSTALL_ATTEMPTS: usize = 3;
/// The time allowed from the last progress of an upload until the machine has stored the file.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(3600);
/// The script that inspects a machine. It prints the architecture and the memory, then the word `kubed` if kubed is
/// installed, and the word `rules` if kv's access rules protect Kubernetes' keys. A worker has no store to protect, so
/// it always prints `rules`.
const INSPECT: &str = "uname -m; grep MemTotal /proc/meminfo; command -v kubed >/dev/null && echo kubed; \
    test -e /etc/kv.env || test -e /var/lib/kv || echo rules; \
    rules=$(grep ^ETCD_CLIENT_CERT_RULES_FILE= /etc/kv.env | tail -n 1 | cut -d= -f2); \
    grep -qF /registry/ \"${rules:-/dev/null}\" && echo rules; true";

/// A running machine that has a member of the cluster's kv.
pub struct Manager {
    /// The machine's name.
    pub name: String,
    /// The machine's ssh server.
    pub target: Target,
    /// Whether the machine runs on the workstation, and so can reach the workstation's loopback address.
    pub is_local: bool,
    /// The observer that shows the machine's progress.
    pub observer: Box<dyn Observer>,
}

/// The facts that decide whether a machine can run Kubernetes.
pub(crate) struct Facts {
    pub(crate) arch: Option<Arch>,
    /// The memory that the machine's kernel leaves available, in MiB.
    pub(crate) memory: u32,
    pub(crate) has_kubed: bool,
    /// Whether the machine's kv denies workers and readers access to Kubernetes' keys.
    pub(crate) has_rules: bool,
}

/// An ssh session as root, for calling a manager's kubed.
pub(crate) struct Kubed<'a> {
    pub(crate) manager: &'a Manager,
    session: Session,
}

impl Manager {
    pub(crate) async fn connect(&self) -> Result<Kubed<'_>> {
        let session = Session::connect_as_root(&self.target).await;
        let failed =
            |error| DriverError::failed(format!("could not log in to `{}`", self.name)).source(error);
        Ok(Kubed { manager: self, session: session.map_err(failed)? })
    }

    pub(crate) fn step(&self, text: String) {
        self.observer.notice(Event::Step(text));
    }
}

impl Kubed<'_> {
    pub(crate) async fn inspect(&self) -> Result<Facts> {
        let printed = self.run("inspect the system", INSPECT).await?;
        let words: Vec<&str> = printed.split_whitespace().collect();
        let kibibytes = words.iter().find_map(|word| word.parse::<u64>().ok()).unwrap_or(0);
        Ok(Facts {
            arch: [Arch::Amd64, Arch::Arm64].into_iter().find(|arch| words.contains(&arch.uname())),
            memory: (kibibytes >> 10) as u32,
            has_kubed: words.contains(&"kubed"),
            has_rules: words.contains(&"rules"),
        })
    }

    pub(crate) async fn status(&self) -> Result<Status> {
        let printed = self.run("query Kubernetes", "kubed status").await?;
        serde_json::from_str(&printed).map_err(|error| self.failed("query Kubernetes").source(error))
    }

    pub(crate) async fn has_programs(&self, version: Version) -> Result<bool> {
        let command = format!("test -d {} && echo yes; true", layout::programs(version));
        Ok(self.run("look for Kubernetes", &command).await?.trim() == "yes")
    }

    /// Uploads the programs. The version's directory appears only when it is complete and synced to disk.
    pub(crate) async fn upload(&self, programs: &Programs, version: Version) -> Result<()> {
        let directory = layout::programs(version);
        let part = format!("{directory}.upload");
        let total: u64 = programs.files.values().filter_map(|path| Some(path.metadata().ok()?.len())).sum();
        self.manager.step(format!("copying Kubernetes {version} ({} MB)", total / 1_000_000));
        self.run(STORE, &format!("rm -rf {part} && umask 022 && mkdir -p {part}/lib")).await?;
        for (name, path) in &programs.files {
            if let Err(error) = self.copy(path, &format!("{part}/{name}")).await {
                // Remove the partial upload, because the disk may be full. If the connection was lost instead, the next
                // upload cleans up.
                let _ = self.run(STORE, &format!("rm -rf {part}")).await;
                return Err(error);
            }
        }
        // kubed may have fetched the programs from another manager meanwhile.
        let finish =
            format!("sync && if test -d {directory}; then rm -rf {part}; else mv {part} {directory}; fi");
        self.run_with(STORE, &finish, &mut tokio::io::empty(), UPLOAD_TIMEOUT).await.map(drop)
    }

    async fn copy(&self, path: &Path, to: &str) -> Result<()> {
        let mut file = tokio::fs::File::open(path).await.map_err(could_not("read", path))?;
        let size = file.metadata().await.map_err(could_not("read", path))?.len();
        let finish = format!("chmod 755 {to} && test $(stat -c %s {to}) = {size}");
        // The machine's firewall may block the download. The file is then sent over ssh.
        if self.manager.is_local && self.fetch(path, to, &finish).await.is_ok() {
            return Ok(());
        }
        let command = format!("rm -f {to} && cat > {to} && {finish}");
        self.run_with(STORE, &command, &mut file, UPLOAD_TIMEOUT).await.map(drop)
    }

    /// Makes a local machine download a file from the workstation, and then run the command `finish`.
    async fn fetch(&self, path: &Path, to: &str, finish: &str) -> Result<()> {
        let failed = could_not("offer", path);
        let offer = Offer::open().await.map_err(&failed)?;
        let url = offer.url(hostos_api::workstation::ADDRESS).map_err(&failed)?;
        let command = format!("no_proxy='*' curl -fsS --connect-timeout 5 {url} > {to} && {finish}");
        let stall = StallTimeout::new(COMMAND_TIMEOUT);
        let served = async { offer.serve(path, &stall).await.map_err(&failed) };
        let mut input = tokio::io::empty();
        let received = self.run_with(STORE, &command, &mut input, UPLOAD_TIMEOUT);
        let copied = stall.run(async { tokio::try_join!(served, received) }).await;
        copied.map_err(|stalled| failed(stalled.into()))?.map(drop)
    }

    pub(crate) async fn install(&self, installation: &Installation) -> Result<()> {
        let input = serde_json::to_vec(installation).expect("an installation is plain JSON");
        let install = async || {
            self.run_with("install Kubernetes", "kubed install", &mut input.as_slice(), COMMAND_TIMEOUT).await
        };
        // Retry, because a busy kv may be electing a leader. The command is safe to repeat, and fails quickly if it is
        // refused.
        for _ in 1..INSTALL_ATTEMPTS {
            if install().await.is_ok() {
                return Ok(());
            }
        }
        install().await.map(drop)
    }

    /// Returns the systemd unit of a component that [`Status::problems`] names, and the last lines of that unit's log.
    pub(crate) async fn log(&self, part: &str) -> (String, Vec<String>) {
        let program = layout::Program::ALL.into_iter().find(|program| program.name() == part);
        let program = program.or((part == "node").then_some(layout::Program::Kubelet));
        let unit = program.map_or_else(|| UNIT.to_owned(), layout::Program::unit);
        let log = self.run("read a log", &format!("journalctl -u {unit} -n 8 -o cat --no-pager")).await;
        (unit, log.unwrap_or_default().lines().map(|line| line.chars().take(300).collect()).collect())
    }

    pub(crate) async fn run(&self, action: &str, command: &str) -> Result<String> {
        self.run_with(action, command, &mut tokio::io::empty(), COMMAND_TIMEOUT).await
    }

    async fn run_with(
        &self,
        action: &str,
        command: &str,
        input: &mut (dyn AsyncRead + Send + Unpin),
        limit: Duration,
    ) -> Result<String> {
        let command = format!("export PATH=$PATH:{PATH}; {command}");
        let timeout = StallTimeout::new(limit);
        let ended = timeout.run(self.session.output_from(&command, &mut timeout.watch(input))).await;
        let ended = ended
            .map_err(|_| self.failed(action).source(format!("no answer within {} s", limit.as_secs())))?;
        let (exit, output, errors) = ended.map_err(|error| self.failed(action).source(error))?;
        if exit.code() == 0 {
            return Ok(String::from_utf8_lossy(&output).into_owned());
        }
        let errors = String::from_utf8_lossy(&errors);
        let reason =
            errors.rsplit_once("error: ").filter(|(before, _)| before.is_empty() || before.ends_with('\n'));
        Err(self.failed(action).source(match reason.map_or(&*errors, |(_, reason)| reason).trim() {
            "" => format!("its command ended with status {}", exit.code()),
            reason => reason.to_owned(),
        }))
    }

    fn failed(&self, action: &str) -> DriverError {
        DriverError::failed(format!("could not {action} on `{}`", self.manager.name))
    }
}
