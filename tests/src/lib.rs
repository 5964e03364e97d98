//! The harness of the system tests. Each test gets its own store, calls `rmachine` as a user would, and has its
//! machines removed at the end.

mod config;
mod console;
mod debian;
pub mod joined;
pub mod lan;
mod plain;
mod refusal;
mod registry;
mod release;
mod user;
mod web;

use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

#[doc(hidden)]
pub use Outcome as Ran;
use anyhow::{Context, Result, bail};
pub use config::{Config, data_url};
pub use console::Console;
pub use debian::{debian_root, debian_tar};
pub use iso9660::iso;
pub use plain::{Plain, Running};
pub use refusal::{Refusal, bad_config, refusal};
pub use registry::{Registry, busybox, busybox_for};
pub use release::Release;
use test_kit::{Observation, Wait};
pub use web::Web;

/// The environment variables for the tests' machines. They make machines small, since tests run in parallel. They also
/// turn off overload detection, so that the load of other tests does not lengthen a cluster's timeouts.
const SMALL_MACHINES: [(&str, &str); 3] =
    [("QEMU_MEMORY", "1024"), ("QEMU_CPU_COUNT", "1"), ("RMACHINE_OVERLOADED", "0")];

/// Whether an [`eventually`] of this test has failed. nextest runs each test in a process of its own.
static HAS_TIMED_OUT: AtomicBool = AtomicBool::new(false);

/// A workstation with an empty store. Dropping it removes every machine in the store, and prints their journals after a
/// panic or a timeout.
pub struct Workstation {
    store: PathBuf,
    user: Option<user::User>,
    _dir: tempfile::TempDir,
}

/// The result of a command.
#[derive(Debug)]
pub struct Outcome {
    /// The exit code, or `None` if a signal ended the command.
    pub code: Option<i32>,
    /// The command's standard output.
    pub stdout: String,
    /// The command's standard error.
    pub stderr: String,
    /// How long the command took.
    pub took: Duration,
}

impl Workstation {
    /// Creates a workstation with an empty store.
    ///
    /// # Errors
    /// A temporary directory cannot be created.
    pub fn new() -> Result<Self> {
        let dir = tempfile::Builder::new().prefix("rmachine-").tempdir().context("no place for a store")?;
        Ok(Self { store: dir.path().to_owned(), user: None, _dir: dir })
    }

    /// Creates a workstation whose rmachine runs as an ordinary user, with the store in that user's home directory.
    ///
    /// # Errors
    /// The disk is full, or rmachine, the image or the current Docker client is missing.
    pub fn unprivileged() -> Result<Self> {
        let dir = tempfile::Builder::new().prefix("rmachine-").tempdir().context("no place for a home")?;
        let user = user::User::new(dir.path())?;
        Ok(Self { store: user.home.join(".rmachine"), user: Some(user), _dir: dir })
    }

    /// Installs the archive of a release as the ordinary user, whose commands use that release from then on.
    ///
    /// # Errors
    /// There is no archive in `packages`, or the workstation is not [`Self::unprivileged`].
    pub fn install(&mut self, packages: &Path) -> Result<()> {
        self.user.as_mut().context("the workstation has no ordinary user")?.install(packages)
    }

    /// Returns the ordinary user's home directory. Like all methods that concern the ordinary user, it requires a
    /// workstation created by [`Self::unprivileged`].
    #[must_use]
    pub fn home(&self) -> &Path {
        &self.user().home
    }

    /// Gives the ordinary user kubectl and Helm, and returns a directory for `--kubernetes-dir`.
    ///
    /// # Errors
    /// Kubernetes' programs are not installed.
    pub fn add_kubernetes(&self) -> Result<PathBuf> {
        self.user().add_kubernetes()
    }

    /// Makes the ordinary user's machines run on the QEMU release `name`: `qemu-7`, `qemu-10` or `qemu-11`.
    ///
    /// # Errors
    /// That QEMU is not among the installed reference programs.
    pub fn use_qemu(&self, name: &str) -> Result<()> {
        self.user().use_qemu(name)
    }

    /// Lets the ordinary user create arm64 machines.
    ///
    /// # Errors
    /// There is no image for arm64.
    pub fn add_arm64(&self) -> Result<()> {
        self.user().add_neighbour(Release::arm64()?.dir())
    }

    /// Gives the ordinary user the image for real computers.
    ///
    /// # Errors
    /// There is no `metal` image.
    pub fn add_metal(&self) -> Result<()> {
        self.user().add_neighbour(Release::metal()?.dir())
    }

