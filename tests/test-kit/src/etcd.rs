//! Runs a single real etcd or kvd for a test.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use nix::sys::signal::Signal;

use crate::{Daemon, contains, eventually, free_port};

/// An etcd that is killed on drop.
pub struct Etcd {
    command: Command,
    daemon: Daemon,
    data: tempfile::TempDir,
    endpoint: String,
}

impl Etcd {
    /// Starts etcd and waits until it serves. Fails the test if etcd is not installed.
    ///
    /// # Panics
    /// The server is not serving within 30 s.
    #[must_use]
    pub fn start() -> Option<Self> {
        Self::start_at("127.0.0.1", &[])
    }

    /// Starts etcd at `address`, with `behind` (such as `ip netns exec NAME`) prefixed to its command.
    ///
    /// # Panics
    /// The server is not serving within 30 s.
    #[must_use]
    pub fn start_at(address: &str, behind: &[String]) -> Option<Self> {
        let etcd = Self::spawn(crate::command_behind(behind, "etcd"), "http", address);
        if etcd.is_none() {
            must_run::skip("no etcd on this machine");
        }
        etcd
    }

    /// Starts a kvd whose `flags` make it serve clients over TLS. Fails the test if kvd is not built.
    ///
    /// # Panics
    /// The server is not serving within 30 s.
    #[must_use]
    pub fn start_kvd(program: &Path, flags: &[String]) -> Option<Self> {
        let mut command = Command::new(program);
        command.args(flags);
        let kvd = Self::spawn(command, "https", "127.0.0.1");
        if kvd.is_none() {
            must_run::skip(format_args!("{} is not built", program.display()));
        }
        kvd
    }

    fn spawn(mut command: Command, scheme: &str, address: &str) -> Option<Self> {
        let data = tempfile::tempdir().expect("a temporary directory");
        let port = free_port();
        let peer_port = free_port();
        let client = format!("{scheme}://{address}:{port}");
        let peer = format!("http://{address}:{peer_port}");
        command
            .args(["--name", "one", "--data-dir"])
            .arg(data.path().join("data"))
            .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
            .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer])
            .args(["--initial-cluster", &format!("one={peer}")]);
        let daemon = Daemon::spawn_with_log(&mut command, data.path().join("log")).ok()?;
        let etcd = Self { command, daemon, data, endpoint: client };
        etcd.wait();
        Some(etcd)
    }

    fn wait(&self) {
        eventually("etcd serves", Duration::from_secs(30), || {
            contains(&self.daemon.log(), "ready to serve client requests")
        });
    }

    /// Kills the server, as a power cut would.
    pub fn kill(&mut self) {
        self.daemon.kill_and_wait();
    }

    /// Kills the server, runs a shell script in the directory that contains the server's `data` directory, and starts
    /// the server again.
    ///
    /// # Panics
    /// The script fails, or the server is not serving within 30 s.
    pub fn restart_after(&mut self, script: &str) {
        self.kill();
        let status = Command::new("sh").args(["-ec", script]).current_dir(self.data.path()).status();
        assert!(status.is_ok_and(|status| status.success()), "{script}");
        let log = self.log();
        std::fs::write(&log, "").expect("the log is emptied");
        self.daemon = Daemon::spawn_with_log(&mut self.command, log).expect("it started before");
        self.wait();
    }

    /// Returns the server's address for clients.
    #[must_use]
    pub fn endpoint(&self) -> &str {
        &self.endpoint
    }

    /// Returns the path of the server's log.
    #[must_use]
    pub fn log(&self) -> PathBuf {
        self.data.path().join("log")
    }

    /// Freezes the server, so that it answers nothing, as if its disk or network were gone.
    pub fn pause(&self) {
        assert!(self.daemon.signal(Signal::SIGSTOP));
    }

    /// Resumes the server after [`Self::pause`].
    pub fn resume(&self) {
        assert!(self.daemon.signal(Signal::SIGCONT));
    }
}
