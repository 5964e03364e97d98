//! Starts a test server with its own account and key, and runs OpenSSH's clients against it.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

/// The timeout for a client, which is long enough for a busy machine.
const LIMIT: Duration = Duration::from_secs(60);

pub(crate) struct Server {
    process: Child,
    pub(crate) port: u16,
    dir: tempfile::TempDir,
}

impl Server {
    /// Starts a server. If OpenSSH is missing, reports that and returns `None`.
    pub(crate) fn start() -> Option<Self> {
        Self::start_with("")
    }

    /// Starts a server with this `sshd_config`, unless OpenSSH is missing.
    pub(crate) fn start_with(config: &str) -> Option<Self> {
        if Command::new("ssh").arg("-V").stderr(Stdio::null()).status().is_err() {
            must_run::skip("there is no ssh");
            return None;
        }
        let dir = tempfile::tempdir().expect("a directory");
        let at = |name: &str| dir.path().join(name);
        fs::create_dir_all(at("home/.ssh")).expect("a home");
        let uid = nix::unistd::getuid();
        let gid = nix::unistd::getgid();
        let home = at("home");
        fs::write(at("passwd"), format!("me:x:{uid}:{gid}::{}:/bin/bash\n", home.display()))
            .expect("written");
        fs::write(at("environment"), "OF_THE_MACHINE=yes\n").expect("written");
        fs::write(at("group"), format!("staff:x:{gid}:\n")).expect("written");
        fs::write(at("sshd_config"), config).expect("written");
        make_key(&at("key"), "ed25519");
        let mut process = Command::new(env!("CARGO_BIN_EXE_hostos-sshd"))
            .args(if config.contains("ListenAddress") { &[][..] } else { &["--listen", "127.0.0.1:0"] })
            .arg("-f")
            .arg(at("sshd_config"))
            .arg("--host-key")
            .arg(at("host_key"))
            .arg("--accounts")
            .arg(dir.path())
            .args(["--sftp-server", "/bin/false"])
            .stderr(Stdio::piped())
            .spawn()
            .expect("the server starts");
        let mut lines =
            BufReader::new(process.stderr.take().expect("it is piped")).lines().map_while(Result::ok);
        let port = lines
            .find_map(|line| {
                line.split_once("address=127.0.0.1:").and_then(|(_, port)| port.trim().parse().ok())
            })
            .expect("the server says where it serves");
        // Forward the rest of the server's log, so that it is shown if a test fails.
        std::thread::spawn(move || lines.for_each(|line| println!("sshd: {line}")));
        let server = Self { process, port, dir };
        server.authorize("");
        Some(server)
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(crate) fn public_key(&self) -> String {
        fs::read_to_string(self.path("key.pub")).expect("it was made")
    }

    /// Authorizes the client's key with these options.
    pub(crate) fn authorize(&self, options: &str) {
        let line = format!("{options} {}", self.public_key());
        fs::write(self.path("home/.ssh/authorized_keys"), line).expect("written");
    }

    fn options(&self, command: &mut Command) {
        command
            .args(["-F", "/dev/null", "-o", "BatchMode=yes", "-o", "StrictHostKeyChecking=no"])
            .args(["-o", "UserKnownHostsFile=/dev/null"])
            .args(["-o", "IdentitiesOnly=yes", "-i"])
            .arg(self.path("key"))
            .env("SSH_AUTH_SOCK", "");
    }

    /// Builds an `ssh` command with these additional options.
    pub(crate) fn ssh(&self, options: &[&str]) -> Command {
        let mut command = Command::new("ssh");
        self.options(&mut command);
        command.args(options).arg("-p").arg(self.port.to_string()).arg("me@127.0.0.1").stdin(Stdio::null());
        command
    }

    /// Runs `scp` with its old protocol. `HOME:` stands for the account's home on the server.
    pub(crate) fn scp(&self, options: &[&str], paths: &[&str]) -> Output {
        let mut command = Command::new("scp");
        self.options(&mut command);
        command.arg("-O").args(options).arg("-P").arg(self.port.to_string()).current_dir(self.dir.path());
        for path in paths {
            command.arg(path.replace("HOME:", "me@127.0.0.1:"));
        }
        output(&mut command)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

pub(crate) fn make_key(path: &Path, kind: &str) {
    let made = Command::new("ssh-keygen").args(["-q", "-t", kind, "-N", "", "-f"]).arg(path).status();
    assert!(made.expect("ssh-keygen is there").success());
}

/// Runs the command with a timeout.
pub(crate) fn output(command: &mut Command) -> Output {
    let mut limited = Command::new("timeout");
    limited.arg(LIMIT.as_secs().to_string()).arg(command.get_program()).args(command.get_args());
    if let Some(dir) = command.get_current_dir() {
        limited.current_dir(dir);
    }
    for (name, value) in command.get_envs() {
        limited.env(name, value.unwrap_or_default());
    }
    limited.stdin(Stdio::null()).output().expect("it runs")
}

/// Runs a command that must succeed, and returns its stdout.
pub(crate) fn stdout(command: &mut Command) -> String {
    let output = output(command);
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).expect("it is text")
}

/// Writes an executable file.
pub(crate) fn write_program(path: &Path, text: &str) {
    fs::write(path, text).expect("written");
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).expect("it is ours");
}