    /// Lets the ordinary user run `rmachine fleetctl` and `rmachine kvctl`.
    ///
    /// # Errors
    /// There is no `hostbox` beside `RMACHINE_BIN`.
    pub fn add_cluster_clients(&self) -> Result<()> {
        self.user().add_neighbour(&rmachine_under_test().with_file_name("hostbox"))
    }

    /// The ordinary user's id.
    #[must_use]
    pub fn uid(&self) -> u32 {
        self.user().id
    }

    /// Builds a command that runs as the ordinary user, in the home directory and with a clean environment.
    #[must_use]
    pub fn as_user(&self, program: &str) -> Command {
        self.user().command(program)
    }

    /// Runs a script as the ordinary user, whose `docker` is the current client with buildx and compose.
    ///
    /// # Errors
    /// A command in the script fails.
    pub fn sh(&self, script: &str) -> Result<String> {
        ran(self.as_user("sh").args(["-ec", script]))?.stdout_if_ok(script)
    }

    fn user(&self) -> &user::User {
        self.user.as_ref().expect("the workstation was created by `Workstation::unprivileged`")
    }

    /// Returns the path of the workstation's store.
    #[must_use]
    pub fn store(&self) -> &Path {
        &self.store
    }

    /// The directory of a machine in the store.
    #[must_use]
    pub fn machine_dir(&self, name: &str) -> PathBuf {
        self.store().join("machines").join(name)
    }

    /// Builds the command `rmachine WORDS…` without starting it.
    #[must_use]
    pub fn command(&self, words: &[&str]) -> Command {
        let mut command = match &self.user {
            Some(user) => user.command(user.rmachine()),
            None => Command::new(rmachine_under_test()),
        };
        command.envs(SMALL_MACHINES).arg("-s").arg(self.store()).args(words).stdin(Stdio::null());
        command
    }

    /// Runs `rmachine WORDS…` and returns its outcome, whatever the exit code.
    ///
    /// # Errors
    /// The command cannot be started.
    pub fn try_rmachine(&self, words: &[&str]) -> Result<Outcome> {
        ran(&mut self.command(words))
    }

    /// Runs `rmachine WORDS…` and returns its standard output.
    ///
    /// # Errors
    /// The command's exit code is not 0. The error includes its output.
    pub fn rmachine(&self, words: &[&str]) -> Result<String> {
        self.try_rmachine(words)?.stdout_if_ok(&format!("rmachine {}", words.join(" ")))
    }

    /// Runs the stock docker client against a machine, as `eval $(rmachine env NAME)` sets it up.
    ///
    /// # Errors
    /// The command's exit code is not 0. The error includes its output.
    pub fn docker(&self, machine: &str, words: &[&str]) -> Result<String> {
        let env = self.rmachine(&["env", "--shell", "sh", machine])?;
        let mut command = self.user.as_ref().map_or_else(|| Command::new("sh"), |user| user.command("sh"));
        command
            .arg("-c")
            .arg(format!("{env}\nexec docker \"$@\""))
            .arg("docker")
            .args(words)
            .stdin(Stdio::null());
        ran(&mut command)?.stdout_if_ok(&format!("docker {}", words.join(" ")))
    }

    /// Runs a command as `root` on a machine, with the stock ssh client.
    ///
    /// # Errors
    /// The command's exit code is not 0. The error includes its output.
    pub fn as_root(&self, machine: &str, command: &str) -> Result<String> {
        let port = self.rmachine(&["inspect", "--format", "{{.Driver.SSHPort}}", machine])?;
        let mut client = stock_client("ssh", &self.machine_dir(machine).join("id_ed25519"));
        client.args(["-p", port.trim(), "root@127.0.0.1", command]);
        ran(&mut client)?.stdout_if_ok(command)
    }

    /// Sends a command to the machine's QEMU.
    ///
    /// # Errors
    /// QEMU does not execute the command.
    pub fn qmp(&self, machine: &str, name: &str, arguments: &serde_json::Value) -> Result<()> {
        use std::io::{BufRead as _, BufReader, Write as _};
        let path = self.machine_dir(machine).join("query.sock");
        let mut stream = std::os::unix::net::UnixStream::connect(&path)
            .with_context(|| format!("no QEMU at {}", path.display()))?;
        stream.set_read_timeout(Some(Duration::from_secs(10)))?;
        let mut lines = BufReader::new(stream.try_clone()?).lines();
        // An event may precede the greeting.
        while !lines.next().context("no greeting")??.contains("\"QMP\"") {}
        for command in [
            serde_json::json!({ "execute": "qmp_capabilities" }),
            serde_json::json!({ "execute": name, "arguments": arguments }),
        ] {
            writeln!(stream, "{command}")?;
            loop {
                let line = lines.next().context("QEMU ended")??;
                if line.contains("\"error\"") {
                    bail!("QEMU says {line}");
                }
                if line.contains("\"return\"") {
                    break;
                }
            }
        }
        Ok(())
    }

