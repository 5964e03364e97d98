//! Performs one operation on a snapshot, and computes the digests of the operation's dependencies. Both builders use
//! this module.

use std::collections::HashMap;
use std::fs::{self, Permissions};
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::PermissionsExt;
use std::sync::{Arc, Mutex, PoisonError};

use engine_image::digest::Hashing;
use engine_image::{Digest, LayerHold, RunConfig, Sink, Store, dirfd, overlay};
use engine_types::spec::Rootfs;
use tokio::sync::{OnceCell, watch};

use super::cache::{self, Cached, Lease};
use super::git::Repositories;
use super::mounts::Mounts;
use super::{Checksums, Client, Directory, Execution, Snapshot, Solver, Tree, blocking};
use crate::files::{Copier, Scratch, Selected};
use crate::plan::op::{self, Copy, CopySource, Dependency, Op, Run, Selection, digest_of};
use crate::plan::translate::without_credentials;
use crate::{BuildOptions, StepOutput, download, golang, users};

/// A directory that holds a single file, and the name of that file.
type SingleFile = (Directory, String);

struct LocalSource {
    tree: Tree,
    selection: Selection,
    unpack: bool,
}

/// Runs the steps of one build. Dropping the runner shrinks the cache to its limit.
pub(crate) struct Runner {
    pub(super) solver: Solver,
    pub(super) client: Arc<dyn Client>,
    pub(super) options: Arc<BuildOptions>,
    /// The start time of the build, in nanoseconds since 1970.
    pub(super) started: u64,
    downloads: Mutex<HashMap<String, Arc<OnceCell<Result<SingleFile, String>>>>>,
    pub(super) repositories: Arc<Repositories>,
    /// The leases on the cache records that this build uses.
    leases: Mutex<Vec<Lease>>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum StepError {
    #[error("process {} did not complete successfully: exit code: {code}", golang::quote(command))]
    Exit { command: String, code: i64 },
    #[error("{0}")]
    Other(String),
}

impl From<String> for StepError {
    fn from(message: String) -> Self {
        Self::Other(message)
    }
}

impl Runner {
    pub(crate) fn new(solver: Solver, client: Arc<dyn Client>, options: Arc<BuildOptions>) -> Self {
        Self {
            solver,
            client,
            options,
            started: cache::now(),
            downloads: Mutex::default(),
            repositories: Arc::default(),
            leases: Mutex::default(),
        }
    }

    pub(super) fn store(&self) -> &Store {
        self.solver.store()
    }

    /// The result of a step, if the cache has one that is no older than `oldest`.
    pub(super) fn cached(&self, key: &Digest, oldest: u64) -> Option<Cached> {
        let (cached, lease) = self.solver.cache.get(key, oldest, self.started)?;
        self.leases.lock().unwrap_or_else(PoisonError::into_inner).push(lease);
        Some(cached)
    }

    pub(super) async fn remember(
        &self,
        key: Digest,
        result: Cached,
        description: &str,
    ) -> Result<Cached, String> {
        let cache = self.solver.cache.clone();
        let description = description.to_owned();
        let used = self.started;
        let (result, lease) =
            blocking(move || cache.put(key, &result, &description, used).map(|lease| (result, lease)))
                .await?;
        self.leases.lock().unwrap_or_else(PoisonError::into_inner).push(lease);
        Ok(result)
    }

    /// Computes the digest of a dependency. For a selection of files, `tree` is the input to select from.
    pub(crate) async fn digest(
        &self,
        dependency: &Dependency<'_>,
        tree: Option<&Tree>,
        events: &Arc<dyn Sink>,
    ) -> Result<Digest, String> {
        let (tree, selection) = match (dependency, tree) {
            (Dependency::Files(selection), Some(tree)) => (tree.clone(), (*selection).clone()),
            (Dependency::Files(selection), None) => return Err(format!("{} has no source", selection.path)),
            (Dependency::Git(address), _) => {
                return Ok(digest_of(&address.identity(&self.revision(address, events).await?)));
            }
            (Dependency::Url(url), _) => {
                let (directory, name) = self.download(url, events).await?;
                (Tree::Directory(directory), Selection::of(0, &name))
            }
        };
        let cache = self.solver.cache.clone();
        blocking(move || {
            let compute = |checksums: &Checksums| {
                let view = tree.open(cache.store())?;
                let selected = Selected::find(view.root.as_fd(), &selection);
                selected
                    .and_then(|it| checksums.digest(view.root.as_fd(), &it))
                    .map_err(|error| error.to_string())
            };
            match &tree {
                Tree::Directory(directory) => compute(directory.checksums()),
                Tree::Layers(snapshot) => {
                    let id = digest_of(&(snapshot.diff_ids(), &selection));
                    // If the whole root is selected, the layers' digests already identify its content.
                    if selection.requested().is_empty() && selection.pivot.is_none() {
                        return Ok(id);
                    }
                    cache.digest_of_layers(id, || compute(&Checksums::default()))
                }
            }
        })
        .await
    }

