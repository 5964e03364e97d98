//! Installs the engine: inspects the host, copies the programs, keys and settings, and starts the unit.

use std::path::Path;
use std::time::Duration;

use machine_core::driver::{DriverError, Event, MachineDir, Session};
use serde_json::Value;
use sha2::{Digest, Sha256};

use crate::hostbox::{hostbox_for, of_system, require_hostbox};
use crate::login::is_from_docker_machine;
use crate::owner::{self, Claim};
use crate::shell::quote;
use crate::{Shell, cloud_init, host, our_image, settings};

pub(crate) const BIN: &str = "/opt/rmachine/bin";
pub(crate) const UNIT: &str = "rmachine-engine.service";
pub(crate) const DROP_INS: &str = "/etc/systemd/system/docker.service.d/";
/// The command that creates a link to `hostbox` for each daemon, in the working directory.
pub(crate) const LINK_PROGRAMS: &str = "for name in $(./hostbox --list | grep -E '^(engine|kv|kube|fleet)'); \
     do ln -sf hostbox $name; done && test -e engined";
/// The maximum number of attempts to provision a host. It is high because a host that is shutting down may accept
/// several more logins before it goes down.
const ATTEMPTS: u32 = 20;
const RETRY_DELAY: Duration = Duration::from_secs(3);

/// Runs [`provision`], and begins again with a new `login` when the host reboots or drops the session.
pub fn provision_host(
    login: &dyn Fn() -> Result<Shell, DriverError>,
    hostbox: Option<&Path>,
    ignition: &[u8],
    session: &Session<'_>,
) -> Result<(), DriverError> {
    claim_and_provision(login, Claim::by_programs(hostbox), hostbox, ignition, session)
}

/// Provisions a host as [`provision_host`] does, after checking whether it belongs to another machine.
pub fn claim_and_provision(
    login: &dyn Fn() -> Result<Shell, DriverError>,
    claim: Claim,
    hostbox: Option<&Path>,
    ignition: &[u8],
    session: &Session<'_>,
) -> Result<(), DriverError> {
    for _ in 1..ATTEMPTS {
        let shell = login()?;
        let result = attempt(&shell, claim, hostbox, ignition, session);
        let is_up =
            || shell.run("systemctl is-system-running || true").is_ok_and(|state| state != "stopping");
        if result.is_ok() || session.cancel.is_cancelled() || is_up() {
            return result;
        }
        session.observer.notice(Event::Step("the host went away during the installation; retrying".into()));
        std::thread::sleep(RETRY_DELAY);
    }
    attempt(&login()?, claim, hostbox, ignition, session)
}

/// Installs the engine with the keys and settings in `ignition`, and starts it. If no `hostbox` is given, the host
/// keeps its current programs. A machine that docker-machine created keeps Docker's engine and only gets new
/// certificates.
pub fn provision(
    shell: &Shell,
    hostbox: Option<&Path>,
    ignition: &[u8],
    session: &Session<'_>,
) -> Result<(), DriverError> {
    attempt(shell, Claim::by_programs(hostbox), hostbox, ignition, session)
}

fn attempt(
    shell: &Shell,
    claim: Claim,
    hostbox: Option<&Path>,
    ignition: &[u8],
    session: &Session<'_>,
) -> Result<(), DriverError> {
    if is_from_docker_machine(session.place) {
        return replace_docker_certificates(shell, ignition);
    }
    let system = shell.run("uname -sm")?;
    let arch = of_system(&system).ok_or_else(|| {
        DriverError::failed(format!("the host is {system}, our daemons need Linux x86_64 or aarch64"))
    })?;
    shell.check_root()?;
    if our_image::is_on(shell)? {
        return our_image::adopt(shell, claim, ignition, session);
    }
    let hostbox = hostbox.map(|given| hostbox_for(Some(given), arch)).transpose()?;
    session.observer.notice(Event::Step(format!("found {}", inspect(shell, system, session)?)));
    session.cancel.check()?;
    owner::claim(shell, session, claim)?;
    install(shell, hostbox.as_deref(), ignition, session)
}