    /// The process id of the machine's QEMU.
    ///
    /// # Errors
    /// The machine has no pid file.
    pub fn qemu_pid(&self, machine: &str) -> Result<i32> {
        let path = self.machine_dir(machine).join("qemu.pid");
        let text = std::fs::read_to_string(&path).with_context(|| format!("no {}", path.display()))?;
        text.trim().parse().with_context(|| format!("`{}` is not a valid process id", text.trim()))
    }
}

impl Drop for Workstation {
    fn drop(&mut self) {
        let Ok(names) = self.rmachine(&["ls", "-q"]) else { return };
        if HAS_TIMED_OUT.load(Ordering::Relaxed) || std::thread::panicking() {
            for name in names.lines() {
                let journal = self.as_root(name, "timeout 20 journalctl -n 300");
                eprintln!("---- journal of {name}\n{}", journal.unwrap_or_else(|error| format!("{error:#}")));
            }
        }
        for name in names.lines() {
            if let Err(error) = self.rmachine(&["rm", "-f", name]) {
                eprintln!("{name} could not be removed: {error:#}");
            }
        }
    }
}

impl Outcome {
    /// Returns the standard output if the command succeeded.
    ///
    /// # Errors
    /// The command's exit code is not 0.
    pub fn stdout_if_ok(self, shown: &str) -> Result<String> {
        if self.code == Some(0) {
            return Ok(self.stdout);
        }
        bail!("`{shown}` ended with {:?}\nstdout: {}\nstderr: {}", self.code, self.stdout, self.stderr)
    }
}

/// Builds a command for OpenSSH's `ssh`, `scp` or `sftp` that uses this key and ignores the user's settings.
#[must_use]
pub fn stock_client(program: &str, key: &Path) -> Command {
    let mut command = Command::new(program);
    command.arg("-i").arg(key).args(["-F", "none"]).stdin(Stdio::null());
    let quiet = ["BatchMode=yes", "LogLevel=ERROR", "IdentitiesOnly=yes", "ConnectTimeout=20"];
    for option in quiet.iter().chain(&["StrictHostKeyChecking=no", "UserKnownHostsFile=/dev/null"]) {
        command.args(["-o", option]);
    }
    command
}

/// Runs a command to its end.
///
/// # Errors
/// The command cannot be started.
pub fn ran(command: &mut Command) -> Result<Outcome> {
    let began = Instant::now();
    let Output { status, stdout, stderr } =
        command.output().with_context(|| format!("could not start {:?}", command.get_program()))?;
    Ok(Outcome {
        code: status.code(),
        stdout: String::from_utf8_lossy(&stdout).into_owned(),
        stderr: String::from_utf8_lossy(&stderr).into_owned(),
        took: began.elapsed(),
    })
}

/// Polls until the condition holds or `limit` has passed.
///
/// The pauses between polls grow, because each poll takes CPU time from the emulated machines that the test is waiting
/// for.
///
/// # Errors
/// The condition does not hold within the limit.
pub fn eventually<O: Observation>(what: &str, limit: Duration, is_so: impl FnMut() -> O) -> Result<()> {
    poll(Wait::up_to(limit).backing_off_ms(100, 1000, 4), what, is_so)
}

/// Polls like [`eventually`], at the intervals of `wait`.
pub fn poll<O: Observation>(wait: Wait, what: &str, is_so: impl FnMut() -> O) -> Result<()> {
    wait.try_until(what, is_so).inspect_err(|_| HAS_TIMED_OUT.store(true, Ordering::Relaxed))?;
    Ok(())
}

/// The image that machines of these tests boot.
#[must_use]
pub fn image() -> Option<PathBuf> {
    if let Some(dir) = std::env::var_os("RMACHINE_IMAGE") {
        return Some(dir.into());
    }
    let program = std::env::current_exe().ok()?;
    let built = |dir: &Path| [dir.join("image/vm"), dir.join("target/image/vm")];
    program.ancestors().flat_map(built).find(|dir| dir.join("manifest.json").exists())
}

/// Returns the processes whose command line contains `word`, even as part of a longer word.
#[must_use]
pub fn processes_naming(word: &str) -> Vec<i32> {
    let Ok(entries) = std::fs::read_dir("/proc") else { return Vec::new() };
    let pids = entries.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let names_it = |pid: &i32| {
        let line = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        String::from_utf8_lossy(&line).contains(word)
    };
    pids.filter(names_it).collect()
}

