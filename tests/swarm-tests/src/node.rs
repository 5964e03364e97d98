//! One host with an engine, and the commands that a user types on it.

use std::net::Ipv4Addr;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::namespaces::Namespaces;
use crate::{TIMEOUT, WAIT, eventually};

const IMPORT_BUSYBOX: &str = r#"set -e; mkdir image; cd image; mkdir bin etc tmp root
cp "$(command -v busybox)" bin/; chroot . /bin/busybox --install -s /bin
printf 'root:x:0:0::/root:/bin/sh\nnobody:x:65534:65534::/:/bin/false\n' > etc/passwd
printf 'root:x:0:\nnogroup:x:65534:\n' > etc/group
tar -c . | docker import -c 'CMD ["sh"]' -c 'ENV PATH=/bin' - busybox"#;
/// The number of lines of the daemons' log that a failing test prints.
const LOG_LINES: usize = 30;

/// A simulated host. Its data root is the directory `root` in [`Node::dir`], and its exec root is its private
/// `/run/docker`.
pub struct Node {
    /// The node's host name.
    pub name: String,
    /// The address of the node's `eth0`.
    pub address: Ipv4Addr,
    pub(crate) switch: Arc<Namespaces>,
    namespaces: Mutex<Namespaces>,
    engine: PathBuf,
    dir: tempfile::TempDir,
}

impl Node {
    pub(crate) fn start(name: String, address: Ipv4Addr, engine: &Path, switch: Arc<Namespaces>) -> Self {
        let dir = tempfile::Builder::new().prefix("swarm-").tempdir().expect("a directory");
        // dockerd would write its key to the host's /etc.
        let key = format!(r#"{{"deprecated-key-path": "{}/key.json"}}"#, dir.path().display());
        let settings = if engine.ends_with("dockerd") { &key } else { "{}" };
        std::fs::write(dir.path().join("daemon.json"), settings).expect("written");
        let namespaces = Mutex::new(Namespaces::new(&name));
        let node = Self { name, address, switch, namespaces, engine: engine.to_owned(), dir };
        node.plug_in();
        node.start_engine();
        node.must(IMPORT_BUSYBOX);
        node
    }

    pub(crate) fn namespaces(&self) -> MutexGuard<'_, Namespaces> {
        self.namespaces.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn plug_in(&self) {
        let name = &self.name;
        let address = self.address;
        let namespaces = self.namespaces();
        let peer =
            format!("eth0 address 02:00:00:00:00:{:02x} netns {}", address.octets()[3], namespaces.pid());
        self.switch.configure(&format!("ip link add {name} up master switch type veth peer name {peer}"));
        namespaces.configure(&format!("ip address add {address}/24 dev eth0; ip link set eth0 up"));
    }

    /// Starts the engine and waits until it answers.
    pub fn start_engine(&self) {
        self.start_engine_with("");
    }

    /// Starts the engine with further environment variables. `variables` holds shell assignments, such as `A=1 B=2`.
    pub fn start_engine_with(&self, variables: &str) {
        self.must(&format!(
            "{variables} DOCKER_SERVICE_PREFER_OFFLINE_IMAGE=1 setsid -f '{}' --data-root $PWD/root \
             --exec-root /run/docker -p /run/docker.pid -H $DOCKER_HOST --config-file $PWD/daemon.json \
             --cgroup-parent {} >>log 2>&1",
            self.engine.display(),
            self.cgroup(),
        ));
        eventually("the engine listens", || UnixStream::connect(self.socket()).is_ok());
    }

    fn cgroup(&self) -> String {
        format!("rmtest-{}", self.dir().file_name().unwrap_or_default().display())
    }

    /// Returns the working directory and home of the node's commands. Its `bin` comes first in their `PATH`.
    #[must_use]
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// The engine's socket.
    #[must_use]
    pub fn socket(&self) -> PathBuf {
        self.dir().join("sock")
    }

    /// Returns the log of the node's daemons.
    #[must_use]
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.dir().join("log")).unwrap_or_default()
    }

    /// Returns the node's id in the swarm.
    #[must_use]
    pub fn id(&self) -> String {
        self.must("docker info --format '{{.Swarm.NodeID}}'")
    }

    /// Makes the node the first manager of a swarm.
    pub fn init(&self) {
        self.must(&format!("docker swarm init --advertise-addr {}", self.address));
    }

    /// Joins a manager's swarm as `worker` or `manager`.
    pub fn join(&self, manager: &Node, role: &str) {
        let token = manager.must(&format!("docker swarm join-token -q {role}"));
        self.must(&format!("docker swarm join --token {token} {}:2377", manager.address));
    }

    /// Builds a command that runs a shell line on this node.
    #[must_use]
    pub fn command(&self, line: &str) -> Command {
        let mut command = self.namespaces().command();
        command.args(["env", "-C"]).arg(self.dir());
        command.args(["timeout", &TIMEOUT.as_secs().to_string(), "sh", "-c", line]);
        let path = format!("{}/bin:{}", self.dir().display(), std::env::var("PATH").unwrap_or_default());
        command.env_clear().env("PATH", path);
        command.env("DOCKER_HOST", format!("unix://{}", self.socket().display()));
        command.env("DOCKER_BUILDKIT", "0").env("HOME", self.dir());
        command
    }

    /// Runs a line of shell on this node.
    pub fn shell(&self, line: &str) -> Output {
        self.command(line).output().expect("nsenter starts")
    }

    /// Runs a line that must succeed, and returns its standard output.
    #[track_caller]
    pub fn must(&self, line: &str) -> String {
        let Output { status, stdout, stderr } = self.shell(line);
        assert!(status.success(), "{}: {line}: {status}\n{}\n{}", self.name, text(&stdout), text(&stderr));
        text(&stdout)
    }

    /// Runs a line that must fail, and returns its standard error.
    #[track_caller]
    pub fn fails(&self, line: &str) -> String {
        let Output { status, stdout, stderr } = self.shell(line);
        assert!(!status.success(), "{}: {line} succeeded: {}", self.name, text(&stdout));
        text(&stderr)
    }

    /// Runs a shell command that must fail with `message` in its error output.
    #[track_caller]
    pub fn refuses(&self, line: &str, message: &str) {
        let error = self.fails(line);
        assert!(error.contains(message), "{}: {line}: expected {message:?} in {error:?}", self.name);
    }

    /// Repeats a shell command until it succeeds and prints `expected`.
    #[track_caller]
    pub fn wait_for(&self, line: &str, expected: &str) {
        WAIT.until(&format!("{}: {line} prints {expected:?}", self.name), || {
            let output = self.shell(line);
            // Also accept a failure without an error message, because `grep -c` fails when it prints 0.
            let has_succeeded = output.status.success() || output.stderr.is_empty() && !expected.is_empty();
            if has_succeeded && text(&output.stdout) == expected {
                Ok(())
            } else {
                Err(format!("{output:?}"))
            }
        });
    }

    /// Opens the network namespace of one of the node's containers.
    #[must_use]
    pub fn container_network(&self, container: &str) -> std::fs::File {
        let pid = self.must(&format!("docker inspect -f '{{{{.State.Pid}}}}' {container}"));
        std::fs::File::open(self.path(&format!("/proc/{pid}/ns/net"))).expect("the container runs")
    }

    /// Translates an absolute path on the node to the path at which the test can access it.
    #[must_use]
    pub fn path(&self, path: &str) -> PathBuf {
        format!("/proc/{}/root{path}", self.namespaces().pid()).into()
    }

    /// Runs a closure in the node's network.
    pub fn inside<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        let network = std::fs::File::open(self.namespaces().file("net")).expect("the node is on");
        inside(&network, work)
    }
}