fn replace_docker_certificates(shell: &Shell, ignition: &[u8]) -> Result<(), DriverError> {
    let (dir, restart) = match shell.run("test -d /var/lib/boot2docker") {
        Ok(_) => ("/var/lib/boot2docker", "/etc/init.d/docker restart"),
        Err(_) => ("/etc/docker", "systemctl restart docker || service docker restart"),
    };
    for file in files(ignition, |path| path.starts_with("/etc/docker/") && path.ends_with(".pem"))? {
        shell.write(&file.path.replacen("/etc/docker", dir, 1), file.mode, &file.contents)?;
    }
    shell.root(restart).map(drop)
}

/// Checks that the daemons can run on the host, and returns the name of the operating system.
fn inspect(shell: &Shell, system: String, session: &Session<'_>) -> Result<String, DriverError> {
    shell
        .run("test -d /run/systemd/system")
        .map_err(|_| DriverError::failed("the host does not run systemd, which starts our engine there"))?;
    cloud_init::wait(shell, session)?;
    let other = shell.run("systemctl is-active docker.service || true")?;
    if other == "active" {
        return Err(DriverError::failed("the host runs another Docker engine already")
            .hint("stop it there (`systemctl disable --now docker`), or adopt it with the driver none"));
    }
    let name = shell.run("sed -n 's/^PRETTY_NAME=//p' /etc/os-release | tr -d '\"'").unwrap_or_default();
    Ok(if name.is_empty() { system } else { name })
}

/// Copies what is missing or different, and (re)starts the engine.
fn install(
    shell: &Shell,
    program: Option<&Path>,
    ignition: &[u8],
    session: &Session<'_>,
) -> Result<(), DriverError> {
    match program {
        Some(program) => {
            copy_program(shell, program, BIN, session)?;
            // Set the host name only at the first installation, because a swarm's constraints may rely on it later.
            host::set_name(shell, session);
        }
        None if shell.succeeds(&format!("test -x {BIN}/hostbox"))? => {}
        None => require_hostbox(None)?,
    }
    shell.root(&format!("cd {BIN} && {LINK_PROGRAMS}"))?;
    host::add_clients(shell, session);
    session.cancel.check()?;
    write_engine_files(shell, ignition, session)?;
    shell.write(&format!("/etc/systemd/system/{UNIT}"), 0o644, unit().as_bytes())?;
    shell.root(&format!("systemctl daemon-reload && systemctl enable {UNIT} && systemctl restart {UNIT}"))?;
    session.observer.notice(Event::Step("the engine is installed".into()));
    Ok(())
}

/// Writes the engine's files. If the host already had Docker, Docker's files are preserved.
fn write_engine_files(shell: &Shell, ignition: &[u8], session: &Session<'_>) -> Result<(), DriverError> {
    let warn = |text| session.observer.notice(Event::Warning(text));
    let is_first = shell.root(&format!("test -e /etc/systemd/system/{UNIT} || echo first"))? == "first";
    for mut file in engine_files(ignition)? {
        let path = quote(&file.path);
        let copy = quote(&format!("{}.before-rmachine", file.path));
        if file.path == settings::HOST_FILE {
            let of_host = shell.root(&format!("test ! -e {path} || cat {path}"))?;
            let (merged, warnings) = settings::merge(&file.contents, &of_host);
            warnings.into_iter().for_each(warn);
            file.path = settings::OWN_FILE.into();
            file.contents = merged;
        } else if is_first
            && shell.root(&format!(
                "test ! -e {path} || test -e {copy} || {{ cp -p {path} {copy} && echo kept; }}"
            ))? == "kept"
        {
            warn(format!("the host's {0} is replaced, and kept as {0}.before-rmachine", file.path));
        }
        shell.write(&file.path, file.mode, &file.contents)?;
    }
    Ok(())
}

/// Copies the program into a directory of the host, unless it is there already.
pub(crate) fn copy_program(
    shell: &Shell,
    program: &Path,
    directory: &str,
    session: &Session<'_>,
) -> Result<(), DriverError> {
    let (digest, bytes) = digest_of(program)?;
    let there = shell.root(&format!("sha256sum {directory}/hostbox")).unwrap_or_default();
    if there.starts_with(&digest) {
        return Ok(());
    }
    session.observer.notice(Event::Step(format!("copying {:.1} MB of programs", bytes.len() as f64 / 1e6)));
    shell.write(&format!("{directory}/hostbox"), 0o755, &bytes)
}

