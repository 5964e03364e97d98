//! One real etcd, or a kvd.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::{eventually, free_port};

/// An etcd that ends with this value.
pub struct Etcd {
    command: Command,
    child: Child,
    data: tempfile::TempDir,
    endpoint: String,
}

impl Etcd {
    /// Starts one and waits until it serves; nothing, and a line saying so, where none is installed.
    ///
    /// # Panics
    /// When it does not serve within 30 s.
    #[must_use]
    pub fn start() -> Option<Self> {
        Self::start_at("127.0.0.1", &[])
    }

    /// The same at another address, its command behind these words (`ip netns exec NAME`).
    ///
    /// # Panics
    /// When it does not serve within 30 s.
    #[must_use]
    pub fn start_at(address: &str, behind: &[String]) -> Option<Self> {
        let etcd = Self::spawn(crate::command_behind(behind, "etcd"), "http", address);
        if etcd.is_none() {
            must_run::skip("no etcd on this machine");
        }
        etcd
    }

    /// Starts a kvd that serves clients over TLS, by its flags; nothing, and a line saying so, where it is not built.
    ///
    /// # Panics
    /// When it does not serve within 30 s.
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
        let (port, peer_port) = (free_port(), free_port());
        let client = format!("{scheme}://{address}:{port}");
        let peer = format!("http://{address}:{peer_port}");
        let log = std::fs::File::create(data.path().join("log")).expect("a file");
        let child = command
            .args(["--name", "one", "--data-dir"])
            .arg(data.path().join("data"))
            .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
            .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer])
            .args(["--initial-cluster", &format!("one={peer}")])
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .ok()?;
        let etcd = Self { command, child, data, endpoint: client };
        etcd.wait();
        Some(etcd)
    }

    fn wait(&self) {
        eventually("etcd serves", Duration::from_secs(30), || {
            std::fs::read_to_string(self.log())
                .is_ok_and(|log| log.contains("ready to serve client requests"))
        });
    }

    /// Kills it, runs a shell script beside its directory `data`, and starts it again.
    ///
    /// # Panics
    /// When the script fails, or it does not serve within 30 s.
    pub fn restart_after(&mut self, script: &str) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        let status = Command::new("sh").args(["-ec", script]).current_dir(self.data.path()).status();
        assert!(status.is_ok_and(|status| status.success()), "{script}");
        let log = std::fs::File::create(self.log()).expect("a file");
        self.child = self.command.stderr(log).spawn().expect("it started before");
        self.wait();
    }

    /// Its address for clients.
    #[must_use]
    pub fn endpoint(&self) -> &str {
        &self.endpoint
    }

    /// What it logged.
    #[must_use]
    pub fn log(&self) -> PathBuf {
        self.data.path().join("log")
    }

    /// It stands still and answers nothing, as a store does whose disk or network is gone.
    pub fn pause(&self) {
        self.signal("STOP");
    }

    /// It goes on where it stood.
    pub fn resume(&self) {
        self.signal("CONT");
    }

    fn signal(&self, name: &str) {
        let sent = Command::new("kill").args([&format!("-{name}"), &self.child.id().to_string()]).status();
        assert!(sent.is_ok_and(|status| status.success()), "could not send SIG{name} to etcd");
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
