//! A fixture that runs an engine with its own network namespace, mount namespace and directories, and cleans up
//! afterwards.
//!
//! A separate sleeping process keeps the namespaces alive, so that a killed engine can be started again in them.

use std::fs;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use test_kit::Wait;
pub(crate) use test_kit::installed as find;

/// Returns the reason why a test with version 28 of Docker's client cannot run here, if there is one.
pub(crate) fn missing() -> Option<String> {
    if let Err(reason) = needs(&["docker", "busybox"]) {
        return Some(reason);
    }
    let version = Command::new("docker").arg("--version").output().ok()?;
    let text = String::from_utf8_lossy(&version.stdout).into_owned();
    if !text.contains("version 28.") {
        return Some(format!("the transcript was made with docker's client 28, this is {}", text.trim()));
    }
    None
}

/// Checks the prerequisites of an engine under test, and that `programs` are installed.
pub(crate) fn needs(programs: &[&str]) -> Result<(), String> {
    if !nix::unistd::geteuid().is_root() {
        return Err("not root".into());
    }
    let missing = |program: &&&str| find(program).is_none();
    match ["docker", "unshare", "tar", "ip", "mount"].iter().chain(programs).find(missing) {
        Some(program) => Err(format!("no {program} in PATH")),
        None => Ok(()),
    }
}

/// A running engine.
pub(crate) struct Engine {
    pub(crate) dir: tempfile::TempDir,
    program: PathBuf,
    /// The flags in addition to those that every engine under test gets.
    flags: Vec<String>,
    /// The process that keeps the namespaces alive.
    holder: Child,
    child: Child,
}

impl Engine {
    /// Starts `program` (engined or dockerd, they take the same flags).
    pub(crate) fn start(program: &Path) -> io::Result<Engine> {
        Engine::start_with(program, &[], "{}")
    }

    /// Starts `program` with additional flags, and with `settings` as its daemon.json.
    pub(crate) fn start_with(program: &Path, flags: &[&str], settings: &str) -> io::Result<Engine> {
        Engine::start_in(tempfile::tempdir()?, program, flags, settings)
    }

    /// Starts `program` in the directory `dir`. The subdirectory `root` may already hold a data root.
    pub(crate) fn start_in(
        dir: tempfile::TempDir,
        program: &Path,
        flags: &[&str],
        settings: &str,
    ) -> io::Result<Engine> {
        let flags: Vec<String> = flags.iter().map(|flag| (*flag).to_owned()).collect();
        let at = |name: &str| dir.path().join(name);
        fs::write(at("daemon.json"), settings)?;
        fs::create_dir(at("exec"))?;
        let script = "ip link set lo up && mount -t tmpfs exec \"$1/exec\" && touch \"$1/held\" && exec sleep infinity";
        let holder = Command::new("unshare")
            .args(["-n", "-m", "--propagation", "private", "sh", "-c", script, "sh"])
            .arg(dir.path())
            .stdin(Stdio::null())
            .spawn()?;
        let wait = Wait::up_to(Duration::from_secs(30)).every_ms(20);
        let held = wait.try_until("the namespaces exist", || at("held").exists()).map_err(io::Error::other);
        let child = held.and_then(|_| launch(&holder, dir.path(), program, &flags));
        let child = match child {
            Ok(child) => child,
            Err(error) => {
                end(holder);
                return Err(error);
            }
        };
        let mut engine = Engine { dir, program: program.to_owned(), flags, holder, child };
        engine.wait_ready()?;
        Ok(engine)
    }

    /// Kills the engine abruptly, leaving its containers running.
    pub(crate) fn kill(&mut self) {
        self.child.kill().expect("the engine is ours");
        self.child.wait().expect("a killed process ends");
    }

    /// Restarts the engine after [`Engine::kill`].
    pub(crate) fn start_again(&mut self) -> io::Result<()> {
        self.child = launch(&self.holder, self.dir.path(), &self.program, &self.flags)?;
        self.wait_ready()
    }

    /// Moves the data root of a stopped engine.
    pub(crate) fn move_data(&mut self, name: &str) -> io::Result<()> {
        fs::rename(self.data_root(), self.dir.path().join(name))?;
        // If a flag is repeated, the last value wins.
        self.flags.push(format!("--data-root={}", self.dir.path().join(name).display()));
        Ok(())
    }