/// Connects to a server and reads the first `count` bytes that it sends.
///
/// # Errors
/// The connection fails, or fewer bytes arrive within ten seconds.
pub fn first_bytes(address: &str, count: usize) -> Result<Vec<u8>> {
    use std::io::Read as _;
    let mut stream = std::net::TcpStream::connect(address).with_context(|| format!("no {address}"))?;
    stream.set_read_timeout(Some(Duration::from_secs(10)))?;
    let mut bytes = vec![0; count];
    stream.read_exact(&mut bytes).with_context(|| format!("{address} says nothing"))?;
    Ok(bytes)
}

/// The SHA-256 of a file, by Debian's own tool.
///
/// # Errors
/// The file cannot be read.
pub fn sha256(path: &Path) -> Result<String> {
    let sum = ran(Command::new("sha256sum").arg(path))?.stdout_if_ok("sha256sum")?;
    Ok(sum.split(' ').next().unwrap_or_default().to_owned())
}

/// The machines of a test cluster, with helpers to control them.
pub struct Cluster {
    /// The workstation whose store holds the cluster.
    pub here: Workstation,
    /// The cluster's name.
    pub name: &'static str,
}

impl Cluster {
    /// Creates a cluster with a single command. `more` holds further flags of `create`.
    ///
    /// # Errors
    /// `rmachine create` fails.
    pub fn create(name: &'static str, machines: &[&str], more: &[&str]) -> Result<Self> {
        let here = Workstation::new()?;
        let mut words = vec!["create", "-d", "qemu", "--qemu-memory", "512", "--timeout", "300"];
        words.extend(["--cluster", name]);
        words.extend(more);
        words.extend(machines);
        here.rmachine(&words)?;
        Ok(Self { here, name })
    }

    /// Runs `rmachine fleetctl -- WORDS…`.
    ///
    /// # Errors
    /// The command's exit code is not 0. The error includes its output.
    pub fn fleetctl(&self, words: &[&str]) -> Result<String> {
        self.here.rmachine(&[&["fleetctl", "--cluster", self.name, "--"], words].concat())
    }

    /// Runs `rmachine kvctl -- WORDS…`.
    ///
    /// # Errors
    /// The command's exit code is not 0. The error includes its output.
    pub fn kvctl(&self, words: &[&str]) -> Result<String> {
        self.here.rmachine(&[&["kvctl", "--cluster", self.name, "--"], words].concat())
    }

    /// Whether `rmachine status` finds nothing wrong with the cluster.
    #[must_use]
    pub fn is_healthy(&self) -> bool {
        // Print the error, so that a failing test shows why the cluster is unhealthy.
        self.here
            .rmachine(&["status", "--cluster", self.name])
            .inspect_err(|error| eprintln!("{error:#}"))
            .is_ok()
    }

    /// The name of the machine that a unit is active on.
    #[must_use]
    pub fn machine_of(&self, unit: &str) -> Option<String> {
        let words = ["status", "--cluster", self.name, "--format", "json"];
        let seen: serde_json::Value =
            serde_json::from_str(&self.here.try_rmachine(&words).ok()?.stdout).ok()?;
        let units = seen["Units"].as_array()?;
        let state = units.iter().find(|it| it["name"] == unit && it["systemdActiveState"] == "active")?;
        let machines = seen["Machines"].as_array()?;
        let found = machines.iter().find(|it| it["Id"] == state["machineID"])?;
        Some(found["Name"].as_str()?.to_owned())
    }

    /// Pulls a machine's plug: SIGKILL to its QEMU.
    ///
    /// # Errors
    /// The machine is not running.
    pub fn pull_the_plug(&self, machine: &str) -> Result<()> {
        let pid = self.here.qemu_pid(machine)?.to_string();
        ran(Command::new("kill").args(["-9", &pid]))?.stdout_if_ok("kill").map(drop)
    }

    /// Cuts a machine off the cluster's switch, or connects it again.
    ///
    /// # Errors
    /// QEMU does not execute the command.
    pub fn link(&self, machine: &str, up: bool) -> Result<()> {
        self.here.qmp(machine, "set_link", &serde_json::json!({ "name": "net1", "up": up }))
    }

    /// Writes a unit file and returns its path.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn unit_file(&self, name: &str, text: &str) -> Result<String> {
        let path = self.here.store().join(name);
        std::fs::write(&path, text)?;
        Ok(path.display().to_string())
    }
}

/// The program that `cargo xtask test` has built. An installed `rmachine` is never used, because it may be any release.
fn rmachine_under_test() -> PathBuf {
    let path = std::env::var_os("RMACHINE_BIN");
    path.expect("run system tests with `cargo xtask test --system NAME`, or set RMACHINE_BIN").into()
}