/// Reads a program, and returns its SHA-256 in hex together with its content.
pub(crate) fn digest_of(program: &Path) -> Result<(String, Vec<u8>), DriverError> {
    let bytes = std::fs::read(program).map_err(|error| {
        DriverError::failed(format!("could not read {}", program.display())).source(error)
    })?;
    Ok((hex::encode(Sha256::digest(&bytes)), bytes))
}

/// Fails with the end of the engine's log unless its unit is active.
pub fn check_engine(shell: &Shell, machine: &MachineDir) -> Result<(), DriverError> {
    if is_from_docker_machine(machine) {
        return Ok(());
    }
    let unit = if our_image::runs_our_image(machine) { "docker.service" } else { UNIT };
    shell.root(&format!("systemctl is-active {unit}")).map(drop).map_err(|error| {
        let log = shell.root(&format!("journalctl -n 12 --no-pager -o cat -u {unit}")).unwrap_or_default();
        error.evidence(log.lines().map(str::to_owned).collect())
    })
}

/// A file of an Ignition config.
pub(crate) struct File {
    pub(crate) path: String,
    pub(crate) mode: u32,
    pub(crate) contents: Vec<u8>,
}

/// Extracts the engine's files from a config. The rest of a machine's config does not apply to a host that has its own
/// operating system.
fn engine_files(ignition: &[u8]) -> Result<Vec<File>, DriverError> {
    let mut files = files(ignition, |path| path.starts_with("/etc/docker/") || path.starts_with(DROP_INS))?;
    for file in &mut files {
        file.path = file.path.replacen(DROP_INS, &format!("/etc/systemd/system/{UNIT}.d/"), 1);
    }
    Ok(files)
}

/// Returns the selected files of a config. Their contents must be inline.
pub(crate) fn files(ignition: &[u8], select: fn(&str) -> bool) -> Result<Vec<File>, DriverError> {
    let config: Value = serde_json::from_slice(ignition)
        .map_err(|error| DriverError::failed("the machine's Ignition config is damaged").source(error))?;
    let mut files = Vec::new();
    for file in config["storage"]["files"].as_array().into_iter().flatten() {
        let Some(path) = file["path"].as_str().filter(|path| select(path)) else { continue };
        let contents =
            hostos_config::data_url::decode(file["contents"]["source"].as_str().unwrap_or("data:,"))
                .map_err(|error| DriverError::failed(format!("{path} cannot be copied over ssh: {error}")))?;
        let mode = file["mode"].as_u64().and_then(|mode| mode.try_into().ok()).unwrap_or(0o644);
        files.push(File { path: path.to_owned(), mode, contents });
    }
    Ok(files)
}

fn unit() -> String {
    let config = settings::OWN_FILE;
    format!(
        "[Unit]\nDescription=Engine of rmachine\nAfter=network-online.target\nWants=network-online.target\n\
         Conflicts=docker.service\n\n[Service]\n\
         Type=notify\nTimeoutStartSec=0\n\
         ExecStart={BIN}/engined --config-file {config}\n\
         Environment=PATH={BIN}:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin\n\
         Restart=always\nRestartSec=1\nDelegate=yes\nKillMode=process\nLimitNOFILE=1048576\n\n\
         [Install]\nWantedBy=multi-user.target\n"
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_engines_files_go_to_a_host() {
        let file = |path: &str| {
            json!({"path": path, "mode": 0o600,
                   "contents": {"source": machine_core::ignition::data_url("a b\n%é")}})
        };
        let config = json!({"storage": {"files": [
            file("/etc/hostname"), file("/etc/docker/key.pem"),
            file("/etc/systemd/system/docker.service.d/10-environment.conf"),
        ]}});
        let files = engine_files(config.to_string().as_bytes()).unwrap();
        let paths: Vec<&str> = files.iter().map(|file| file.path.as_str()).collect();
        assert_eq!(
            paths,
            ["/etc/docker/key.pem", "/etc/systemd/system/rmachine-engine.service.d/10-environment.conf"]
        );
        assert_eq!((files[0].mode, files[0].contents.as_slice()), (0o600, "a b\n%é".as_bytes()));
    }
}
