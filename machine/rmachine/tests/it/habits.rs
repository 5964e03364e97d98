//! Tests `doctor`, starting at login, and the help of `create`. The machines exist only as records, and scripts replace
//! external programs.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use machine_driver_qemu::{Network, QemuConfig};
use machine_types::{CONFIG_VERSION, HostOptions, Progress, Record};
use serde_json::Value;
use uuid::Uuid;

use crate::{RunOutput, SILENT, Workstation, decode_output, read};

/// A user whose home directory and `PATH` hold only what the test puts there.
struct User {
    here: Workstation,
    home: tempfile::TempDir,
}

impl User {
    fn new() -> Self {
        Self { here: Workstation::unprivileged(), home: tempfile::tempdir().expect("a directory") }
    }

    fn run(&self, line: &str) -> RunOutput {
        let mut command = self.here.command(&line.split(' ').collect::<Vec<_>>());
        command.env_clear().env("HOME", self.home.path()).env("PATH", self.home.path());
        decode_output(command.output().expect("rmachine runs"))
    }

    fn ok(&self, line: &str) -> String {
        let result = self.run(line);
        assert_eq!(result.code, 0, "{line}: {}{}", result.out, result.err);
        result.out
    }

    fn install(&self, program: &str, script: &str) {
        let path = self.home.path().join(program);
        fs::write(&path, format!("#!/bin/sh\n{script}\n")).expect("written");
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).expect("executable");
    }

    /// Adds a stopped QEMU machine that cannot start: it has no image.
    fn add_machine(&self, name: &str, cluster: Option<&str>) {
        let id = Uuid::new_v4();
        let mut config = QemuConfig::new(name, id, "none");
        config.network = cluster.map_or(Network::User, |_| Network::Cluster);
        let record = Record {
            config_version: CONFIG_VERSION,
            name: name.parse().expect("a name"),
            id,
            created: String::new(),
            progress: Progress::Done,
            driver_name: "qemu".into(),
            driver: serde_json::to_value(config).expect("JSON"),
            host_options: HostOptions {
                cluster: cluster.map(|it| it.parse().expect("a name")),
                ..HostOptions::default()
            },
        };
        machine_store::Store::at(self.here.store()).and_then(|store| store.save(&record)).expect("saved");
    }

    /// Returns the systemd units and desktop entries that run at login. Which of the two kinds is written depends on
    /// whether this host has systemd.
    fn login_entries(&self) -> Vec<PathBuf> {
        let dirs = [".config/autostart", ".config/systemd/user/default.target.wants"];
        let entries = dirs.into_iter().flat_map(|dir| fs::read_dir(self.home.path().join(dir))).flatten();
        entries.map(|entry| entry.expect("an entry").path()).collect()
    }

    /// Returns the machines that a login tries to start.
    fn started_at_login(&self) -> Vec<String> {
        let log = self.run("autostart").err;
        let names =
            log.lines().filter_map(|line| line.strip_suffix(" starting")?.strip_prefix('(')?.split_once(')'));
        let mut names: Vec<_> = names.map(|(name, _)| name.to_owned()).collect();
        names.sort();
        names
    }
}

fn check(report: &str, name: &str) -> String {
    let report: Value = serde_json::from_str(report).expect("JSON");
    let found =
        report["Checks"].as_array().expect("a list").iter().find(|it| it["Check"] == name).expect(name);
    ["Status", "Detail", "Remedy"].map(|key| found[key].as_str().expect("text")).join(" | ")
}

