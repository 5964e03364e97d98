//! Runs the current Docker client, with the buildx and compose plugins, against an engine under test.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::engine::{self, Engine};

/// Shell code that defines `until_true COMMAND…`, which retries a command for up to a minute until it succeeds.
const PRELUDE: &str = "until_true() { for _ in $(seq 600); do \"$@\" >/dev/null 2>&1 && return; sleep 0.1; done; \
    echo \"never true: $*\" >&2; return 1; }";

/// An engine with busybox, and a working directory for its user.
pub(crate) struct Workstation {
    pub(crate) engine: Engine,
    /// The directory with `docker` and `cli-plugins`.
    clients: PathBuf,
}

impl Workstation {
    /// Starts an engine, or returns `None` if a prerequisite is missing. `BUILDX_REFERENCE=/path/to/dockerd` runs
    /// dockerd instead of engined.
    pub(crate) fn start(programs: &[&str]) -> Option<Workstation> {
        Workstation::start_with(programs, |_| Vec::new())
    }

    /// Starts `program`, which is engined or dockerd.
    pub(crate) fn of(program: &Path) -> Option<Workstation> {
        Workstation::launch(program, &[], |_| Vec::new())
    }

    /// Calls `prepare` to fill the engine's directory, and then starts the engine with the flags that `prepare`
    /// returns.
    pub(crate) fn start_with(
        programs: &[&str],
        prepare: impl FnOnce(&Path) -> Vec<String>,
    ) -> Option<Workstation> {
        let program = std::env::var_os("BUILDX_REFERENCE").unwrap_or(env!("CARGO_BIN_EXE_engined").into());
        Workstation::launch(Path::new(&program), programs, prepare)
    }

    fn launch(
        program: &Path,
        programs: &[&str],
        prepare: impl FnOnce(&Path) -> Vec<String>,
    ) -> Option<Workstation> {
        if let Err(reason) = engine::needs(&[&["busybox", "nsenter", "docker-current"], programs].concat()) {
            must_run::skip(&reason);
            return None;
        }
        let clients = engine::find("docker-current")?.canonicalize().expect("it exists").parent()?.to_owned();
        let dir = tempfile::tempdir().expect("a directory");
        let flags = prepare(dir.path());
        let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
        let engine = Engine::start_in(dir, program, &flags, "{}").expect("the engine starts");
        engine.import_busybox().expect("busybox is imported");
        let workstation = Workstation { engine, clients };
        let config = workstation.engine.dir.path().join("config");
        for dir in [&config, &workstation.path("")] {
            fs::create_dir(dir).expect("it is new");
        }
        symlink(workstation.clients.join("cli-plugins"), config.join("cli-plugins")).expect("it is new");
        Some(workstation)
    }

    /// A path in the working directory.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.engine.dir.path().join("work").join(name)
    }

    pub(crate) fn write(&self, name: &str, text: &str) {
        let path = self.path(name);
        fs::create_dir_all(path.parent().expect("it is below the directory")).expect("it is ours");
        fs::write(path, text).expect("it is ours");
    }

    /// Returns a shell command that runs in the engine's network namespace, without the environment variables that
    /// older clients need.
    pub(crate) fn shell(&self, line: &str) -> Command {
        let usual = std::env::var_os("PATH").unwrap_or_default();
        let path = std::iter::once(self.clients.clone()).chain(std::env::split_paths(&usual));
        let mut command = self.engine.inside("sh");
        command.args(["-ec", &format!("{PRELUDE}\n{line}")]).current_dir(self.path(""));
        command.env("PATH", std::env::join_paths(path).expect("no directory of ours has a colon"));
        command.env("DOCKER_CONFIG", self.engine.dir.path().join("config"));
        command.env_remove("DOCKER_BUILDKIT").env_remove("DOCKER_API_VERSION");
        command
    }

    /// Runs a shell command that must succeed, and returns its stdout without the final newline.
    pub(crate) fn must(&self, line: &str) -> String {
        let (succeeded, out, err) = self.run(line);
        assert!(succeeded, "{line}\n{out}{err}\n--- engine\n{}", self.engine.log());
        out.trim_end().to_owned()
    }

    /// Runs a command, and asserts that its outcome matches `succeeds` and that it prints each of `parts` to stdout or
    /// stderr.
    pub(crate) fn prints(&self, line: &str, succeeds: bool, parts: &[&str]) {
        let (succeeded, out, err) = self.run(line);
        let text = out + &err;
        let missing: Vec<_> = parts.iter().filter(|part| !text.contains(**part)).collect();
        assert!(
            succeeded == succeeds && missing.is_empty(),
            "{line}\nlacks {missing:?}:\n{text}\n--- engine\n{}",
            self.engine.log()
        );
    }

    fn run(&self, line: &str) -> (bool, String, String) {
        let done = self.shell(line).output().expect("sh runs");
        let [out, err] = [done.stdout, done.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        (done.status.success(), out, err)
    }
}
