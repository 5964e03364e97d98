//! A set of namespaces for a test. The processes in them are killed when the set is dropped, or when the test exits.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};

/// The script of the namespaces' first process, which reaps orphans until its input is closed. It mounts a private
/// `/run` to hide the sockets of the host's daemons.
const INIT: &str =
    "ip link set lo up && hostname \"$1\" && mount -t tmpfs run /run && echo ready && cat; exit";

pub(crate) struct Namespaces {
    holder: Child,
}

impl Namespaces {
    pub(crate) fn new(hostname: &str) -> Self {
        let mut holder = Command::new("unshare")
            .args(["--net", "--uts", "--pid", "--fork", "--mount-proc", "sh", "-c", INIT, "sh", hostname])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("unshare starts");
        let mut line = String::new();
        BufReader::new(holder.stdout.take().expect("it is piped")).read_line(&mut line).expect("a line");
        assert_eq!(line, "ready\n", "could not set up namespaces");
        Self { holder }
    }

    /// The file of one namespace, such as `net`.
    pub(crate) fn file(&self, kind: &str) -> String {
        format!("/proc/{}/ns/{kind}", self.pid())
    }

    pub(crate) fn pid(&self) -> u32 {
        self.holder.id()
    }

    /// Returns a command that runs its arguments in all the namespaces.
    pub(crate) fn command(&self) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["--target", &self.pid().to_string(), "--net", "--mount", "--uts"]);
        command.arg(format!("--pid={}", self.file("pid_for_children"))).stdin(Stdio::null());
        command
    }

    /// Runs a script that configures the network namespace.
    pub(crate) fn configure(&self, script: &str) {
        let network = format!("--net={}", self.file("net"));
        let status = Command::new("nsenter").args([&network, "sh", "-ec", script]).status();
        assert!(status.expect("nsenter starts").success(), "{script}");
    }

    /// Kills all processes inside.
    pub(crate) fn end(&mut self) {
        // `wait` first closes the holder's stdin, which makes the holder exit.
        let _ = self.holder.wait();
    }
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        self.end();
    }
}
