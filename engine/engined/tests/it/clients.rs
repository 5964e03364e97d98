//! Runs Docker's Python clients, the SDK and docker-compose, against engined. The SDK's tests and the compose projects
//! are in `tests/clients`.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::engine::{self, Engine};

/// Returns the directory of unpacked Debian packages that hold the SDK and docker-compose.
fn packages() -> Option<PathBuf> {
    let program = engine::find("docker-compose")?;
    let packages = program.parent()?.parent()?.join("lib/python3/dist-packages");
    packages.join("docker").is_dir().then_some(packages)
}

fn clients() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/clients")
}

/// Returns a command that runs Debian's Python with the clients' packages. It runs in the engine's network namespace,
/// so that it can reach the bridges.
fn python(engine: &Engine, packages: &Path) -> Command {
    let mut command = engine.inside("/usr/bin/python3");
    command.env("PYTHONPATH", packages).args(["-W", "ignore"]);
    // Unpacked packages have no bytecode, and compiling them is most of what a call of docker-compose costs.
    let cache = Path::new(env!("CARGO_TARGET_TMPDIR")).join("pycache");
    command.env("PYTHONPYCACHEPREFIX", cache).env_remove("PYTHONDONTWRITEBYTECODE");
    command
}

/// Starts an engine with the busybox image. Returns `None` if a prerequisite is missing.
fn set_up() -> Option<(Engine, PathBuf)> {
    let packages = engine::needs(&["busybox", "docker-compose", "nsenter"]).and_then(|()| {
        packages().ok_or_else(|| "docker-compose is there, but its Python packages are not beside it".into())
    });
    let packages = match packages {
        Ok(packages) => packages,
        Err(reason) => {
            must_run::skip(&reason);
            return None;
        }
    };
    let engine = Engine::start(Path::new(env!("CARGO_BIN_EXE_engined"))).expect("the engine starts");
    engine.import_busybox().expect("busybox is imported");
    Some((engine, packages))
}

fn run_suite(module: &str) {
    let Some((engine, packages)) = set_up() else { return };
    let done = python(&engine, &packages)
        .args(["-m", "unittest", module])
        .current_dir(clients())
        .output()
        .expect("python3 runs");
    let text = String::from_utf8_lossy(&done.stderr);
    assert!(done.status.success(), "{text}\n--- engine\n{}", engine.log());
    assert!(text.contains("\nRan "), "no test was found: {text}");
}

#[test]
fn the_sdk_lives_with_our_containers() {
    run_suite("test_life");
}

#[test]
fn the_sdk_reads_our_streams() {
    run_suite("test_streams");
}

#[test]
fn the_sdk_handles_our_images() {
    run_suite("test_images");
}

#[test]
fn the_sdk_handles_our_networks() {
    run_suite("test_networks");
}

#[test]
fn hostile_archives_stay_inside() {
    run_suite("test_attacks");
}

/// A fixture that runs docker-compose in a project's directory.
struct Project<'a> {
    engine: &'a Engine,
    packages: PathBuf,
    directory: PathBuf,
}

impl Project<'_> {
    /// Runs docker-compose, which must succeed, and returns its stdout and stderr.
    fn compose(&self, words: &[&str]) -> [String; 2] {
        let program = engine::find("docker-compose").expect("it was there a moment ago");
        let done = python(self.engine, &self.packages)
            .arg(program)
            .args(["-p", "proj"])
            .args(words)
            .current_dir(&self.directory)
            .output()
            .expect("python3 runs");
        let text = [done.stdout, done.stderr].map(|b| String::from_utf8_lossy(&b).into_owned());
        assert!(
            done.status.success(),
            "docker-compose {words:?}: {text:?}\n--- engine\n{}",
            self.engine.log()
        );
        text
    }

    fn must(&self, words: &[&str]) -> String {
        self.compose(words).concat()
    }

    /// Runs a program in a service, and returns its output.
    fn exec(&self, words: &[&str]) -> String {
        let [out, _] = self.compose(&[&["exec", "-T"], words].concat());
        out.trim().to_owned()
    }

    /// Runs a shell command in the engine's network, and returns its output.
    fn shell(&self, line: &str) -> String {
        let done = self.engine.inside("sh").args(["-c", line]).output().expect("sh runs");
        String::from_utf8_lossy(&done.stdout).trim().to_owned()
    }
}

