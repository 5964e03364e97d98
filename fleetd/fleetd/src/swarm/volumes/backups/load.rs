//! Turns a dump into a volume's files, by running the service's restore command in a container of its own.
//!
//! The container has no network, and mounts the transfer's directory in place of the volume. That directory becomes the
//! volume only if the command succeeds, so no service ever starts on an empty or half-loaded database.

use std::fs::Permissions;
use std::io::{ErrorKind, Read as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use backup_core::dumps::{RESTORE_LABEL, script};
use engine_client::{Client, Error, Request};
use http::{Method, StatusCode};
use restic_format::{DUMP_FILE, RECIPE_FILE, Snapshot};
use serde_json::{Value, json};
use swarm_agent::volumes::staging_directory;
use volume_copy::Progress;

use super::calls::Access;
use super::output::{Output, Tail};
use super::recipe::{Grants, Recipe, SavedRecipe};
use super::refusal;
use super::restore::{check_space, empty, until_cancelled};
use crate::swarm::{Node, Result};

/// The name of the container, and of the staging directory that holds the dump.
const NAME: &str = "rmachine-restore";
/// This file exists while the container or the dump may exist.
const LOADING_FILE: &str = "/var/lib/fleet/volume-backup.loading";
/// Where the container has the dump.
const DUMP_PATH: &str = "/.rmachine-dump";
const MAX_RECIPE: u64 = 4 << 20;
const ENGINE_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

impl Node {
    /// Fills `directory` from a dump's snapshot. Returns only when nothing writes to the directory any more.
    pub(super) async fn load_dump(
        self: &Arc<Self>,
        access: &Access,
        snapshot: Snapshot,
        directory: &Path,
        progress: &Progress,
    ) -> Result<()> {
        let _turn = tokio::select! {
            turn = self.volume_backups.loading_dump.lock() => turn,
            () = until_cancelled(progress) => bail!("it was cancelled"),
        };
        let socket = self.membership.engine_socket();
        remove_leftovers(&socket).await?;
        std::fs::write(LOADING_FILE, "")
            .map_err(|error| refusal(format!("could not write {LOADING_FILE}: {error}")))?;
        let load = async {
            let download = staging_directory(&socket, NAME).await?;
            self.download(access, snapshot, &download, progress).await?;
            let saved = read_recipe(&download.join(RECIPE_FILE))
                .map_err(|error| refusal(format!("its {RECIPE_FILE} is not valid: {error:#}")))?;
            let opened = prepare(directory, &saved)
                .map_err(|error| refusal(format!("could not prepare {}: {error}", directory.display())))?;
            // The present service comes first, so that a wrong restore command can be corrected.
            let present = access.recipes.iter().find(|it| it.service == saved.recipe.service);
            let recipe = present.unwrap_or(&saved.recipe);
            let dump = download.join(DUMP_FILE);
            tokio::select! {
                outcome = self.run_restore_command(recipe, &dump, directory) => outcome.map(|()| opened),
                () = until_cancelled(progress) => bail!("it was cancelled"),
            }
        };
        let outcome = load.await;
        let removed = remove_leftovers(&socket).await;
        let opened = outcome?;
        removed?;
        let synced = tokio::task::spawn_blocking(move || rustix::fs::syncfs(opened)).await?;
        synced.map_err(|error| refusal(format!("could not sync {}: {error}", directory.display())))
    }

    /// Removes what a killed fleetd has left of a restore, unless a restore is under way and does that itself.
    pub(super) async fn remove_abandoned_load(&self) -> Result<()> {
        let Ok(_turn) = self.volume_backups.loading_dump.try_lock() else { return Ok(()) };
        remove_leftovers(&self.membership.engine_socket()).await
    }

    async fn run_restore_command(
        self: &Arc<Self>,
        recipe: &Recipe,
        dump: &Path,
        directory: &Path,
    ) -> Result<()> {
        let Recipe { service, commands, image, grants, .. } = recipe;
        let socket = self.membership.engine_socket();
        let provided =
            swarm_agent::provide_image(&socket, self.image_provider(), image, &grants.registry_auth);
        let image = provided.await.map_err(|error| {
            refusal(format!("it is a dump, and loading it needs the image {}: {error}", image.name))
        })?;
        let failed = |reason: String| {
            refusal(format!("the command in the label {RESTORE_LABEL} of service {service} failed: {reason}"))
        };
        let engine = Client::local(&socket, ENGINE_TIMEOUT);
        let mut create = Request::post("/containers/create").with("name", NAME);
        create.set_json(container(recipe, &image, dump, directory).to_string());
        for request in [create, Request::post(format!("/containers/{NAME}/start"))] {
            match engine.call(&request).await {
                Err(Error::Status(_, message)) => {
                    return Err(failed(format!("it could not be started: {message}")));
                }
                answer => answer?,
            };
        }
        let start = Instant::now();
        let code = loop {
            let container: Value = engine.json(&Request::inspect(NAME)).await?;
            if container["State"]["Running"] == false {
                break container["State"]["ExitCode"].clone();
            }
            check_space(directory, 0).map_err(refusal)?;
            let limit = commands.restore_timeout();
            ensure!(
                start.elapsed() < limit,
                failed(format!("it has not ended within {}", go_duration::format(limit)))
            );
            tokio::time::sleep(POLL_INTERVAL).await;
        };
        if code != 0 {
            return Err(failed(format!("it exited with status {code}{}", last_messages(&engine).await?)));
        }
        let is_empty = std::fs::read_dir(directory)?.next().is_none();
        ensure!(!is_empty, failed(format!("it wrote nothing to {}", commands.path)));
        Ok(())
    }
}

fn read_recipe(path: &Path) -> Result<SavedRecipe> {
    // A link in a snapshot must not lead to a file of this machine.
    for file in [path, &path.with_file_name(DUMP_FILE)] {
        ensure!(std::fs::symlink_metadata(file)?.is_file(), "{} is not a regular file", file.display());
    }
    let mut text = Vec::new();
    std::fs::File::open(path)?.take(MAX_RECIPE).read_to_end(&mut text)?;
    // serde's message could quote a password.
    let mut saved: SavedRecipe = serde_json::from_slice(&text).ok().context("it has another format")?;
    saved.recipe.grants = Grants::default();
    Ok(saved)
}

/// Empties the directory, and gives it the owner and the mode that the volume had. Returns it opened, since `syncfs`
/// reports only the errors since then.
fn prepare(directory: &Path, saved: &SavedRecipe) -> std::io::Result<std::fs::File> {
    empty(directory)?;
    std::os::unix::fs::chown(directory, Some(saved.uid), Some(saved.gid))?;
    std::fs::set_permissions(directory, Permissions::from_mode(saved.mode))?;
    std::fs::File::open(directory)
}

/// Returns the body that creates the container.
fn container(recipe: &Recipe, image: &str, dump: &Path, directory: &Path) -> Value {
    let bind = |source: &Path, target: &str, is_read_only: bool| json!({"Type": "bind", "Source": source.to_string_lossy(), "Target": target, "ReadOnly": is_read_only});
    let mut mounts = vec![bind(directory, &recipe.commands.path, false), bind(dump, DUMP_PATH, true)];
    mounts.extend(recipe.grants.binds.iter().map(|(source, target)| bind(Path::new(source), target, true)));
    json!({
        "Image": image,
        "Entrypoint": ["sh", "-c"],
        "Cmd": [format!("exec <{DUMP_PATH}; {}", script(&recipe.commands.restore))],
        "Env": recipe.env,
        "User": recipe.user,
        "WorkingDir": recipe.working_directory,
        "Healthcheck": {"Test": ["NONE"]},
        "HostConfig": {
            "NetworkMode": "none",
            "Mounts": mounts,
            "LogConfig": {"Type": "json-file", "Config": {"max-size": "1m"}},
        },
    })
}

async fn last_messages(engine: &Client) -> Result<Tail> {
    let request = Request::get(format!("/containers/{NAME}/logs")).with_query("stdout=1&stderr=1&tail=20");
    let read = async {
        let mut output = Output::new(engine.stream(&request).await?);
        let mut messages = [Tail::default(), Tail::default()];
        while let Some(part) = output.next().await? {
            messages[usize::from(part.is_error)].push(&part.bytes);
        }
        let [printed, errors] = messages;
        Ok(if errors.is_empty() { printed } else { errors })
    };
    tokio::time::timeout(ENGINE_TIMEOUT, read).await?
}

async fn remove_leftovers(socket: &Path) -> Result<()> {
    if !Path::new(LOADING_FILE).exists() {
        return Ok(());
    }
    let remove = Request::new(Method::DELETE, format!("/containers/{NAME}")).with_query("force=1&v=1");
    match Client::local(socket, ENGINE_TIMEOUT).call(&remove).await {
        Ok(_) | Err(Error::Status(StatusCode::NOT_FOUND, _)) => {}
        Err(error) => return Err(error).with_context(|| format!("could not remove the container {NAME}")),
    }
    let download = staging_directory(socket, NAME).await?;
    match tokio::fs::remove_dir_all(&download).await {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(error).with_context(|| format!("could not delete {}", download.display()))
        }
        _ => std::fs::remove_file(LOADING_FILE).with_context(|| format!("could not delete {LOADING_FILE}")),
    }
}
