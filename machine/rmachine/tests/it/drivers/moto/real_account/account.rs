//! An account at a provider with a bucket: its settings, the commands that run in it, and their record without secrets.

use std::cell::{Cell, RefCell};
use std::fmt::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;

use anyhow::{Context as _, Error, Result, ensure};
use backup_core::Bucket;
use machine_control::context::variable;
use machine_core::driver::Cancel;

use crate::{RunOutput, decode_output};

/// The drivers whose clusters get a firewall, which the story's database needs.
const DRIVERS: [&str; 3] = ["amazonec2", "digitalocean", "hetzner"];
const SECRETS: [&str; 5] = [
    "AWS_ACCESS_KEY_ID",
    "AWS_SECRET_ACCESS_KEY",
    "DIGITALOCEAN_ACCESS_TOKEN",
    "HCLOUD_TOKEN",
    "HETZNER_API_TOKEN",
];
/// The other variables that commands get. The rest could point them to the user's own machines.
const SETTINGS: [&str; 10] = [
    "AWS_DEFAULT_REGION",
    "AWS_ENDPOINT_URL",
    "AWS_REGION",
    "DIGITALOCEAN_ENDPOINT",
    "HCLOUD_ENDPOINT",
    "HTTPS_PROXY",
    "NO_PROXY",
    "RMACHINE_HOSTBOX",
    "RMACHINE_IMAGE",
    "SSL_CERT_FILE",
];

pub(in super::super) struct Account {
    pub(super) driver: String,
    /// Further options of the cluster file's machines.
    pub(super) options: Vec<(String, String)>,
    /// A new prefix in the user's bucket.
    pub(super) bucket: Bucket,
    pub(super) cancel: Cancel,
    /// Whether commands run although the user has pressed Ctrl-C.
    pub(super) is_cleaning_up: Cell<bool>,
    pub(super) transcript: RefCell<String>,
}

impl Account {
    /// Reads the settings that `cargo xtask test --real` passes. Sends no request.
    pub(super) fn from_environment(driver: String) -> Result<Self> {
        ensure!(DRIVERS.contains(&driver.as_str()), "the driver must be one of {}", DRIVERS.join(", "));
        let required = |name: &str| variable(name).with_context(|| format!("{name} is not set"));
        let parent = required("REAL_CLOUD_BUCKET")?;
        let location =
            format!("{}/rmachine-test-{}", parent.trim_end_matches('/'), uuid::Uuid::new_v4().simple());
        let location = location.parse().map_err(Error::msg)?;
        let bucket =
            Bucket::new(location, required("AWS_ACCESS_KEY_ID")?, required("AWS_SECRET_ACCESS_KEY")?);
        Ok(Self {
            options: options(&driver, &variable("REAL_CLOUD_OPTIONS").unwrap_or_default())?,
            driver,
            bucket: bucket.completed(None, variable).map_err(Error::msg)?,
            cancel: Cancel::default(),
            is_cleaning_up: false.into(),
            transcript: RefCell::default(),
        })
    }

    /// Returns the line of a cluster file that defines the anchor `server`.
    pub(in super::super) fn server(&self) -> String {
        let options: Vec<String> =
            self.options.iter().map(|(key, value)| format!(", {key}: {value}")).collect();
        format!("x-server: &server {{ driver: {}{} }}", self.driver, options.concat())
    }

    /// Returns the `backups` of a cluster file, as the text of a shell's here-document.
    pub(in super::super) fn backups(&self) -> String {
        let Bucket { location, endpoint, region, .. } = &self.bucket;
        let endpoint = endpoint.as_ref().map(|url| format!("\n  endpoint: {url}")).unwrap_or_default();
        format!(
            "backups:
  to: {location}{endpoint}
  region: {region}
  access-key-id: {{ env: AWS_ACCESS_KEY_ID }}
  secret-access-key: {{ env: AWS_SECRET_ACCESS_KEY }}
  recipient: $(rmachine cluster backups keygen backup.key)"
        )
    }

    /// Returns the `gc` command that searches the account and region of the story's servers.
    pub(in super::super) fn gc(&self) -> String {
        let own = self.options.iter().filter(|(key, _)| key.starts_with(&self.driver));
        let flags: Vec<String> = own.map(|(key, value)| format!(" --{key}={value}")).collect();
        format!("rmachine gc -d {}{}", self.driver, flags.concat())
    }

    /// Runs a script with a home directory and a storage path of its own, below `dir`. Panics after Ctrl-C.
    pub(in super::super) fn run(&self, dir: &Path, script: &str) -> RunOutput {
        assert!(self.is_cleaning_up.get() || !self.cancel.is_cancelled(), "interrupted");
        let programs = Path::new(env!("CARGO_BIN_EXE_rmachine")).with_file_name("");
        let path = format!(
            "{}:{}/tools:{}",
            programs.display(),
            dir.display(),
            variable("PATH").unwrap_or_default()
        );
        let mut command = Command::new("sh");
        command.args(["-ec", &format!("cd; {script}")]).stdin(Stdio::null()).env_clear();
        command.envs(SECRETS.iter().chain(&SETTINGS).filter_map(|name| Some((name, variable(name)?))));
        command.env("HOME", dir.join("home")).env("PATH", path).env("AWS_EC2_METADATA_DISABLED", "true");
        println!("$ {:.120}", script.lines().next().unwrap_or_default());
        let start = Instant::now();
        let output = decode_output(command.output().unwrap());
        let RunOutput { code, out, err } = &output;
        let took = start.elapsed();
        writeln!(self.transcript.borrow_mut(), "$ {script}\n{out}{err}(exit code {code}, {took:.1?})\n")
            .unwrap();
        output
    }
}

/// Parses lines of `KEY=VALUE`, and adds the option that gives the cluster a firewall.
fn options(driver: &str, lines: &str) -> Result<Vec<(String, String)>> {
    let mut options = Vec::new();
    for line in lines.lines() {
        // The options become part of shell scripts and of the report.
        let is_plain = line.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"=-_./:".contains(&byte));
        let (key, value) =
            line.split_once('=').with_context(|| format!("the option `{line}` is not KEY=VALUE"))?;
        ensure!(is_plain, "the option `{key}` may have only letters, digits and `=-_./:`");
        let is_secret = ["token", "access-key", "secret-key"].iter().any(|end| key.ends_with(end));
        ensure!(!is_secret, "`{key}` is a secret, so set its variable instead");
        let bypasses_firewall =
            ["network", "firewalls", "security-group", "open-port"].iter().any(|part| key.contains(part));
        ensure!(!bypasses_firewall, "`{key}` could expose the story's database, which has no password");
        options.push((key.to_owned(), value.to_owned()));
    }
    // An instance always has its own security group.
    if driver != "amazonec2" {
        options.push((format!("{driver}-cluster-network"), "true".into()));
    }
    Ok(options)
}

/// Replaces the values of the variables with secrets.
pub(super) fn redact(text: &str) -> String {
    let secrets = SECRETS.iter().filter_map(|name| variable(name));
    secrets.fold(text.to_owned(), |text, secret| text.replace(&secret, "[redacted]"))
}

#[test]
fn options_can_neither_leak_a_secret_nor_open_the_firewall() {
    assert_eq!(options("amazonec2", "amazonec2-zone=b").unwrap(), [("amazonec2-zone".into(), "b".into())]);
    for line in ["hetzner-api-token=abc", "hetzner-no-cluster-network=true", "hetzner-image=a b", "hostos"] {
        assert!(options("hetzner", line).is_err(), "{line}");
    }
}