#[test]
fn compose_runs_a_project_with_everything() {
    let Some((engine, packages)) = set_up() else { return };
    let project = Project { engine: &engine, packages, directory: clients().join("gated") };
    project.must(&["up", "-d"]);
    let listed = project.must(&["ps"]);
    assert!(listed.contains("Up (healthy)") && listed.contains("0.0.0.0:8081->80/tcp"), "{listed}");
    assert_eq!(project.exec(&["web", "cat", "/built"]), "built");
    assert_eq!(project.exec(&["web", "cat", "/data/kept"]), "kept");
    let pinged = project.exec(&["web", "ping", "-c1", "-W5", "database"]);
    assert!(pinged.contains("1 packets received"), "{pinged}");
    assert_eq!(
        project.shell("wget -qO- http://127.0.0.1:8081/ || busybox wget -qO- http://127.0.0.1:8081/"),
        "built"
    );
    let before = project.must(&["ps", "-q"]);
    let again = project.must(&["up", "-d"]);
    assert_eq!(again.matches("is up-to-date").count(), 2, "{again}");
    assert_eq!(project.must(&["ps", "-q"]), before, "a second up changed something");
    let logs = project.must(&["logs", "--tail=5", "db"]);
    assert!(logs.contains("database is ready"), "{logs}");
    project.must(&["restart", "-t", "0", "web"]);
    project.must(&["stop", "-t", "0"]);
    assert!(project.must(&["ps"]).contains("Exit 137"));
    project.must(&["down", "-v", "--rmi", "local"]);
    for (what, line) in [
        ("containers", "docker ps -aq"),
        ("volumes", "docker volume ls -q"),
        ("networks", "docker network ls -q --filter type=custom"),
    ] {
        let left = engine.shell(line);
        assert!(left.stdout.is_empty(), "{what} are left: {}", String::from_utf8_lossy(&left.stdout));
    }
}

/// Tests that docker-compose 1 can recreate a changed service. For that, docker-compose 1 reads image fields that newer
/// clients ignore.
#[test]
fn compose_makes_a_changed_service_anew() {
    let Some((engine, packages)) = set_up() else { return };
    let directory = engine.dir.path().join("changing");
    std::fs::create_dir(&directory).expect("it is ours");
    let project = Project { engine: &engine, packages, directory: directory.clone() };
    for value in ["1", "2"] {
        let service =
            format!("{{image: busybox, command: sleep 999, environment: [\"A={value}\"], volumes: [/kept]}}");
        std::fs::write(
            directory.join("docker-compose.yml"),
            format!("version: '2.4'\nservices: {{web: {service}}}\n"),
        )
        .expect("it is ours");
        project.must(&["up", "-d", "-t", "0"]);
        assert_eq!(project.exec(&["web", "sh", "-c", "echo $A; echo $A >> /kept/all"]), value);
    }
    project.must(&["up", "-d", "-t", "0", "--force-recreate"]);
    assert_eq!(project.exec(&["web", "cat", "/kept/all"]), "1\n2", "its volume came along");
}

#[test]
fn compose_balances_by_links() {
    let Some((engine, packages)) = set_up() else { return };
    let project = Project { engine: &engine, packages, directory: clients().join("linked") };
    project.must(&["up", "-d"]);
    let next = || project.shell("busybox wget -qO- http://127.0.0.1:8082/cgi-bin/next");
    crate::killed::eventually("the balancer listens", || !next().is_empty());
    let seen: std::collections::BTreeSet<_> = (0..60).map(|_| next()).collect();
    let seen: Vec<&str> = seen.iter().map(String::as_str).collect();
    assert_eq!(seen, ["web1", "web2", "web3"]);
    assert_eq!(project.must(&["up", "-d"]).matches("is up-to-date").count(), 4);
    let logs = project.must(&["logs", "web1"]);
    assert!(logs.contains("web1 serves"), "{logs}");
    project.must(&["down", "-v", "-t", "0"]);
}