/// Runs a closure in a network namespace.
pub fn inside<T: Send>(network: &std::fs::File, work: impl FnOnce() -> T + Send) -> T {
    let entered = || {
        nix::sched::setns(network, nix::sched::CloneFlags::CLONE_NEWNET).expect("root may enter");
        work()
    };
    std::thread::scope(|scope| scope.spawn(entered).join()).unwrap_or_else(|it| std::panic::resume_unwind(it))
}

impl Drop for Node {
    fn drop(&mut self) {
        self.namespaces().end();
        if std::thread::panicking() {
            let log = self.log();
            let tail: Vec<_> = log.lines().skip(log.lines().count().saturating_sub(LOG_LINES)).collect();
            eprintln!("--- {}\n{}", self.name, tail.join("\n"));
        }
        let root = Path::new("/sys/fs/cgroup");
        for hierarchy in subdirectories(root).chain([root.to_owned()]) {
            remove_cgroup(&hierarchy.join(self.cgroup()));
        }
    }
}

fn remove_cgroup(path: &Path) {
    subdirectories(path).for_each(|child| remove_cgroup(&child));
    let _ = std::fs::remove_dir(path);
}

fn subdirectories(path: &Path) -> impl Iterator<Item = PathBuf> {
    path.read_dir().into_iter().flatten().flatten().map(|entry| entry.path()).filter(|it| it.is_dir())
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).trim_end().to_owned()
}