#[test]
fn doctor_says_what_to_install_and_which_machine_to_start() {
    let user = User::new();
    let bare = user.run("doctor");
    assert!(
        bare.code == 1 && bare.out.contains("error    docker   `docker` is not installed\n"),
        "{}",
        bare.out
    );
    assert_eq!(fs::read_dir(user.here.store()).expect("the store").count(), 0, "it changes nothing");

    user.add_machine("dev", None);
    user.install("qemu-system-x86_64", "echo QEMU emulator version 8.2.2");
    let socket = user.here.store().join("machines/dev/docker.sock");
    user.install(
        "docker",
        &format!(
            "case $1 in context) echo rmachine-dev unix://{};; compose) exec /bin/sleep 60;; \
             buildx) echo 'docker: unknown command: docker buildx' >&2; exit 1;; *) echo Docker version 29;; esac",
            socket.display()
        ),
    );
    let start = Instant::now();
    let RunOutput { code, out, .. } = user.run("doctor --format json");
    assert!(code == 1 && start.elapsed() < Duration::from_secs(40), "{out}");
    assert_eq!(check(&out, "qemu"), "ok | QEMU 8.2.2 | ");
    assert!(check(&out, "buildx").starts_with("warning | the plugin is not installed"), "{out}");
    assert!(
        check(&out, "compose").starts_with("warning | `docker compose version` does not answer"),
        "{out}"
    );
    assert!(check(&out, "context").ends_with("which is stopped | run `rmachine start dev`"), "{out}");
}

#[test]
fn a_login_starts_the_marked_machines_with_their_clusters() {
    let user = User::new();
    user.ok("cluster create demo");
    for (name, cluster) in [("a", Some("demo")), ("b", Some("demo")), ("dev", None), ("other", None)] {
        user.add_machine(name, cluster);
    }
    user.ok(&format!("create -d none --url {SILENT} remote"));
    let refused = user.run("set remote --autostart");
    assert!(refused.code == 1 && refused.err.contains("does not run on this workstation"), "{}", refused.err);
    assert!(user.login_entries().is_empty() && user.started_at_login().is_empty());

    user.ok("set --autostart dev");
    user.ok("set a --autostart");
    user.add_machine("c", Some("demo"));
    let [entry] = &user.login_entries()[..] else { panic!("{:?}", user.login_entries()) };
    assert!(read(entry).contains(&format!("-s \"{}\" autostart", user.here.store().display())));
    assert_eq!(user.started_at_login(), ["a", "b", "c", "dev"]);
    assert!(user.ok("set c").contains("autostart: on") && !user.ok("set other").contains("autostart"));

    user.ok("set c --autostart=false");
    assert_eq!((user.started_at_login(), user.login_entries().len()), (vec!["dev".to_owned()], 1));
    user.ok("rm -y dev");
    assert!(user.login_entries().is_empty());

    // The attempt to start the machines has started their switch. Left alone, the switch would exit only after a
    // minute.
    let switch = user.here.store().join("clusters/demo/switch.sock");
    user.ok("rm -f a b");
    assert!(switch.exists());
    user.ok("rm -f c");
    let deadline = Instant::now() + Duration::from_secs(20);
    while switch.exists() {
        assert!(Instant::now() < deadline, "the switch outlives its last machine");
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn the_help_of_create_shows_one_driver_and_every_flag_parses() {
    let user = User::new();
    for (line, shown, hidden) in [
        ("create --help", "--qemu-accel", "--hetzner-"),
        ("help create", "--qemu-accel", "--hetzner-"),
        ("create -d hetzner -h", "--hetzner-image", "--qemu-accel"),
    ] {
        let help = user.ok(line);
        assert!(
            help.contains(shown) && !help.contains(hidden) && help.contains("-d DRIVER --help"),
            "{help}"
        );
        assert!(help.lines().all(|line| line.chars().count() <= 80), "{help}");
    }
    user.ok(&format!("create -d none --url {SILENT} --hetzner-image x m1"));
}

#[test]
fn a_key_that_cannot_be_used_is_refused_before_anything_is_made() {
    let user = User::new();
    fs::write(user.home.path().join("empty"), "").expect("written");
    for key in ["missing", "empty"] {
        let key = user.home.path().join(key);
        let result = user.run(&format!(
            "create -d generic --generic-ip-address 127.0.0.1 --generic-ssh-port 1 --generic-ssh-key {} m1",
            key.display()
        ));
        assert_eq!(result.code, 3, "{}", result.err);
    }
}
