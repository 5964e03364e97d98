//! Backs up the output of a service's dump command, which runs in the service's container. Nothing is paused or staged,
//! and the snapshot is stored only after the command has succeeded.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, anyhow, ensure};
use backup_core::dumps::{DUMP_LABEL, PATH_LABEL, TIMEOUT_LABEL, script};
use engine_client::{Client, Request};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use restic_format::{Snapshot, Writer};
use serde_json::{Value, json};
use swarm_api::volumes::Volume;
use tokio::sync::mpsc::{self, error::TryRecvError};
use volume_copy::Progress;

use super::calls::Access;
use super::output::{Output, Tail};
use super::pause::Container;
use super::recipe::{Grants, Recipe, SavedRecipe};
use super::storage::failed;
use crate::swarm::{Node, Result};

const SERVICE_LABEL: &str = "com.docker.swarm.service.name";
/// Marks the processes of a dump, because the engine cannot stop a command that it has started in a container.
const MARK_VARIABLE: &str = "RMACHINE_BACKUP_DUMP";
const ENGINE_TIMEOUT: Duration = Duration::from_secs(60);
/// How many parts of the output wait for the upload. A part has at most a few hundred KiB.
const QUEUE: usize = 64;
const IDLE_DELAY: Duration = Duration::from_millis(2);
/// How often the childless processes of a dump are killed, before all are.
const KILL_ROUNDS: usize = 50;
const KILL_INTERVAL: Duration = Duration::from_millis(100);

/// The container whose dump stands for a volume.
pub(super) struct Dumper {
    container: String,
    recipe: Recipe,
}

impl Dumper {
    /// Returns `None` if the volume's files are backed up. That is also so while its service does not run.
    pub(super) fn find(containers: &[Container], volume: &Volume, access: &Access) -> Result<Option<Self>> {
        for recipe in &access.recipes {
            let Recipe { service, commands, .. } = recipe;
            let is_user = |container: &&Container| {
                container.label(SERVICE_LABEL) == Some(service)
                    && container.volumes().contains(volume.name.as_str())
            };
            let Some(container) = containers.iter().find(is_user) else { continue };
            let dumped = container.volume_at(&commands.path).with_context(|| {
                format!(
                    "service {service} has no volume at {}; correct its label {PATH_LABEL}",
                    commands.path
                )
            })?;
            if dumped == volume.name {
                return Ok(Some(Self { container: container.id.clone(), recipe: recipe.clone() }));
            }
        }
        Ok(None)
    }

    /// Runs the command, and sends its output. The last message is `None`, and is sent only after a success.
    async fn run(&self, socket: &Path, mark: &str, parts: mpsc::Sender<Option<Vec<u8>>>) -> Result<()> {
        let engine = Client::local(socket, ENGINE_TIMEOUT);
        let command = ["sh", "-c", &script(&self.recipe.commands.dump)].map(str::to_owned);
        let mut create = Request::post(format!("/containers/{}/exec", self.container));
        create.set_json(
            json!({"Cmd": command, "Env": [mark], "AttachStdout": true, "AttachStderr": true}).to_string(),
        );
        let created: Value = engine.json(&create).await.context("it could not be started")?;
        let id = created["Id"].as_str().unwrap_or_default();
        let mut start = Request::post(format!("/exec/{id}/start"));
        start.set_json("{}");
        let mut output = Output::new(engine.stream(&start).await.context("it could not be started")?);
        let mut errors = Tail::default();
        let mut first = Tail::default();
        let mut size = 0;
        while let Some(part) = output.next().await? {
            if part.is_error {
                errors.push(&part.bytes);
                continue;
            }
            if size == 0 {
                first.push(&part.bytes);
            }
            size += part.bytes.len();
            parts.send(Some(part.bytes)).await.context("its upload has ended")?;
        }
        let state: Value = engine.json(&Request::get(format!("/exec/{id}/json"))).await?;
        ensure!(state["Running"] == false, "the engine has stopped sending its output");
        match state["ExitCode"].as_i64().context("its container has stopped")? {
            0 => {}
            // The engine reports a missing shell as if that were the command's output.
            code @ (126 | 127) if errors.is_empty() => anyhow::bail!("it exited with status {code}{first}"),
            code => anyhow::bail!("it exited with status {code}{errors}"),
        }
        ensure!(size > 0, "it wrote nothing to its standard output{errors}");
        parts.send(None).await.context("its upload has ended")
    }
}

