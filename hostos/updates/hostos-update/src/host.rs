//! The machine's files and sockets. All are below one root, which tests replace with a directory.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context as _, Result};
use hostos_api::update::Status;
use machine_release::PublicKey;
use replace_file::Durability;
use tokio::runtime::Runtime;
use unit_file::Zone;
use units_api::{Method, ShutdownAction};
use update_core::{Boot, Settings, paths};

pub(crate) const SETTINGS: &str = "/etc/rmachine/update.conf";
/// The file with the release keys that the machine's owner trusts. These keys replace the image's keys instead of
/// adding to them, so that the owner can revoke a key.
pub(crate) const OWN_KEYS: &str = "/etc/rmachine/update-keys.pem";
/// The cluster's versions of those two files, as the fields `settings` and `keys`. fleetd writes it.
pub(crate) const OF_CLUSTER: &str = "/var/lib/fleet/tls/updates.json";
pub(crate) const IMAGE_KEYS: [&str; 2] = ["/usr/lib/rmachine/release.pub", "/usr/lib/rmachine/spare.pub"];
const STATUS: &str = "/run/hostos/update-status.json";
const SUPERVISOR_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct Host {
    root: PathBuf,
    pub(crate) runtime: Runtime,
}

impl Host {
    pub(crate) fn at(root: impl Into<PathBuf>) -> Result<Self> {
        Ok(Self {
            root: root.into(),
            runtime: tokio::runtime::Builder::new_current_thread().enable_all().build()?,
        })
    }

    pub(crate) fn path(&self, absolute: &str) -> PathBuf {
        self.root.join(absolute.trim_start_matches('/'))
    }

    pub(crate) fn state_file(&self, name: &str) -> PathBuf {
        self.path(paths::STATE_DIRECTORY).join(name)
    }

    /// The trimmed text of a file of the system; empty if it is missing.
    pub(crate) fn read(&self, path: &str) -> String {
        fs::read_to_string(self.path(path)).unwrap_or_default().trim().to_owned()
    }

    pub(crate) fn name(&self) -> String {
        self.read("/proc/sys/kernel/hostname")
    }

    pub(crate) fn machine_id(&self) -> String {
        self.read("/etc/machine-id")
    }

    /// Reads the current time zone, which may change while the daemon runs.
    pub(crate) fn time_zone(&self) -> Zone {
        Zone::from_tzif(&fs::read(self.path("/etc/localtime")).unwrap_or_default())
    }

    pub(crate) fn boot(&self) -> Result<Boot> {
        Boot::parse(&self.read("/proc/cmdline")).context(
            "this machine did not boot from its own disk; update it with `rmachine upgrade` or through its PXE server, \
             or run `hostos install`",
        )
    }

    pub(crate) fn settings(&self) -> Result<Settings> {
        let text = self.user_file(SETTINGS)?.unwrap_or_default();
        let own = Settings::parse(&text).context(SETTINGS)?;
        match self.cluster_file("settings") {
            // The later of two lines for the same setting counts.
            Some(shared) => Settings::parse(&format!("{shared}\n{text}")).context(OF_CLUSTER),
            None => Ok(own),
        }
    }

    /// Returns a field of [`OF_CLUSTER`]. A machine that has its own source ignores the cluster's settings and keys.
    fn cluster_file(&self, field: &str) -> Option<String> {
        let shared: serde_json::Value = serde_json::from_str(&self.read(OF_CLUSTER)).ok()?;
        let own = Settings::parse(&self.user_file(SETTINGS).ok()?.unwrap_or_default()).ok()?;
        if own.source.is_some() { None } else { shared[field].as_str().map(str::to_owned) }
    }

    pub(crate) fn trusted_keys(&self) -> Result<Vec<PublicKey>> {
        match self.user_file(OWN_KEYS)?.or_else(|| self.cluster_file("keys")) {
            Some(text) => PublicKey::parse_all(&text).context(OWN_KEYS),
            None => {
                Ok(IMAGE_KEYS.iter().filter_map(|path| PublicKey::parse(&self.read(path)).ok()).collect())
            }
        }
    }

    pub(crate) fn user_file(&self, path: &str) -> Result<Option<String>> {
        match text_input::read(self.path(path)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            result => result.map(Some).with_context(|| format!("cannot read {path}")),
        }
    }

    /// The status as last written; any user may read it.
    pub(crate) fn status(&self) -> Result<Status> {
        self.boot()?;
        let status = serde_json::from_str(&self.read(STATUS)).ok();
        status.context("the updater has not started yet; see `systemctl status hostos-update`")
    }

    pub(crate) fn set_status(&self, status: &Status) -> Result<()> {
        replace(&self.path(STATUS), &serde_json::to_vec(status)?)
    }

    /// Shows a line on the consoles, if there are any.
    pub(crate) fn announce(&self, line: &str) {
        if hostos_stage1::console::say_below(&self.path("/"), &format!("rmachine: {line}")) {
            return;
        }
        let console =
            File::options().append(true).custom_flags(nix::libc::O_NOCTTY).open(self.path("/dev/console"));
        // The journal has the line too.
        let _ = console.and_then(|mut console| console.write_all(format!("rmachine: {line}\n").as_bytes()));
    }

    pub(crate) fn supervisor(&self) -> Result<units_api::Client> {
        Ok(units_api::Client::connect(&self.path(units_api::SOCKET), Some(SUPERVISOR_TIMEOUT))?)
    }

    /// Runs `systemctl reboot` or `poweroff` after a short delay, so that an ssh client still receives this program's
    /// exit code.
    pub(crate) fn shut_down_soon(&self, verb: &str) -> Result<()> {
        let mut shell = Command::new("/bin/sh");
        shell
            .args(["-c", r#"trap '' HUP; sleep 2; exec "$0" "$1""#])
            .arg(self.path("/usr/bin/systemctl"))
            .arg(verb);
        shell.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).process_group(0);
        shell.spawn().map(drop).with_context(|| format!("cannot shut down; run `systemctl {verb}`"))
    }

    pub(crate) fn restart(&self, reason: &str) -> Result<()> {
        self.supervisor()?
            .call(Method::Shutdown { action: ShutdownAction::Reboot, reason: reason.to_owned() })?;
        Ok(())
    }
}

/// Returns the current time in seconds since 1970.
pub(crate) fn now() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()
}

/// Replaces a file atomically and durably.
pub(crate) fn replace(path: &Path, bytes: &[u8]) -> Result<()> {
    let write = || {
        fs::create_dir_all(replace_file::directory_of(path))?;
        let temporary = replace_file::unique_temporary(path);
        replace_file::replace_via(&temporary, path, 0o644, Durability::Synced, |file| file.write_all(bytes))
    };
    write().with_context(|| format!("cannot write {}", path.display()))
}
