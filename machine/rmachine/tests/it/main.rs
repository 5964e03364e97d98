//! Tests the program from the command line, without any virtual machine: its output, its exit codes, and the effect of
//! concurrent runs on a store.

mod clusters;
mod completion;
mod drivers;
mod engine;
mod golden;
mod habits;
mod manual;
mod planner;
mod releases;
mod server;
mod socket;
mod spellings;
mod stores;

use std::path::Path;
use std::process::{Command, Output, Stdio};

use engine::Engine;

const SILENT: &str = "tcp://127.0.0.1:1";

struct Workstation {
    dir: tempfile::TempDir,
}

struct RunOutput {
    code: i32,
    out: String,
    err: String,
}

impl Workstation {
    fn new() -> Self {
        Self { dir: tempfile::tempdir().expect("a directory") }
    }

    /// Creates a workstation whose programs start without root's capabilities, because those capabilities would hide
    /// permission errors. The programs keep root's uid, so that they can read a checkout below `/root`.
    fn unprivileged() -> Self {
        use rustix::thread::{CapabilitiesSecureBits, set_capabilities_secure_bits};
        if rustix::process::geteuid().is_root() {
            set_capabilities_secure_bits(CapabilitiesSecureBits::NO_ROOT).expect("root may set it");
        }
        Self::new()
    }

    fn store(&self) -> &Path {
        self.dir.path()
    }

    fn command(&self, words: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_rmachine"));
        command.arg("-s").arg(self.store()).args(words).stdin(Stdio::null());
        for variable in ["DOCKER_HOST", "SHELL", "NO_PROXY", "no_proxy", "RMACHINE_IMAGE", "MACHINE_DEBUG"] {
            command.env_remove(variable);
        }
        command
    }

    fn run(&self, words: &[&str]) -> RunOutput {
        decode_output(self.command(words).output().expect("rmachine runs"))
    }

    fn ok(&self, words: &[&str]) -> String {
        let result = self.run(words);
        assert_eq!(result.code, 0, "{words:?}: {}", result.err);
        result.out
    }

    /// Creates a machine whose engine does not answer: nothing listens there.
    fn create_none(&self, name: &str) {
        self.ok(&["create", "-d", "none", "--url", SILENT, name]);
    }

    /// Creates a machine whose engine answers.
    fn create_with_engine(&self, name: &str) -> Engine {
        let engine = Engine::start(self.store());
        self.ok(&["create", "-d", "none", "--url", &engine.url(), name]);
        engine
    }
}