    pub(super) fn has_downloaded(&self, url: &str) -> bool {
        self.downloads.lock().unwrap_or_else(PoisonError::into_inner).contains_key(url)
    }

    /// Downloads a URL, at most once per build.
    pub(super) async fn download(&self, url: &str, events: &Arc<dyn Sink>) -> Result<SingleFile, String> {
        let cell = self
            .downloads
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .entry(url.to_owned())
            .or_default()
            .clone();
        let shown = without_credentials(url);
        let failed = |error: io::Error| format!("could not store {shown}: {error}");
        let fetch = async || {
            let scratch = Scratch::new(self.store()).map_err(failed)?;
            let partial = scratch.path.join("partial");
            let file = download::new_file(&partial).map_err(failed)?;
            let fetched =
                self.solver.engine.download(url, file.try_clone().map_err(failed)?, events.clone()).await;
            let fetched = fetched.map_err(|reason| reason.replace(url, &shown))?;
            download::set_time(&file, fetched.modified).map_err(failed)?;
            let name = if fetched.name.is_empty() { "__unnamed__".to_owned() } else { fetched.name };
            fs::rename(&partial, scratch.path.join(&name)).map_err(failed)?;
            Ok((Directory::of_scratch(scratch), name))
        };
        cell.get_or_init(fetch).await.clone()
    }

    /// Runs an operation and creates its layer. If `fresh` is set, cache mounts from earlier builds are emptied first.
    /// Dropping the future stops the work and removes its mounts and files in the background.
    pub(crate) async fn perform(
        &self,
        op: &Arc<Op>,
        parent: &Snapshot,
        trees: Vec<Tree>,
        fresh: bool,
        output: StepOutput,
        events: &Arc<dyn Sink>,
    ) -> Result<LayerHold, StepError> {
        let (_alive, cancelled) = watch::channel(());
        let cache = self.solver.cache.clone();
        if cache.is_short_of_room() {
            blocking(move || {
                cache.collect();
                Ok(())
            })
            .await?;
        }
        let store = self.store().clone();
        let parent = parent.clone();
        match &**op {
            Op::Run(run) => self.run(run, parent, trees, fresh, output, cancelled).await,
            Op::Copy(copy) => {
                let sources = self.sources_of(copy, &trees, events).await?;
                let copy = copy.clone();
                let is_cancelled = move || cancelled.has_changed().is_err();
                let work = move || {
                    fill(&store, &parent, |root| copy_into(root, &store, &copy, &sources, &is_cancelled))
                };
                Ok(blocking(work).await?)
            }
            Op::MakeDirectory { path, user } => {
                let path = path.clone();
                let user = user.clone();
                let make = move |root: BorrowedFd<'_>| {
                    let owner = users::chown(&user, root)?.unwrap_or((0, 0));
                    let made = dirfd::make_directories_in(root, path.as_ref(), 0o755, Some(owner));
                    made.map(drop).map_err(|error| format!("mkdir {path}: {error}"))
                };
                Ok(blocking(move || fill(&store, &parent, make)).await?)
            }
        }
    }

    /// Fetches the sources of a copy to the engine's disk.
    async fn sources_of(
        &self,
        copy: &Copy,
        trees: &[Tree],
        events: &Arc<dyn Sink>,
    ) -> Result<Vec<LocalSource>, String> {
        let single = |(directory, name): SingleFile, unpack| LocalSource {
            tree: Tree::Directory(directory),
            selection: Selection::of(0, &name),
            unpack,
        };
        let mut sources = Vec::new();
        for source in copy.sources.clone() {
            sources.push(match source {
                CopySource::Files { selection, unpack } => {
                    LocalSource { tree: trees[selection.input].clone(), selection, unpack }
                }
                CopySource::Inline { name, content } => {
                    let file = inline_file(self.store(), &name, &content);
                    single(file.map_err(|error| format!("could not write {name}: {error}"))?, false)
                }
                CopySource::Url { url, checksum, unpack } => {
                    let file = self.download(&url, events).await?;
                    let verified = move || checksum.map_or(Ok(()), |it| verify(&file, &it)).map(|()| file);
                    single(blocking(verified).await?, unpack)
                }
                CopySource::Git { address, exclude } => LocalSource {
                    tree: Tree::Directory(self.check_out(&address, events).await?),
                    selection: Selection { exclude, ..Selection::default() },
                    unpack: false,
                },
            });
        }
        Ok(sources)
    }

