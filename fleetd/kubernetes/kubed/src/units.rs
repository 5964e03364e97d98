//! Manages the units of the Kubernetes programs through `systemctl`, which both our supervisor and systemd provide.
//!
//! The units are below `/run`, so no program starts at boot before kubed has checked its certificates. A file in
//! [`RUN`] records what each unit was started with, so restarting kubed does not restart the units. The exception is a
//! worker's kubelet, which gets a new certificate when kubed restarts.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use kube_core::layout::{Program, private};
use kube_core::state::Cluster;
use kube_core::{Version, service};
use replace_file::Durability;
use swarm_node::hosted::keys::Keys;

use crate::files::{self, RUN};
use crate::member::Member;
use crate::{cadvisor, certificates, emulation, programs};

const TIMEOUT: Duration = Duration::from_secs(100);
/// The file in which systemd-resolved lists the real name servers. The address of its local stub resolver is of no use
/// in a pod.
const RESOLVED: &str = "/run/systemd/resolve/resolv.conf";

/// The configuration that a program reads only at startup.
pub(crate) struct Unit {
    program: Program,
    text: String,
    /// The path and contents of the program's configuration file.
    file: Option<(String, String)>,
    /// kubelet's serving certificate. It is included so that a renewal restarts kubelet. Before 1.35, kubelet needs
    /// that restart: it keeps presenting its initial certificate to clients that connect by address, as the API server
    /// does.
    certificate: String,
    generation: String,
}

impl Unit {
    pub(crate) fn new(
        program: Program,
        version: Version,
        cluster: &Cluster,
        member: &Member,
    ) -> Result<Self> {
        // During an upgrade, a program may have to start with the previous version, and needs that version's flags.
        let mut settings = cluster.settings.clone();
        settings.set_version(version);
        let settings = &settings;
        let (mut flags, further_lines) = if emulation::is_emulated() {
            (service::emulated_flags(program, settings, &member.node), emulation::SERVICE)
        } else {
            (service::flags(program, settings, &member.node), "")
        };
        if program == Program::ControllerManager && cluster.trusted.is_some() {
            flags.push(format!("--cluster-signing-cert-file={}", private(certificates::SIGNER)));
        }
        let command = [
            emulation::wrapper()?,
            cadvisor::wrapper(program, version)?,
            programs::command(program, version)?,
            flags,
        ];
        let file = match program {
            Program::ApiServer => Some((private("kv-ca.crt"), kv_roots()?)),
            Program::Kubelet => {
                let resolv_conf = if Path::new(RESOLVED).exists() { RESOLVED } else { "/etc/resolv.conf" };
                Some((
                    private("kubelet.json"),
                    service::kubelet_config(settings, member.is_manager, resolv_conf),
                ))
            }
            Program::ControllerManager | Program::Scheduler => None,
        };
        let pair =
            if program == Program::Kubelet { files::read(&private("kubelet-server.pem"))? } else { None };
        let certificate = swarm_node::certificates_in(&pair.unwrap_or_default()).concat();
        Ok(Self {
            program,
            text: service::unit(program, &command.concat()) + further_lines,
            file,
            certificate,
            generation: certificates::generation()?,
        })
    }

    /// Whether the program was started with exactly this configuration since the machine booted.
    pub(crate) fn is_started(&self) -> bool {
        std::fs::read_to_string(note(self.program)).is_ok_and(|text| text == self.note())
    }

    /// Starts the program, and first stops it if it runs.
    pub(crate) async fn restart(&self) -> Result<()> {
        if let Some((path, text)) = &self.file {
            files::write(path, text)?;
        }
        write(&path(self.program), &self.text).await?;
        if self.program == Program::ApiServer {
            files::write(&start_marker(), &uptime()?.as_secs().to_string())?;
        }
        systemctl(&["restart", &self.program.unit()]).await?;
        tracing::info!(program = self.program.name(), "program started");
        files::write(&note(self.program), &self.note())
    }

    fn note(&self) -> String {
        format!(
            "{}{}{}{}",
            self.text,
            self.file.as_ref().map_or("", |(_, text)| text),
            self.certificate,
            self.generation
        )
    }
}

/// Returns the time since the API server was started, or `None` once [`finish_start`] has been called.
pub(crate) fn starting_for() -> Option<Duration> {
    let since = std::fs::read_to_string(start_marker()).ok()?.parse().ok()?;
    Some(uptime().ok()?.saturating_sub(Duration::from_secs(since)))
}

pub(crate) fn finish_start() -> Result<()> {
    files::remove(&start_marker())
}

fn start_marker() -> String {
    format!("{RUN}/kube-apiserver.starting")
}

fn uptime() -> Result<Duration> {
    Ok(nix::sys::sysinfo::sysinfo().context("could not read the uptime")?.uptime())
}

/// Returns the CA certificates with which the API server verifies kvd. The result changes when a CA is added but not
/// when a CA is removed, so a rotation restarts the API server only once.
fn kv_roots() -> Result<String> {
    let roots =
        std::fs::read_to_string(Keys::default().path("ca.pem")).context("could not read the cluster's CA")?;
    let roots = swarm_node::certificates_in(&roots);
    let known = files::read(&private("kv-ca.crt"))?.unwrap_or_default();
    Ok(if roots.iter().all(|root| known.contains(root.as_str())) { known } else { roots.concat() })
}

/// Stops programs and removes their units.
pub(crate) async fn remove(programs: &[Program]) -> Result<()> {
    for program in programs.iter().rev().filter(|program| Path::new(&path(**program)).exists()) {
        files::remove(&note(*program))?;
        systemctl(&["stop", &program.unit()]).await?;
        // An API server that has lost kv does not stop in time, and would stay listed as failed.
        let _ = systemctl(&["reset-failed", &program.unit()]).await;
        files::remove(&path(*program))?;
        systemctl(&["daemon-reload"]).await?;
    }
    Ok(())
}

/// Restarts the units that an administrator has stopped.
pub(crate) async fn resume() {
    for program in Program::ALL.into_iter().filter(|program| Path::new(&note(*program)).exists()) {
        let _ = systemctl(&["start", "--no-block", &program.unit()]).await;
    }
}

/// Writes a unit's file and loads it.
pub(crate) async fn write(path: &str, text: &str) -> Result<()> {
    let lock = files::lock()?;
    let created = Path::new(path).parent().map_or(Ok(()), std::fs::create_dir_all);
    let written =
        created.and_then(|()| replace_file::replace(Path::new(path), text, 0o644, Durability::Synced));
    drop(lock);
    written.with_context(|| format!("could not write {path}"))?;
    systemctl(&["daemon-reload"]).await.map(drop)
}

pub(crate) async fn systemctl(arguments: &[&str]) -> Result<String> {
    output("systemctl", arguments).await
}

pub(crate) async fn output(program: &str, arguments: &[&str]) -> Result<String> {
    let failed = || format!("`{program} {}` failed", arguments.join(" "));
    let output = tokio::process::Command::new(program).args(arguments).kill_on_drop(true).output();
    let output = tokio::time::timeout(TIMEOUT, output).await.with_context(failed)?.with_context(failed)?;
    ensure!(output.status.success(), "{}: {}", failed(), String::from_utf8_lossy(&output.stderr).trim());
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

fn path(program: Program) -> String {
    format!("/run/systemd/system/{}", program.unit())
}

fn note(program: Program) -> String {
    format!("{RUN}/{}.started", program.name())
}
