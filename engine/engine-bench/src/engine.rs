//! Runs an engine with its own network namespace, mount namespace and directories.
//!
//! engined and dockerd take the same flags, so they are started in the same way. Podman serves the same API.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::os::fd::AsRawFd as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use nix::sched::{CloneFlags, setns};
use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::Pid;
use serde_json::{Value, json};

use crate::http::{Body, Client};

/// How long to wait for an engine to start or to stop.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A running engine.
pub(crate) struct Engine {
    dir: PathBuf,
    child: Child,
    /// The engine's network namespace. It is opened right after startup, because Podman's main thread may later enter a
    /// container's namespace and stay there.
    network: Option<File>,
    ended: bool,
}

impl Engine {
    /// Starts `program` with its directories below `dir`, and waits until it answers.
    pub(crate) fn start(program: &Path, dir: &Path, subnet: &str) -> Result<Self> {
        fs::create_dir_all(dir)?;
        fs::write(dir.join("daemon.json"), "{}")?;
        let script = "exec \"$2\" \
            --data-root \"$1/root\" --exec-root \"$1/exec\" -p \"$1/pid\" -H \"unix://$1/sock\" \
            --config-file \"$1/daemon.json\" --bip \"$3\" --dns \"${3%/*}\"";
        Self::spawn(program, dir, script, subnet.as_ref())
    }

    /// Starts Podman. `program` must be the `usr/bin/podman` of an unpacked directory tree. That tree's programs,
    /// libraries and settings are overlaid on the host's `/usr` and `/etc`.
    pub(crate) fn start_podman(program: &Path, dir: &Path) -> Result<Self> {
        let tree = program.ancestors().nth(3).context("Podman is not in the usr/bin of an unpacked tree")?;
        fs::create_dir_all(dir)?;
        let insecure =
            format!("[[registry]]\nlocation = \"{}\"\ninsecure = true\n", crate::registry::ADDRESS);
        fs::write(dir.join("registries.conf"), insecure)?;
        // crun refuses a hybrid of cgroup versions.
        let script = r#"
            for top in /usr /etc; do mount -t overlay -o "lowerdir=$3$top:$top" overlay $top; done
            for state in /run /dev/shm /var/lib; do mount -t tmpfs state $state; done
            if mountpoint -q /sys/fs/cgroup/unified; then umount /sys/fs/cgroup/unified; fi
            export TMPDIR="$1" CONTAINERS_REGISTRIES_CONF="$1/registries.conf"
            exec /usr/bin/podman --root "$1/root" --runroot "$1/exec/run" --tmpdir "$1/exec/tmp" \
                --network-config-dir "$1/networks" --runtime crun --storage-driver overlay \
                --cgroup-manager cgroupfs --events-backend file system service --time 0 "unix://$1/sock""#;
        Self::spawn(program, dir, script, tree.as_os_str())
    }

    /// Starts an engine through `script`, which gets `dir`, `program` and `more` as its arguments.
    fn spawn(program: &Path, dir: &Path, script: &str, more: &OsStr) -> Result<Self> {
        fs::create_dir_all(dir.join("exec"))?;
        let log = File::create(dir.join("log"))?;
        // Keep the state of running containers on a tmpfs, as it would be in `/run`.
        let script = format!("set -e; ip link set lo up; mount -t tmpfs exec \"$1/exec\"; cd /\n{script}");
        // An unpacked dockerd comes with its own containerd, in the `bin` directory next to its `sbin` directory.
        let beside = program.parent().filter(|parent| parent.ends_with("sbin"));
        let usual = std::env::var_os("PATH").unwrap_or_default();
        let own = beside.into_iter().flat_map(|sbin| [sbin.with_file_name("bin"), sbin.to_owned()]);
        let child = daemon("unshare")
            .env("PATH", std::env::join_paths(own.chain(std::env::split_paths(&usual)))?)
            .args(["-n", "-m", "--propagation", "private", "sh", "-c", &script, "sh"])
            .args([dir.as_os_str(), program.as_os_str(), more])
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .process_group(0)
            .spawn()
            .context("could not run setpriv; is util-linux there?")?;
        let mut engine = Self { dir: dir.to_owned(), child, network: None, ended: false };
        engine.await_ready(program)?;
        engine.network = Some(File::open(format!("/proc/{}/ns/net", engine.pid()))?);
        Ok(engine)
    }

