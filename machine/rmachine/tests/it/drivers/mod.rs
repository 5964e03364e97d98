//! Tests drivers through the command line, against mocks on loopback. rmachine runs with an empty environment, so it
//! cannot find a real account.

mod bills;
mod clouds;
mod credentials;
mod formats;
mod gitlab;
mod jsonrpc;
mod moto;
mod plugins;

use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use machine_testbed::SECRET;
use serde_json::{Value, json};

use crate::{RunOutput, decode_output};

/// A home directory, which is also `PATH`, with rmachine installed as `docker-machine`.
struct Home {
    dir: tempfile::TempDir,
    variables: Vec<(&'static str, String)>,
}

impl Home {
    fn new() -> Self {
        let home = Self { dir: tempfile::tempdir().unwrap(), variables: Vec::new() };
        std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_rmachine"), home.path("docker-machine")).unwrap();
        std::fs::write(home.path("hostbox"), "the daemons").unwrap();
        home
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn machine(&self, name: &str) -> PathBuf {
        self.path(".docker/machine/machines").join(name)
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(self.path("docker-machine"));
        command.args(line.split_whitespace()).stdin(Stdio::null()).current_dir(self.dir.path()).env_clear();
        command
            .env("HOME", self.dir.path())
            .env("PATH", self.dir.path())
            .env("RMACHINE_HOSTBOX", self.path("hostbox"));
        command.env("AWS_EC2_METADATA_DISABLED", "true").envs(self.variables.clone());
        command
    }

    fn run(&self, line: &str) -> RunOutput {
        let output = decode_output(self.command(line).output().unwrap());
        println!("$ {line}\n{}{}", output.out, output.err);
        output
    }

    #[track_caller]
    fn ok(&self, line: &str) -> String {
        let output = self.run(line);
        assert_eq!(output.code, 0, "{line}: {}", output.err);
        output.out.trim().to_owned()
    }

    #[track_caller]
    fn fails(&self, line: &str, code: i32, message: &str) {
        let output = self.run(line);
        assert!(
            output.code == code && output.err.contains(message),
            "{line}: {} {}",
            output.code,
            output.err
        );
    }

    /// Runs a command and kills it as soon as a file of the machine contains `text`.
    fn kill_when(&self, line: &str, file: &str, text: &str) {
        let mut child = self.command(line).spawn().unwrap();
        let start = Instant::now();
        let is_reached =
            || std::fs::read_to_string(self.machine(file)).is_ok_and(|found| found.contains(text));
        while !is_reached() && start.elapsed() < Duration::from_secs(120) {
            std::thread::sleep(Duration::from_millis(20));
        }
        child.kill().unwrap();
        child.wait().unwrap();
        assert!(is_reached(), "{file}");
    }

    /// Stops, starts, restarts and kills a machine. Also checks that the machine's files with secrets are readable only
    /// by their owner.
    fn exercise(&self, name: &str) {
        for (command, state) in
            [("stop", "Stopped"), ("start", "Running"), ("restart", "Running"), ("kill", "Stopped")]
        {
            self.ok(&format!("{command} {name}"));
            assert_eq!(self.ok(&format!("status {name}")), state);
            assert_eq!(self.run(&format!("config {name}")).code == 0, state == "Running");
        }
        assert!(!self.ok(&format!("inspect {name}")).contains(SECRET));
        for file in std::fs::read_dir(self.machine(name)).unwrap().flatten() {
            let is_private = file.metadata().unwrap().permissions().mode() & 0o077 == 0;
            assert!(is_private || !crate::read(&file.path()).contains(SECRET), "{file:?}");
        }
    }

    fn read_json(&self, file: &str) -> Value {
        serde_json::from_str(&crate::read(&self.machine(file))).unwrap()
    }

    /// Reduces a machine's files to what docker-machine would have stored, with these driver fields.
    fn downgrade(&self, name: &str, mut driver: Value) {
        let dir = self.machine(name);
        let record = self.read_json(&format!("{name}/config.json"));
        for key in ["IPAddress", "SSHUser", "SSHPort"] {
            driver[key] = record["Driver"][key].clone();
        }
        driver["StorePath"] = json!(self.path(".docker/machine"));
        driver["SSHKeyPath"] = json!(dir.join("id_rsa"));
        let record =
            json!({ "ConfigVersion": 3, "Name": name, "DriverName": record["DriverName"], "Driver": driver });
        std::fs::write(dir.join("config.json"), record.to_string()).unwrap();
        std::fs::rename(dir.join("id_ed25519"), dir.join("id_rsa")).unwrap();
        for file in ["credentials.json", "cleanup.json", "plugin.json", "known_hosts", "id_ed25519.pub"] {
            let _ = std::fs::remove_file(dir.join(file));
        }
    }
}