    pub(crate) fn data_root(&self) -> PathBuf {
        let own = self.flags.iter().rev().find_map(|flag| flag.strip_prefix("--data-root="));
        own.map_or_else(|| self.dir.path().join("root"), PathBuf::from)
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns the path of the engine's network namespace.
    pub(crate) fn net(&self) -> PathBuf {
        format!("/proc/{}/ns/net", self.holder.id()).into()
    }

    /// Returns a path to a file in the exec root, which is mounted only in the engine's namespace.
    pub(crate) fn in_exec_root(&self, name: &str) -> PathBuf {
        format!("/proc/{}/root{}/exec/{name}", self.holder.id(), self.dir.path().display()).into()
    }

    /// Returns the path of the engine's mount table.
    pub(crate) fn mount_table(&self) -> PathBuf {
        format!("/proc/{}/mountinfo", self.holder.id()).into()
    }

    /// Returns the parent cgroup of the engine's containers.
    pub(crate) fn cgroup(&self) -> String {
        cgroup_of(self.dir.path())
    }

    /// Returns a command that runs in the engine's network with `docker` pointed at the engine. It times out after two
    /// minutes.
    pub(crate) fn inside(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let mut command = Command::new("timeout");
        command.args(["120", "nsenter", &format!("--net=/proc/{}/ns/net", self.holder.id())]).arg(program);
        self.point_at_engine(&mut command);
        command
    }

    /// Runs a shell command in the engine's namespaces, including its mount namespace.
    pub(crate) fn mounted(&self, line: &str) {
        let holder = self.holder.id().to_string();
        let done = Command::new("nsenter").args(["-t", &holder, "-n", "-m", "--", "sh", "-c", line]).output();
        let done = done.expect("nsenter runs");
        assert!(done.status.success(), "{line}: {}", String::from_utf8_lossy(&done.stderr));
    }

    fn point_at_engine(&self, command: &mut Command) {
        command
            .env("DOCKER_HOST", format!("unix://{}", self.socket().display()))
            .env("DOCKER_API_VERSION", "1.41")
            .env("DOCKER_BUILDKIT", "0")
            .env("HOME", self.dir.path())
            .stdin(Stdio::null());
    }

    pub(crate) fn socket(&self) -> PathBuf {
        self.dir.path().join("sock")
    }

    fn wait_ready(&mut self) -> io::Result<()> {
        let end = Instant::now() + Duration::from_secs(30);
        while Instant::now() < end {
            if self.shell("docker version").status.success() {
                return Ok(());
            }
            if let Some(status) = self.child.try_wait()? {
                return Err(io::Error::other(format!("the engine ended with {status}: {}", self.log())));
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        Err(io::Error::other(format!("the engine did not answer within 30 s: {}", self.log())))
    }

    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.dir.path().join("log")).unwrap_or_default()
    }

    /// Runs a line of shell whose `docker` talks to this engine.
    pub(crate) fn shell(&self, line: &str) -> Output {
        self.shell_with(line, None)
    }

    /// Runs a shell command against this engine, with the directory `programs` first in `PATH`.
    pub(crate) fn shell_with(&self, line: &str, programs: Option<&Path>) -> Output {
        let mut command = Command::new("timeout");
        command.args(["60", "sh", "-c", line]);
        if let Some(programs) = programs {
            let usual = std::env::var_os("PATH").unwrap_or_default();
            let all = std::iter::once(programs.to_owned()).chain(std::env::split_paths(&usual));
            command.env("PATH", std::env::join_paths(all).expect("no directory of ours has a colon"));
        }
        self.point_at_engine(&mut command);
        command.output().expect("timeout and sh are there")
    }

    /// Runs a shell command that must succeed, and returns its output without the final newline.
    pub(crate) fn must(&self, line: &str) -> String {
        let done = self.shell(line);
        let [out, err] = [done.stdout, done.stderr].map(|b| String::from_utf8_lossy(&b).into_owned());
        assert!(done.status.success(), "{line}: {err}{out}\n--- engine\n{}", self.log());
        out.trim_end().to_owned()
    }

    /// Imports busybox:latest.
    pub(crate) fn import_busybox(&self) -> io::Result<()> {
        let tree = self.dir.path().join("busybox");
        for dir in ["bin", "etc", "proc", "sys", "dev", "tmp", "root"] {
            fs::create_dir_all(tree.join(dir))?;
        }
        let busybox = find("busybox").ok_or_else(|| io::Error::other("no busybox"))?;
        fs::copy(busybox, tree.join("bin/busybox"))?;
        let applets = Command::new("busybox").arg("--list").output()?;
        for applet in String::from_utf8_lossy(&applets.stdout).lines().filter(|a| *a != "busybox") {
            std::os::unix::fs::symlink("busybox", tree.join("bin").join(applet))?;
        }
        fs::write(
            tree.join("etc/passwd"),
            "root:x:0:0:root:/root:/bin/sh\nnobody:x:65534:65534:nobody:/:/bin/false\n",
        )?;
        fs::write(tree.join("etc/group"), "root:x:0:\nnogroup:x:65534:\n")?;
        let line = format!(
            "tar -C {} -c . | docker import -c 'CMD [\"sh\"]' -c 'ENV PATH=/bin' - busybox",
            tree.display()
        );
        let done = self.shell(&line);
        if done.status.success() {
            Ok(())
        } else {
            Err(io::Error::other(String::from_utf8_lossy(&done.stderr).into_owned()))
        }
    }
}

fn cgroup_of(dir: &Path) -> String {
    format!("rmtest-{}", dir.file_name().unwrap_or_default().to_string_lossy().trim_matches('.'))
}

/// Runs the program in the namespaces that `holder` holds.
fn launch(holder: &Child, dir: &Path, program: &Path, flags: &[String]) -> io::Result<Child> {
    let path = format!(
        "{}:/usr/sbin:/sbin:{}",
        program.parent().unwrap_or(Path::new("/")).display(),
        path_with_siblings(program)
    );
    let log = fs::File::options().create(true).append(true).open(dir.join("log"))?;
    let at = |name: &str| dir.join(name);
    Command::new("nsenter")
        .args(["-t", &holder.id().to_string(), "-n", "-m", "--"])
        .arg(program)
        .arg("--data-root")
        .arg(at("root"))
        .arg("--exec-root")
        .arg(at("exec"))
        .arg("-p")
        .arg(at("pid"))
        .args(["-H", &format!("unix://{}", at("sock").display())])
        .arg("--config-file")
        .arg(at("daemon.json"))
        .args(["--bip", "172.30.0.1/16", "--cgroup-parent", &cgroup_of(dir)])
        .args(flags)
        .env("PATH", path)
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log)
        .process_group(0)
        .spawn()
}