impl Node {
    /// The caller must call [`Node::kill_dumps`] afterwards, also if it has dropped this future.
    pub(super) async fn back_up_dump(
        self: &Arc<Self>,
        volume: &Volume,
        access: &Access,
        dumper: &Dumper,
    ) -> Result<Snapshot> {
        // An earlier fleetd may have left one behind.
        self.kill_dumps().await;
        let socket = self.membership.engine_socket();
        let directory = self.open_volume(volume).await?;
        let status = std::fs::metadata(directory.path())
            .with_context(|| format!("could not read {}", directory.path().display()))?;
        let recipe = Recipe { grants: Grants::default(), ..dumper.recipe.clone() };
        let recipe = SavedRecipe { recipe, uid: status.uid(), gid: status.gid(), mode: status.mode() };
        let recipe = serde_json::to_vec_pretty(&recipe)?;
        let (sender, mut parts) = mpsc::channel(QUEUE);
        let name = access.writer.clone();
        let time = SystemTime::now();
        let progress = Progress::default();
        let upload = self.with_repository(access, &progress, move |repository, bridge| {
            // The writer renews its lock between two calls, so a silent command must not block it.
            let mut next = || match parts.try_recv() {
                Ok(part) => Ok(part),
                Err(TryRecvError::Empty) => {
                    std::thread::sleep(IDLE_DELAY);
                    Ok(Some(Vec::new()))
                }
                Err(TryRecvError::Disconnected) => Err(failed(anyhow!("the dump has failed"))),
            };
            Writer::new(repository, &name, &|| bridge.check()).back_up_dump(&mut next, recipe, time.into())
        });
        let Recipe { service, commands, .. } = &dumper.recipe;
        let mark = self.dump_mark();
        let dump = async {
            let outcome =
                tokio::time::timeout(commands.timeout, dumper.run(&socket, &mark, sender.clone())).await;
            let limit = go_duration::format(commands.timeout);
            let error = match outcome {
                Ok(Ok(())) => return std::future::pending().await,
                Ok(Err(error)) => error,
                Err(_) => anyhow!("it has not ended within {limit}; the label {TIMEOUT_LABEL} allows more"),
            };
            // The upload has the reason why it takes no more output.
            if sender.is_closed() {
                return std::future::pending().await;
            }
            error.context(format!("the command in the label {DUMP_LABEL} of service {service} failed"))
        };
        tokio::select! {
            outcome = upload => outcome,
            error = dump => Err(error),
        }
    }

    /// Kills what is left of dump commands.
    pub(super) async fn kill_dumps(&self) {
        let mark = self.dump_mark();
        let search = tokio::task::spawn_blocking(move || kill_marked(&mark));
        // Reading a process's environment blocks while that process waits for a dead disk.
        let outcome = tokio::time::timeout(ENGINE_TIMEOUT, search).await;
        if !matches!(outcome, Ok(Ok(Ok(())))) {
            tracing::warn!(?outcome, "a dump command may still be running");
        }
    }

    fn dump_mark(&self) -> String {
        format!("{MARK_VARIABLE}={}", self.machine())
    }
}

/// Kills children before their parents, and lets those collect them. An orphan would be collected by the container's first
/// process, and PostgreSQL restarts if it finds that a child was killed.
fn kill_marked(mark: &str) -> std::io::Result<()> {
    for round in 1..=KILL_ROUNDS {
        let parents = marked_processes(mark)?;
        if parents.is_empty() {
            break;
        }
        for pid in parents.keys() {
            if round == KILL_ROUNDS || !parents.values().any(|parent| parent == pid) {
                // This fails only if the process has ended.
                let _ = kill(Pid::from_raw(*pid), Signal::SIGKILL);
            }
        }
        std::thread::sleep(KILL_INTERVAL);
    }
    Ok(())
}

/// Returns the parent of each process that has the mark, or that descends from one.
fn marked_processes(mark: &str) -> std::io::Result<BTreeMap<i32, i32>> {
    let mut marked = BTreeMap::new();
    let mut others = BTreeMap::new();
    for entry in std::fs::read_dir("/proc")?.flatten() {
        let Some(pid) = entry.file_name().to_str().and_then(|name| name.parse().ok()) else { continue };
        // A read fails only if the process has ended.
        let read = |name| std::fs::read(entry.path().join(name)).unwrap_or_default();
        let Some(parent) = parent_in(&String::from_utf8_lossy(&read("stat"))) else { continue };
        let has_mark = read("environ").split(|byte| *byte == 0).any(|variable| variable == mark.as_bytes());
        if has_mark { &mut marked } else { &mut others }.insert(pid, parent);
    }
    loop {
        let children: Vec<_> = others.extract_if(.., |_, parent| marked.contains_key(parent)).collect();
        if children.is_empty() {
            return Ok(marked);
        }
        marked.extend(children);
    }
}

/// Parses `/proc/PID/stat`, which has the form `PID (NAME) STATE PARENT …`.
fn parent_in(stat: &str) -> Option<i32> {
    stat.rsplit_once(") ")?.1.split(' ').nth(1)?.parse().ok()
}
