//! The operations that a test can perform on a cluster, whether its nodes are machines or namespaces.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use system_tests::{poll, ran};
use test_kit::{Observation, Wait};

/// The host names of a new site's nodes.
pub const NODES: [&str; 3] = ["node1", "node2", "node3"];
/// The timeout of each wait. Real programs start slowly on emulated machines.
pub const TIMEOUT: Duration = Duration::from_secs(900);

/// The poll intervals and timeouts in the files of `docs/examples`. Each entry has the file, the setting, its value in
/// seconds, and the highest value to which it is raised on a slow site.
const INTERVALS: [(&str, &str, u32, u32); 10] = [
    ("database/stack.yml", "interval:", 5, 30),
    ("database/patroni.yml", "ttl:", 20, 60),
    ("database/patroni.yml", "loop_wait:", 3, 8),
    ("database/patroni.yml", "retry_timeout:", 8, 26),
    ("database/patroni.yml", "wal_sender_timeout:", 15, 45),
    ("database/patroni.yml", "wal_receiver_timeout:", 15, 45),
    ("database/haproxy.cfg", "inter", 2, 10),
    ("database/haproxy.cfg", "timeout check", 5, 15),
    ("web-platform/stack.yml", "interval:", 5, 30),
    ("web-platform/prometheus.yml", "interval:", 10, 30),
];

/// Waits for a condition. Polls become less frequent over time, because they take CPU time from the programs that are
/// starting.
pub fn until<O: Observation>(what: &str, holds: impl FnMut() -> O) -> Result<()> {
    poll(Wait::up_to(TIMEOUT).backing_off_ms(100, 10_000, 3), what, holds)
}

/// A file or directory of `docs/examples`.
fn example(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/examples").join(name)
}

/// A cluster, and the workstation of its operator and its clients. Nodes are named by their host names.
pub trait Site: Sync {
    /// The workstation's working directory.
    fn dir(&self) -> &Path;

    /// Builds a command that runs on the workstation in [`Site::dir`]. It keeps running if a node fails.
    fn client(&self, program: &str) -> Command;

    /// Returns the factor by which clients and health checks are slowed down, so that the nodes can keep up with them.
    fn slowdown(&self) -> u32 {
        1
    }

    /// Lines of shell that point `docker` at a node.
    fn docker_env(&self, node: &str) -> Result<String>;

    /// Where other nodes reach a node.
    fn address(&self, node: &str) -> Result<Ipv4Addr>;

    /// Where a [`Site::client`] reaches a TCP port of a node.
    fn endpoint(&self, node: &str, port: u16) -> Result<SocketAddr>;

    /// Runs a script on a node itself, and returns its output without the last line end.
    fn as_root(&self, node: &str, script: &str) -> Result<String>;

    /// Cuts a node's power.
    fn power_off(&self, node: &str) -> Result<()>;

    /// Boots a node after [`Site::power_off`].
    fn power_on(&self, node: &str) -> Result<()>;

    /// Cuts a node off from the other nodes, or connects it again.
    fn link(&self, node: &str, up: bool) -> Result<()>;

    /// Runs a script on the workstation, with `docker` pointed at a node. Returns its output without the last line end.
    fn sh(&self, node: &str, script: &str) -> Result<String> {
        let whole = format!("{}\n{script}", self.docker_env(node)?);
        let mut command = self.client("timeout");
        command.arg(TIMEOUT.as_secs().to_string()).args(["sh", "-ec", &whole]);
        Ok(ran(&mut command)?.stdout_if_ok(script)?.trim_end().to_owned())
    }

    /// Copies a directory of `docs/examples` to the workstation, with its [`INTERVALS`] slowed down.
    fn copy_example(&self, name: &str) -> Result<()> {
        ran(self.client("cp").arg("-r").arg(example(name)).arg("."))?.stdout_if_ok("cp")?;
        for (file, setting, seconds, most) in INTERVALS.into_iter().filter(|it| it.0.starts_with(name)) {
            let path = self.dir().join(file);
            let usual = format!("{setting} {seconds}");
            let text = std::fs::read_to_string(&path)?;
            ensure!(text.contains(&usual), "{file} has no `{usual}`");
            let slowed = format!("{setting} {}", most.min(seconds * self.slowdown()));
            std::fs::write(path, text.replace(&usual, &slowed))?;
        }
        Ok(())
    }

    /// Imports an archive of a root file system into a node's engine, as the image `image`.
    fn import(&self, node: &str, archive: &Path, image: &str) -> Result<()> {
        self.sh(node, &format!("docker import '{}' {image}", archive.display())).map(drop)
    }

    /// Repeats [`Site::sh`] until the script succeeds and prints `expected`.
    fn wait_for(&self, node: &str, script: &str, expected: &str) -> Result<()> {
        until(&format!("`{script}` prints {expected:?}"), || {
            let printed = self.sh(node, script)?;
            ensure!(printed == expected, "{printed:?}");
            Ok(())
        })
    }

    /// Waits until all of [`NODES`] are ready.
    fn wait_until_ready(&self) -> Result<()> {
        self.wait_for(NODES[0], "docker node ls --format '{{.Status}}'", "Ready\nReady\nReady")
    }
}