fn decode_output(output: Output) -> RunOutput {
    RunOutput {
        code: output.status.code().unwrap_or(-1),
        out: String::from_utf8_lossy(&output.stdout).into_owned(),
        err: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}

#[test]
#[ignore = "needs the Docker client: `cargo xtask test` provides for it"]
fn the_flags_of_config_work_with_the_current_client() {
    let Some(client) = test_kit::installed("docker-current") else {
        return must_run::skip("no docker-current");
    };
    let here = Workstation::new();
    let _engine = here.create_with_engine("m1");
    let home = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink(client, home.path().join("docker")).unwrap();
    for start in ["docker", "eval docker"] {
        let line = format!(r#"{start} $("$0" -s "$1" config m1) version -f {{{{.Server.Version}}}}"#);
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", &line, env!("CARGO_BIN_EXE_rmachine")]).arg(here.store());
        shell.env_clear().env("PATH", home.path()).env("HOME", home.path()).env("DOCKER_HOST", SILENT);
        let output = decode_output(shell.output().unwrap());
        assert_eq!(output.out, "20.10.99\n", "{}", output.err);
    }
}

#[test]
fn a_machine_without_a_driver_answers_every_question() {
    let here = Workstation::new();
    let url = here.create_with_engine("m1").url();
    assert_eq!(here.ok(&["ls", "-q"]), "m1\n");
    let list = here.ok(&["ls"]);
    assert!(list.contains(&url) && list.contains(" v20.10.99 ") && !list.contains("Unable"), "{list}");
    assert_eq!(here.ok(&["url", "m1"]), format!("{url}\n"));
    assert_eq!(here.ok(&["ip", "m1"]), format!("{}\n", url.trim_start_matches("tcp://")));
    assert_eq!(here.ok(&["status", "m1"]), "Running\n");
    assert_eq!(here.ok(&["version", "m1"]), "20.10.99\n");
    assert_eq!(here.ok(&["inspect", "-f", "{{.Driver.URL}} {{.Nope}}", "m1"]), format!("{url} <no value>\n"));
    assert_eq!(here.ok(&["ls", "-f", "{{.Name}}: {{.State}}"]), "m1: Running\n");
    assert_eq!(here.ok(&["ls", "--filter", "driver=qemu", "-q"]), "");
    assert_eq!(here.run(&["ls", "-f", "{{.Nope}}"]).code, 1);
    let stop = here.run(&["stop", "m1"]);
    assert_eq!((stop.code, stop.err.contains("hosts without a driver cannot be stopped")), (1, true));
    let dir = here.store().join("machines/m1");
    assert_eq!(
        here.ok(&["env", "--shell", "bash", "m1"]).lines().take(4).collect::<Vec<_>>(),
        [
            "export DOCKER_TLS_VERIFY=\"1\"".to_owned(),
            format!("export DOCKER_HOST=\"{url}\""),
            format!("export DOCKER_CERT_PATH=\"{}\"", dir.display()),
            "export DOCKER_MACHINE_NAME=\"m1\"".to_owned(),
        ]
    );
    let config = here.ok(&["config", "m1"]);
    assert!(config.starts_with("--tlsverify\n--tlscacert=\"") && config.contains(&format!("-H={url}\n")));
    let active = decode_output(here.command(&["active"]).env("DOCKER_HOST", &url).output().expect("it runs"));
    assert_eq!((active.code, active.out.as_str()), (0, "m1\n"));
    here.ok(&["rm", "-y", "m1"]);
    assert_eq!(here.ok(&["ls", "-q"]), "");
}

#[test]
fn an_engine_that_does_not_answer_gives_eval_nothing_to_run() {
    let here = Workstation::new();
    here.create_none("m1");
    for words in [&["env", "m1"][..], &["config", "m1"]] {
        let result = here.run(words);
        assert_eq!((result.code, result.out.as_str()), (1, ""), "{words:?}");
        assert!(result.err.starts_with("Error checking TLS connection: "), "{}", result.err);
    }
    let list = here.ok(&["ls"]);
    assert!(list.contains(" Unknown   Unable to query docker version: "), "{list}");
}

#[test]
fn bad_input_ends_with_a_sentence_a_hint_and_docker_machines_code() {
    let here = Workstation::new();
    here.create_none("m1");
    for (words, code, part) in [
        (&["create", "-d", "none", "--url", SILENT, "m1"][..], 1, "\"m1\" already exists"),
        (&["create", "-d", "none", "m2"], 1, "--url option is required"),
        (&["create", "-d", "nope", "m2"], 1, "Driver \"nope\" not found"),
        (&["create", "-d", "none", "no/name"], 1, "no/name"),
        (&["create", "--qemu-program", "qemu-nope", "--qemu-image", "/nowhere", "m2"], 1, "/nowhere"),
        (&["create", "--engine-install-url", "x", "m2"], 1, "part of the image"),
        (&["create", "--swarm-discovery", "x", "m2"], 1, "in the wrong format: x"),
        (&["status", "m2"], 1, "\"m2\" does not exist"),
        (&["status"], 1, "no \"default\" machine exists"),
        (&["rm", "-y", "m2"], 1, "does not exist"),
        (&["env", "-u", "m1"], 1, "Expected no machine name"),
        (&["active"], 1, "No active host found"),
        (&["ls", "--filter", "colour=red"], 1, "colour"),
        (&["mount", "m1:/x", "/y"], 1, "cannot mount"),
        (&["scp", "a", "b"], 1, "neither end"),
        (&["inspect", "-f", "{{.Name", "m1"], 1, "not closed"),
        (&["nonsense"], 1, "nonsense"),
    ] {
        let result = here.run(words);
        assert_eq!(result.code, code, "{words:?}: {}", result.err);
        assert!(result.err.contains(part), "{words:?}: {}", result.err);
    }
    assert_eq!(here.ok(&["ls", "-q"]), "m1\n", "nothing half-made is left");
    here.ok(&["rm", "-f", "m2"]);
}

#[test]
fn fifty_creates_at_once_share_one_authority() {
    let here = Workstation::new();
    let children: Vec<_> = (0..50)
        .map(|n| {
            let name = format!("m{n}");
            let words = ["create", "-d", "none", "--url", SILENT, &name];
            let mut command = here.command(&words);
            command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("rmachine runs")
        })
        .collect();
    for child in children {
        let output = child.wait_with_output().expect("it ends");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }
    let ca = read(&here.store().join("certs/ca.pem"));
    let names = here.ok(&["ls", "-q"]);
    assert_eq!(names.lines().count(), 50);
    for name in names.lines() {
        let dir = here.store().join("machines").join(name);
        assert_eq!(read(&dir.join("ca.pem")), ca, "{name}");
        for cert in ["cert.pem", "server.pem"] {
            let found = machine_pki::Certificate::read(&read(&dir.join(cert)), &ca).expect("a certificate");
            assert!(found.signed_by_authority, "{name}/{cert}");
        }
        assert!(machine_pki::key_matches(&read(&dir.join("cert.pem")), &read(&dir.join("key.pem"))));
    }
    here.ok(&["ls"]);
}

#[test]
fn whatever_is_left_of_a_machine_is_listed_and_can_be_removed() {
    let here = Workstation::new();
    for name in ["empty", "broken", "foreign"] {
        std::fs::create_dir_all(here.store().join("machines").join(name)).expect("a directory");
    }
    let config = |name: &str| here.store().join("machines").join(name).join("config.json");
    std::fs::write(config("broken"), "{").expect("written");
    here.create_none("whole");
    let record = read(&config("whole")).replace("\"none\"", "\"vmware\"").replace("\"whole\"", "\"foreign\"");
    std::fs::write(config("foreign"), record).expect("written");
    let list = here.ok(&["ls", "-f", "{{.Name}} {{.DriverName}} {{.State}} {{if .Error}}why{{end}}"]);
    assert_eq!(
        list,
        "broken not found Error why\nempty not found Error why\nforeign not found Error why\nwhole none Running \n"
    );
    let create = here.run(&["create", "-d", "none", "--url", SILENT, "broken"]);
    assert!(create.code == 1 && create.err.contains("rmachine rm -f broken"), "{}", create.err);
    here.ok(&["rm", "-y", "empty"]);
    for name in ["broken", "foreign"] {
        // The record may be our only reference to a server that still costs money.
        let refused = here.run(&["rm", "-y", name]);
        assert!(
            refused.code == 1 && refused.err.contains(&format!("rmachine rm -f {name}")),
            "{}",
            refused.err
        );
        here.ok(&["rm", "-f", name]);
    }
    assert_eq!(here.ok(&["ls", "-q"]), "whole\n");
}

#[test]
fn a_client_with_less_than_a_third_of_its_life_left_is_renewed_before_it_is_handed_out() {
    let here = Workstation::new();
    let _engine = here.create_with_engine("m1");
    let certs = here.store().join("certs");
    let ca = machine_pki::Pair { cert: read(&certs.join("ca.pem")), key: read(&certs.join("ca-key.pem")) };
    let long_ago = time::OffsetDateTime::now_utc() - machine_pki::CERTIFICATE_LIFE * 0.7;
    let old = machine_pki::client(&ca, "ada", long_ago).expect("a client");
    let dir = here.store().join("machines/m1");
    for (file, text) in [("cert.pem", &old.cert), ("key.pem", &old.key)] {
        for directory in [&certs, &dir] {
            std::fs::write(directory.join(file), text).expect("written");
        }
    }
    here.ok(&["env", "m1"]);
    let cert = read(&dir.join("cert.pem"));
    let key = read(&dir.join("key.pem"));
    let found = machine_pki::Certificate::read(&cert, &ca.cert).expect("a certificate");
    assert!(found.signed_by_authority && !found.is_old(time::OffsetDateTime::now_utc()));
    assert!(cert == read(&certs.join("cert.pem")) && machine_pki::key_matches(&cert, &key));
}

#[test]
fn a_store_can_be_moved() {
    let here = Workstation::new();
    let old = here.store().join("old");
    let new = here.store().join("new");
    let run = |store: &Path, words: &[&str]| {
        decode_output(
            Command::new(env!("CARGO_BIN_EXE_rmachine"))
                .arg("-s")
                .arg(store)
                .args(words)
                .output()
                .expect("it runs"),
        )
    };
    let url = Engine::start(&new).url();
    assert_eq!(run(&old, &["create", "-d", "none", "--url", &url, "m1"]).code, 0);
    let text = read(&old.join("machines/m1/config.json"));
    assert!(!text.contains(&*here.store().to_string_lossy()), "an absolute path is kept: {text}");
    std::fs::rename(&old, &new).expect("moved");
    assert_eq!(run(&new, &["url", "m1"]).out, format!("{url}\n"));
    assert!(run(&new, &["config", "m1"]).out.contains("/new/machines/m1/ca.pem"));
}

#[test]
fn help_fits_into_eighty_columns() {
    fn check(command: &mut clap::Command) {
        let text = command.clone().term_width(80).render_long_help().to_string();
        for line in text.lines() {
            assert!(line.chars().count() <= 80, "{}: {line}", command.get_name());
        }
        command.get_subcommands_mut().for_each(check);
    }
    let mut command = rmachine::command();
    command.build();
    command.clone().debug_assert();
    check(&mut command);
}

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}