fn end(mut child: Child) {
    // It may have ended by itself.
    let _ = child.kill();
    let _ = child.wait();
}

/// Returns a `PATH` that includes the `bin` directory next to the program's `sbin` directory, because dockerd finds its
/// containerd there.
fn path_with_siblings(program: &Path) -> String {
    let beside = program.parent().and_then(Path::parent).map(|p| p.join("bin")).unwrap_or_default();
    format!("{}:{}", beside.display(), std::env::var("PATH").unwrap_or_default())
}

impl Drop for Engine {
    fn drop(&mut self) {
        // Everything that still runs is ours.
        self.shell("docker ps -aq | xargs -r docker rm -f");
        self.end_program();
        // The namespaces go with their last process.
        let _ = self.holder.kill();
        let _ = self.holder.wait();
    }
}

impl Engine {
    /// Stops the engine as a service manager would.
    pub(crate) fn end_program(&mut self) {
        let group = nix::unistd::Pid::from_raw(i32::try_from(self.child.id()).expect("a pid fits"));
        // The group is the one that start() made; it may have ended by itself.
        let _ = nix::sys::signal::killpg(group, nix::sys::signal::Signal::SIGTERM);
        let end = Instant::now() + Duration::from_secs(10);
        while Instant::now() < end {
            if matches!(self.child.try_wait(), Ok(Some(_))) {
                return;
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        let _ = nix::sys::signal::killpg(group, nix::sys::signal::Signal::SIGKILL);
        // Reap the killed process.
        let _ = self.child.wait();
    }
}