    fn await_ready(&mut self, program: &Path) -> Result<()> {
        let end = Instant::now() + TIMEOUT;
        while Instant::now() < end {
            if self.client().call("GET", "/version", Body::Nothing).is_ok() {
                return Ok(());
            }
            if let Some(status) = self.child.try_wait()? {
                self.ended = true;
                bail!("{} ended with {status}: {}", program.display(), self.log());
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        bail!("{} did not answer within {TIMEOUT:?}: {}", program.display(), self.log())
    }

    fn log(&self) -> String {
        let text = fs::read_to_string(self.dir.join("log")).unwrap_or_default();
        let lines: Vec<&str> = text.lines().rev().take(10).collect();
        lines.into_iter().rev().collect::<Vec<_>>().join("\n")
    }

    pub(crate) fn socket(&self) -> PathBuf {
        self.dir.join("sock")
    }

    pub(crate) fn client(&self) -> Client {
        Client::new(&self.socket())
    }

    /// Returns the daemon's PID, which is the child's PID because every wrapper calls exec.
    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns a path to the engine's network namespace.
    pub(crate) fn network(&self) -> String {
        format!("/proc/{}/fd/{}", std::process::id(), self.network.as_ref().map_or(-1, File::as_raw_fd))
    }

    /// Runs `work` on a thread in the engine's network namespace.
    pub(crate) fn in_network<T: Send>(&self, work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
        in_network_at(&self.network(), work)
    }

    /// Creates a container of `busybox`; `settings` are fields of the request.
    pub(crate) fn create(&self, client: &mut Client, command: &[&str], settings: Value) -> Result<String> {
        let mut body = settings;
        body["Image"] = json!(crate::images::BUSYBOX);
        body["Cmd"] = json!(command);
        let made = client.call("POST", "/containers/create", Body::Json(&body))?;
        Ok(made["Id"].as_str().context("a container without an ID")?.to_owned())
    }

    /// Creates and starts a container.
    pub(crate) fn run(&self, client: &mut Client, command: &[&str], settings: Value) -> Result<String> {
        let id = self.create(client, command, settings)?;
        client.call("POST", &format!("/containers/{id}/start"), Body::Nothing)?;
        Ok(id)
    }

    /// Waits for a container to exit, and returns its exit code.
    pub(crate) fn wait(&self, client: &mut Client, id: &str) -> Result<i64> {
        let ended = client.call("POST", &format!("/containers/{id}/wait"), Body::Nothing)?;
        ended["StatusCode"].as_i64().context("no exit code")
    }

    /// Removes a container and its volumes.
    pub(crate) fn remove(&self, client: &mut Client, id: &str) -> Result<()> {
        client.call("DELETE", &format!("/containers/{id}?force=1&v=1"), Body::Nothing).map(drop)
    }

    /// Waits for engined's background deletions and for disk writes, which would slow the next measurement.
    pub(crate) fn settle(&self) -> Result<()> {
        let is_deleting = |thread: fs::DirEntry| {
            fs::read(thread.path().join("comm")).is_ok_and(|name| name == b"image-remove\n")
        };
        let end = Instant::now() + TIMEOUT;
        while fs::read_dir(format!("/proc/{}/task", self.pid()))?.flatten().any(is_deleting) {
            if Instant::now() > end {
                bail!("the engine is still deleting files after {TIMEOUT:?}");
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        Ok(nix::unistd::syncfs(File::open(&self.dir)?)?)
    }

    /// Removes the remaining containers, stops the engine and waits for it to exit.
    pub(crate) fn stop(&mut self) {
        if self.ended {
            return;
        }
        let mut client = self.client();
        // A container that cannot be removed through the API is ended by the signals below, or is reported by the next
        // run.
        if let Ok(Value::Array(list)) = client.call("GET", "/containers/json?all=1", Body::Nothing) {
            for container in &list {
                let _ = self.remove(&mut client, container["Id"].as_str().unwrap_or_default());
            }
        }
        // Kill Podman's `conmon` processes, which linger for five minutes after an exec and would then recreate
        // Podman's directories.
        for helper in crate::memory::processes(self).unwrap_or_default() {
            let is_monitor = fs::read(format!("/proc/{helper}/comm")).is_ok_and(|name| name == b"conmon\n");
            if is_monitor && self.network.is_some() {
                let _ = kill(Pid::from_raw(helper.cast_signed()), Signal::SIGKILL);
            }
        }
        let pid = Pid::from_raw(i32::try_from(self.pid()).expect("a process number fits"));
        let _ = kill(pid, Signal::SIGTERM);
        let end = Instant::now() + TIMEOUT;
        while Instant::now() < end && !self.ended {
            self.ended = !matches!(self.child.try_wait(), Ok(None));
            std::thread::sleep(Duration::from_millis(20));
        }
        if !self.ended {
            // Kill the whole process group, because containerd is a child of dockerd.
            let _ = killpg(pid, Signal::SIGKILL);
            let _ = self.child.wait();
            self.ended = true;
        }
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Returns a command whose process gets SIGTERM when its parent thread ends, even if the benchmark is killed.
pub(crate) fn daemon(program: &str) -> Command {
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "TERM", program]);
    command
}

/// Runs `work` on a new thread in the network namespace of the process `pid`.
pub(crate) fn in_network_of<T: Send>(pid: u32, work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
    in_network_at(&format!("/proc/{pid}/ns/net"), work)
}

fn in_network_at<T: Send>(path: &str, work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
    let network = File::open(path).with_context(|| format!("could not open {path}"))?;
    std::thread::scope(|scope| {
        let thread = scope.spawn(move || {
            setns(network, CloneFlags::CLONE_NEWNET).context("could not enter the network")?;
            work()
        });
        thread.join().unwrap_or_else(|_| bail!("the work in the network panicked"))
    })
}
