//! `toolbox`: runs a privileged container that shares the machine's namespaces and has the machine's root at
//! /media/root.
//!
//! The settings are the same as Flatcar's. Each user has one container for each image. The container runs only while a
//! session uses it, but is kept afterwards so that installed tools remain. The machine's `docker` does the work, with
//! the caller's rights.

use std::fs::{self, File};
use std::io::{self, IsTerminal as _};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};

use anyhow::{Context as _, Result, bail, ensure};
use clap::Parser;
use nix::sys::signal::{SigSet, Signal};

const CREATE: &str = "--privileged --network=host --pid=host --ipc=host --uts=host --cgroupns=host \
    --mount=type=bind,src=/,dst=/media/root,bind-propagation=rslave --interactive --no-healthcheck --entrypoint=sh";
const LOGIN: [&str; 3] = ["sh", "-c", "command -v bash >/dev/null && exec bash -l; exec sh -l"];

const SETTINGS: &str = "\
Settings, as KEY=value in /etc/default/toolbox and ~/.toolboxrc:
  TOOLBOX_DOCKER_IMAGE  An image that has sh [default: fedora]
  TOOLBOX_DOCKER_TAG    Tag of the image [default: latest]
  TOOLBOX_USER          The user in the container [default: root]
  TOOLBOX_BIND          Mounts, as --bind= and --bind-ro= options
  TOOLBOX_ENV           Environment variables, as --setenv= options";

/// Run a shell or a command in a debugging container
///
/// The machine's root directory is mounted at /media/root.
#[derive(Debug, Default, Parser)]
#[command(name = "toolbox", version, after_help = SETTINGS)]
pub(crate) struct Options {
    /// Mount a path from the machine into the container
    #[arg(long, value_name = "PATH[:TARGET]")]
    bind: Vec<String>,
    /// Mount a path from the machine into the container, read-only
    #[arg(long, value_name = "PATH[:TARGET]")]
    bind_ro: Vec<String>,
    /// Set an environment variable in the container
    #[arg(long, value_name = "NAME=VALUE")]
    setenv: Vec<String>,
    /// The command and its arguments [default: a shell]
    #[arg(trailing_var_arg = true)]
    command: Vec<String>,
}

#[derive(Debug)]
struct Plan {
    container: String,
    image: String,
    user: String,
    volumes: Vec<String>,
    variables: Vec<String>,
    command: Vec<String>,
}

pub(crate) fn run(options: Options) -> Result<ExitCode> {
    let passwd = fs::read_to_string("/etc/passwd").context("cannot read /etc/passwd")?;
    let caller = passwd_file::user_by_id(&passwd, nix::unistd::geteuid().as_raw());
    let caller = caller.context("your user is not in /etc/passwd")?;
    let home = Path::new(&caller.home);
    let mut settings = Vec::new();
    for path in [PathBuf::from("/etc/default/toolbox"), home.join(".toolboxrc")] {
        match text_input::read(&path) {
            Ok(text) => settings.extend(read_settings(&text).with_context(|| path.display().to_string())?),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error).with_context(|| format!("cannot read {}", path.display())),
        }
    }
    let plan = Plan::new(&caller.name, &settings, options)?;

    // Each session holds a shared lock on this file, so only the last session to end can lock it exclusively.
    let directory = home.join(".cache/toolbox");
    let sessions =
        fs::create_dir_all(&directory).and_then(|()| File::create(directory.join(&plan.container)));
    let sessions = sessions.with_context(|| format!("cannot write to {}", directory.display()))?;
    sessions.lock_shared()?;
    plan.start()?;
    let mut client = plan.exec().spawn().context("cannot run docker")?;
    // These signals end the docker client. Block them in this process, which must still stop the container afterwards.
    SigSet::from_iter([Signal::SIGINT, Signal::SIGHUP]).thread_block()?;
    let status = client.wait();
    sessions.unlock()?;
    if sessions.try_lock().is_ok() {
        succeeds(docker().args(["kill", &plan.container]).stderr(Stdio::null()))?;
    }
    Ok(ExitCode::from(status?.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(130)))
}

/// Reads the assignments in a settings file. Flatcar runs such a file as a script, but only assignments are understood
/// here.
fn read_settings(text: &str) -> Result<Vec<(String, String)>> {
    let mut settings = Vec::new();
    for (index, line) in text.lines().map(str::trim).enumerate() {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let is_known = |key: &str| SETTINGS.contains(&format!("  {key} ")) && key.starts_with("TOOLBOX_");
        match unit_file::parse_environment_file(line.trim_start_matches("export ")).pop() {
            Some((key, value)) if is_known(&key) && !value.contains(['$', '`']) => {
                settings.push((key, value))
            }
            _ => bail!(
                "line {} is not a plain assignment to one of the settings in `toolbox --help`",
                index + 1
            ),
        }
    }
    Ok(settings)
}