    async fn run(
        &self,
        run: &Run,
        parent: Snapshot,
        trees: Vec<Tree>,
        fresh: bool,
        output: StepOutput,
        mut cancelled: watch::Receiver<()>,
    ) -> Result<LayerHold, StepError> {
        let id = crate::builder::random_id().hex();
        let mut mounts = Mounts::prepare(self, &id, run, &parent, trees, fresh).await?;
        let mut env = run.env.clone();
        env.extend(run.proxy_env.iter().cloned().chain(mounts.agent_variable(run)));
        if !env.iter().any(|pair| pair.starts_with("HOSTNAME=")) {
            // A variable name without `=` unsets the engine's default value.
            env.push("HOSTNAME".into());
        }
        let config = RunConfig {
            cmd: Some(run.args.clone()),
            env: Some(env),
            user: run.user.clone(),
            working_dir: op::absolute("/", &run.directory),
            hostname: run.hostname.clone(),
            ..RunConfig::default()
        };
        let limits = match run.network.as_str() {
            "" => self.options.clone(),
            mode => {
                Arc::new(BuildOptions { network_mode: mode.to_owned(), ..BuildOptions::clone(&self.options) })
            }
        };
        let solver = self.solver.clone();
        let command = run.args.join(" ");
        // Run in a separate task, which continues after the build is cancelled until the container is gone.
        let task = tokio::spawn(async move {
            let store = solver.store().clone();
            let failed = |error: io::Error| format!("could not create the step's directories: {error}");
            let upper = Scratch::new(&store).map_err(failed)?;
            let work = Scratch::new(&store).map_err(failed)?;
            let mut lower = parent.lowers(&store);
            lower.push(solver.cache.mount_points().map_err(failed)?);
            let rootfs =
                Rootfs::Overlay { lower, upper: upper.path.clone(), work: work.path.clone(), volatile: true };
            let (specs, secret_env) = mounts.take_specs();
            let execution = Execution { id, rootfs, config, secret_env, mounts: specs, limits };
            let stop = Box::pin(async move { drop(cancelled.changed().await) });
            match solver.engine.execute(execution, output, stop).await {
                Ok(0) => {}
                Ok(code) => return Err(StepError::Exit { command, code }),
                Err(reason) => {
                    return Err(format!(
                        "process {} could not be started: {reason}",
                        golang::quote(&command)
                    )
                    .into());
                }
            }
            let finish = move || {
                let root = overlay::open_directory(&upper.path).map_err(|error| error.to_string())?;
                mounts.finish(root.as_fd());
                drop(work);
                upper.into_layer()
            };
            Ok(blocking(finish).await?)
        });
        task.await.unwrap_or_else(|error| Err(format!("the step failed: {error}").into()))
    }
}

impl Drop for Runner {
    fn drop(&mut self) {
        self.leases.get_mut().unwrap_or_else(PoisonError::into_inner).clear();
        self.solver.cache.collect_later();
    }
}

/// Applies `change` to a snapshot's files, and stores the difference as a layer.
fn fill(
    store: &Store,
    parent: &Snapshot,
    change: impl FnOnce(BorrowedFd<'_>) -> Result<(), String>,
) -> Result<LayerHold, String> {
    store.layer_from(&parent.lowers(store), change).map_err(|error| error.report())?
}

fn copy_into(
    root: BorrowedFd<'_>,
    store: &Store,
    copy: &Copy,
    sources: &[LocalSource],
    is_cancelled: &dyn Fn() -> bool,
) -> Result<(), String> {
    let mut copier = Copier::new(root, &copy.destination);
    copier.owner = users::chown(&copy.chown, root)?;
    copier.chmod = copy.chmod.as_ref();
    copier.room = store.room();
    copier.is_cancelled = is_cancelled;
    copier.replaces = copy.link;
    for LocalSource { tree, selection, unpack } in sources {
        copier.drops_owners = matches!(tree, Tree::Directory(_));
        let view = tree.open(store)?;
        let selected = Selected::find(view.root.as_fd(), selection);
        selected
            .and_then(|it| copier.copy(view.root.as_fd(), &it, *unpack))
            .map_err(|error| error.to_string())?;
    }
    Ok(())
}

fn inline_file(store: &Store, name: &str, content: &str) -> io::Result<SingleFile> {
    let scratch = Scratch::new(store)?;
    fs::write(scratch.path.join(name), content)?;
    fs::set_permissions(scratch.path.join(name), Permissions::from_mode(0o644))?;
    Ok((Directory::of_scratch(scratch), name.to_owned()))
}

fn verify((directory, name): &SingleFile, expected: &Digest) -> Result<(), String> {
    let mut hashing = Hashing::new(io::sink());
    let read =
        fs::File::open(directory.path().join(name)).and_then(|mut file| io::copy(&mut file, &mut hashing));
    read.map_err(|error| format!("could not read {name}: {error}"))?;
    match hashing.finish().1 {
        found if found == *expected => Ok(()),
        found => Err(format!("digest mismatch {found}: {expected}")),
    }
}
