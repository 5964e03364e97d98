//! Starting and killing members on free loopback ports. Nothing outlives a test.
//!
//! Debian 12 has no etcd 3.5. `cargo xtask test --long` puts the etcd programs of Debian 13 in PATH as `etcd-3.5` and
//! `etcdctl-3.5`.

use std::{
    path::{Path, PathBuf},
    process::{Command, Output, Stdio},
    time::Duration,
};

use test_kit::Daemon;
pub(crate) use test_kit::{eventually, free_port, has};

/// A member's process and where it listens.
pub(crate) struct Member {
    program: String,
    args: Vec<String>,
    pub(crate) client: String,
    child: Option<Daemon>,
}

/// The addresses and data directory of a member.
#[derive(Clone)]
pub(crate) struct Layout {
    pub(crate) name: String,
    pub(crate) client: String,
    pub(crate) peer: String,
    pub(crate) data: PathBuf,
}

impl Layout {
    pub(crate) fn new(name: &str, dir: &Path) -> Self {
        Self {
            name: name.to_owned(),
            client: format!("http://127.0.0.1:{}", free_port()),
            peer: format!("http://127.0.0.1:{}", free_port()),
            data: dir.join(name),
        }
    }
}

impl Member {
    /// Starts `program` (kvd or etcd) with this layout and additional flags.
    pub(crate) fn start(program: &str, layout: &Layout, more: &[&str]) -> Self {
        let data = layout.data.to_string_lossy().into_owned();
        let pairs = [
            ("--name", &layout.name),
            ("--data-dir", &data),
            ("--listen-client-urls", &layout.client),
            ("--advertise-client-urls", &layout.client),
            ("--listen-peer-urls", &layout.peer),
            ("--initial-advertise-peer-urls", &layout.peer),
        ];
        let mut args: Vec<String> =
            pairs.into_iter().flat_map(|(flag, value)| [flag.to_owned(), value.clone()]).collect();
        args.extend(more.iter().map(|arg| (*arg).to_owned()));
        let mut member =
            Self { program: program.to_owned(), args, client: layout.client.clone(), child: None };
        member.restart();
        member
    }

    pub(crate) fn restart(&mut self) {
        self.kill();
        let child = Daemon::spawn(Command::new(&self.program).args(&self.args));
        self.child = Some(child.expect("the program starts"));
    }

    /// Returns the output of a member that is expected to fail at its start.
    pub(crate) fn error_output(&mut self) -> String {
        self.kill();
        let mut child = Daemon::spawn(Command::new(&self.program).args(&self.args)).expect("it starts");
        eventually("it refuses to run", Duration::from_secs(30), || child.has_ended());
        assert!(!child.wait().expect("it ended").success());
        child.log()
    }

    /// Reads the member's `/proc/PID/status`.
    pub(crate) fn status(&self) -> String {
        let pid = self.child.as_ref().expect("it runs").id();
        std::fs::read_to_string(format!("/proc/{pid}/status")).expect("it runs")
    }

    /// Restarts the member with these soft and hard limits on open files.
    pub(crate) fn restart_with_files(&mut self, limits: &str) {
        self.kill();
        let mut command = Command::new("prlimit");
        command.arg(format!("--nofile={limits}")).arg(&self.program).args(&self.args);
        self.child = Some(Daemon::spawn(&mut command).expect("prlimit starts"));
    }

    pub(crate) fn has_ended(&mut self) -> bool {
        self.child.as_mut().is_none_or(Daemon::has_ended)
    }

    pub(crate) fn exit_code(&mut self) -> Option<i32> {
        self.child.as_mut()?.try_wait().ok()??.code()
    }

    /// Sends SIGKILL without waiting, so that several members can be killed at once.
    pub(crate) fn send_kill(&mut self) {
        if let Some(child) = &mut self.child {
            let _ = child.kill();
        }
    }

    /// Sends SIGTERM without waiting for the exit.
    pub(crate) fn terminate(&self) {
        if let Some(child) = &self.child {
            let _ = Command::new("kill").arg(child.id().to_string()).status();
        }
    }

    /// Kills the member with SIGKILL.
    pub(crate) fn kill(&mut self) {
        self.child = None;
    }
}

pub(crate) const KVD: &str = env!("CARGO_BIN_EXE_kvd");

/// Runs etcdctl, with text for its standard input.
pub(crate) fn etcdctl(endpoints: &str, args: &[&str], input: &str) -> Output {
    use std::io::Write as _;
    let mut child = Command::new("etcdctl")
        .env("ETCDCTL_API", "3")
        .args(["--endpoints", endpoints, "--command-timeout", "10s"])
        .args(args)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("etcdctl starts");
    let _ = child.stdin.take().expect("piped").write_all(input.as_bytes());
    child.wait_with_output().expect("etcdctl ends")
}

pub(crate) fn serves(endpoint: &str) {
    eventually("it serves", Duration::from_secs(30), || {
        etcdctl(endpoint, &["get", "up?"], "").status.success()
    });
}