impl Plan {
    fn new(caller: &str, settings: &[(String, String)], options: Options) -> Result<Self> {
        let get = |key: &str| {
            settings.iter().rfind(|(name, _)| name == key).map(|it| it.1.as_str()).filter(|it| !it.is_empty())
        };
        let words =
            ["TOOLBOX_BIND", "TOOLBOX_ENV"].into_iter().filter_map(get).flat_map(str::split_whitespace);
        let stored = Options::try_parse_from(std::iter::once("toolbox").chain(words)).ok();
        let stored = stored.filter(|stored| stored.command.is_empty());
        let stored =
            stored.context("TOOLBOX_BIND and TOOLBOX_ENV take only --bind=, --bind-ro= and --setenv=")?;
        let mut image = get("TOOLBOX_DOCKER_IMAGE").unwrap_or("fedora").to_owned();
        let has_tag = image.rsplit('/').next().is_some_and(|name| name.contains(':'));
        if let Some(tag) = get("TOOLBOX_DOCKER_TAG").or((!has_tag).then_some("latest")) {
            image = format!("{image}:{tag}");
        }
        let writable = stored.bind.iter().chain(&options.bind).map(|bind| (bind, "rw"));
        let read_only = stored.bind_ro.iter().chain(&options.bind_ro).map(|bind| (bind, "ro"));
        let mut volumes = Vec::new();
        for (bind, mode) in writable.chain(read_only) {
            let (source, target) = bind.split_once(':').unwrap_or((bind.as_str(), bind.as_str()));
            ensure!(source.starts_with('/'), "the path to bind must be absolute: {bind}");
            // Flatcar's default settings bind the host's root and parts of it under `/media/root`, where they are
            // already mounted.
            if target != format!("/media/root{}", source.trim_end_matches('/')) {
                volumes.push(format!("--volume={source}:{target}:{mode}"));
            }
        }
        let mut container = format!("toolbox-{caller}-{image}")
            .replace(|c: char| !c.is_ascii_alphanumeric() && !"_.".contains(c), "-");
        if !volumes.is_empty() {
            // A container's mounts are fixed when it is created.
            container += &format!("-{:08x}", crc32fast::hash(volumes.concat().as_bytes()));
        }
        let variables = [stored.setenv, options.setenv].concat();
        let user = get("TOOLBOX_USER").unwrap_or("root").to_owned();
        let command =
            if options.command.is_empty() { LOGIN.map(String::from).into() } else { options.command };
        Ok(Self { container, image, user, volumes, variables, command })
    }

    fn start(&self) -> Result<()> {
        let exists =
            || succeeds(docker().args(["container", "inspect", &self.container]).stderr(Stdio::null()));
        if !exists()? {
            let mut create = docker();
            create.args(["create", "--name", &self.container]).args(CREATE.split_whitespace());
            // Another session may have been faster.
            ensure!(
                succeeds(create.args(&self.volumes).arg(&self.image))? || exists()?,
                "cannot create a container of {}; ~/.toolboxrc can name another image, see `toolbox --help`",
                self.image
            );
        }
        ensure!(succeeds(docker().args(["start", &self.container]))?, "cannot start {}", self.container);
        Ok(())
    }

    fn exec(&self) -> Command {
        let mut exec = docker();
        exec.args(["exec", "--interactive", "--user", &self.user]);
        if io::stdin().is_terminal() && io::stdout().is_terminal() {
            exec.arg("--tty").args(std::env::var("TERM").ok().map(|term| format!("--env=TERM={term}")));
        }
        exec.args(self.variables.iter().map(|variable| format!("--env={variable}")));
        exec.arg(&self.container).args(&self.command);
        exec
    }
}

/// Creates a `docker` command that uses this machine's engine, even if the caller has configured a different engine.
fn docker() -> Command {
    let mut docker = Command::new("/usr/bin/docker");
    for name in ["DOCKER_CONTEXT", "DOCKER_TLS", "DOCKER_TLS_VERIFY"] {
        docker.env_remove(name);
    }
    docker.env("DOCKER_HOST", "unix:///var/run/docker.sock");
    docker
}

fn succeeds(command: &mut Command) -> Result<bool> {
    Ok(command.stdin(Stdio::null()).stdout(Stdio::null()).status().context("cannot run docker")?.success())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(settings: &str, line: &str) -> Result<Plan> {
        Plan::new("core", &read_settings(settings)?, Options::try_parse_from(line.split(' '))?)
    }

    #[test]
    fn the_settings_choose_image_and_container() {
        assert_eq!(plan("", "toolbox").unwrap().container, "toolbox-core-fedora-latest");
        let settings = "# tools\nexport TOOLBOX_DOCKER_IMAGE=r.example:5000/debug\nTOOLBOX_USER=\"ops\"\n\
                        TOOLBOX_BIND=\"--bind=/:/media/root --bind=/usr:/media/root/usr\"\nTOOLBOX_ENV=--setenv=A=1";
        let chosen = plan(settings, "toolbox tcpdump --bind -i eth0").unwrap();
        assert_eq!(chosen.container, "toolbox-core-r.example-5000-debug-latest");
        assert_eq!((&*chosen.image, &*chosen.user), ("r.example:5000/debug:latest", "ops"));
        assert_eq!(chosen.variables, ["A=1"]);
        assert_eq!(chosen.command, ["tcpdump", "--bind", "-i", "eth0"]);
        let bound = plan("TOOLBOX_DOCKER_IMAGE=alpine:3", "toolbox --bind-ro=/var/log").unwrap();
        assert_eq!(bound.volumes, ["--volume=/var/log:/var/log:ro"]);
        assert!(bound.container.starts_with("toolbox-core-alpine-3-"), "{bound:?}");
    }

    #[test]
    fn what_would_have_no_effect_is_refused() {
        for settings in
            ["TOOLBOX_DIRECTORY=/x", "TOOLBOX_USER=$USER", "echo hello", "TOOLBOX_BIND=--overlay=/a"]
        {
            assert!(plan(settings, "toolbox").is_err(), "{settings}");
        }
        assert!(plan("", "toolbox --boot").is_err());
    }
}
