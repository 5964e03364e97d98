//! Manages the mounts of a `RUN` step. The mounts are set up before the step's container starts and remain until the
//! step's layer is created.
//!
//! Secrets, agent sockets, scripts and the overlays of bind mounts are on one tmpfs, so that they never reach the disk
//! and one unmount removes them all.

use std::fs::{self, Permissions};
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use engine_image::overlay::{self, Upper};
use engine_image::{Store, dirfd};
use engine_types::spec;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use rustix::fs::{AtFlags, FileType};
use rustix::mount::{MountFlags, UnmountFlags};
use tokio::task::JoinSet;

use super::cache::CacheMount;
use super::{Client, Runner, Snapshot, Tree, blocking};
use crate::files::{self, Scratch};
use crate::plan::op::{Access, Mount, MountKind, Run};

/// The files that the engine mounts into every step.
pub(super) const ENGINE_FILES: [&str; 2] = ["etc/hosts", "etc/resolv.conf"];
/// The maximum size of a secret, as in BuildKit's clients.
const LARGEST_SECRET: usize = 500 << 10;
/// The maximum size of a secret that is passed as an environment variable. The kernel allows 128 KiB, including the
/// variable's name.
const LARGEST_VARIABLE: usize = 127 << 10;

#[derive(Default)]
pub(super) struct Mounts {
    specs: Vec<spec::Mount>,
    secret_env: Vec<String>,
    first_agent: Option<String>,
    /// The mount points that the runtime will have to create, children before their parents.
    missing: Vec<PathBuf>,
    agents: JoinSet<()>,
    _tmpfs: Option<Tmpfs>,
    /// The temporary directories behind the mounts. They must be dropped after the tmpfs.
    scratch: Vec<Scratch>,
    caches: Vec<CacheMount>,
    trees: Vec<Tree>,
}

/// What one mount needs from the client or from the cache.
enum Supply {
    Nothing,
    /// An optional secret or agent that the client does not have.
    Absent,
    Secret(Vec<u8>),
    Cache(CacheMount),
}

impl Mounts {
    pub(super) async fn prepare(
        runner: &Runner,
        id: &str,
        run: &Run,
        parent: &Snapshot,
        trees: Vec<Tree>,
        fresh: bool,
    ) -> Result<Self, String> {
        if run.mounts.is_empty() {
            return Ok(Self::default());
        }
        let mut supplies = Vec::new();
        for mount in &run.mounts {
            supplies.push(from_client(runner.client.as_ref(), &mount.kind).await?);
        }
        let not_before = if fresh { runner.started } else { 0 };
        for (index, cache) in runner.solver.cache.acquire_mounts(&run.mounts, &trees, not_before).await? {
            supplies[index] = Supply::Cache(cache);
        }
        let store = runner.store().clone();
        let client = runner.client.clone();
        let parent = parent.clone();
        let mount_point = runner.solver.run_directory.join(id);
        let listed = run.mounts.clone();
        blocking(move || {
            let tmpfs = Tmpfs::mount(&mount_point)
                .map_err(|error| format!("could not mount a tmpfs for the step: {error}"))?;
            let mut mounts = Self { _tmpfs: Some(tmpfs), trees, ..Self::default() };
            let view = parent.open(&store)?;
            for (index, (mount, supply)) in listed.iter().zip(supplies).enumerate() {
                let added = mounts.add(mount, supply, &mount_point.join(index.to_string()), &store, &client);
                let noted = added.and_then(|()| mounts.note_missing(view.root.as_fd(), &mount.target));
                noted.map_err(|error| format!("could not mount {}: {error}", mount.target))?;
            }
            mounts.missing.sort_by(|a, b| b.cmp(a));
            Ok(mounts)
        })
        .await
    }

    /// Prepares one mount. `mount_point` is an unused path on the tmpfs.
    fn add(
        &mut self,
        mount: &Mount,
        supply: Supply,
        mount_point: &Path,
        store: &Store,
        client: &Arc<dyn Client>,
    ) -> io::Result<()> {
        let mut spec = spec::Mount {
            source: mount_point.to_owned(),
            target: mount.target.clone(),
            readonly: true,
            ..spec::Mount::default()
        };
        match (&mount.kind, supply) {
            (MountKind::Bind { source, writable }, _) => {
                spec.source = self.bind(source.input, &source.path, *writable, mount_point, store)?;
                spec.readonly = !writable;
            }
            (MountKind::Cache { writable, subdirectory, .. }, Supply::Cache(cache)) => {
                spec.source = part_of_cache(cache.path(), subdirectory, mount_point)?;
                spec.readonly = !writable;
                self.caches.push(cache);
            }
            (MountKind::Secret { variable, access, .. }, Supply::Secret(secret)) => {
                self.secret_env.extend(
                    variable.iter().map(|name| format!("{name}={}", String::from_utf8_lossy(&secret))),
                );
                if mount.target.is_empty() {
                    return Ok(());
                }
                fs::write(mount_point, secret)?;
                set_access(mount_point, access)?;
            }
            (MountKind::Ssh { id, access, .. }, Supply::Nothing) => {
                self.agents.spawn(serve_agent(listen(mount_point)?, id.clone(), client.clone()));
                set_access(mount_point, access)?;
                self.first_agent.get_or_insert_with(|| mount.target.clone());
            }
            (MountKind::Tmpfs { size }, _) => {
                let data = if *size == 0 { "mode=1777".to_owned() } else { format!("mode=1777,size={size}") };
                spec =
                    spec::Mount { kind: spec::MountKind::Tmpfs, readonly: false, nosuid: true, data, ..spec };
            }
            (MountKind::Script(text), _) => {
                fs::write(mount_point, text)?;
                set_access(mount_point, &Access { mode: 0o755, uid: 0, gid: 0 })?;
            }
            (MountKind::Cache { .. } | MountKind::Secret { .. } | MountKind::Ssh { .. }, _) => return Ok(()),
        }
        self.specs.push(spec);
        Ok(())
    }

    /// Prepares a bind mount of the path `source` from one of the step's inputs, and returns the host path to mount.
    /// Any writes go to a temporary directory, and are discarded.
    fn bind(
        &mut self,
        input: usize,
        source: &str,
        writable: bool,
        mount_point: &Path,
        store: &Store,
    ) -> io::Result<PathBuf> {
        let mut lowers = self.trees[input].lowers(store);
        let mut scratch = || {
            self.scratch.push(Scratch::new(store)?);
            Ok::<_, io::Error>(self.scratch[self.scratch.len() - 1].path.clone())
        };
        if lowers.is_empty() {
            lowers.push(scratch()?);
        }
        let root = match (&lowers[..], writable) {
            ([only], false) => only.as_path(),
            (_, false) => overlay::mount_at(&lowers, None, mount_point).map(|()| mount_point)?,
            (_, true) => {
                overlay::mount_at(&lowers, Some(Upper { upper: &scratch()?, work: &scratch()? }), mount_point)
                    .map(|()| mount_point)?
            }
        };
        Ok(root.join(files::resolve(overlay::open_directory(root)?.as_fd(), Path::new(source))?))
    }

    fn note_missing(&mut self, root: BorrowedFd<'_>, target: &str) -> io::Result<()> {
        let target = files::resolve(root, Path::new(target))?;
        let missing = target.ancestors().take_while(|path| dirfd::lstat_in(root, path).is_err());
        self.missing.extend(missing.map(Path::to_owned));
        Ok(())
    }

    /// Returns the `SSH_AUTH_SOCK` variable to add, unless the stage already sets it.
    pub(super) fn agent_variable(&self, run: &Run) -> Option<String> {
        let is_set = run.env.iter().any(|pair| pair.starts_with("SSH_AUTH_SOCK="));
        if is_set {
            return None;
        }
        self.first_agent.as_ref().map(|socket| format!("SSH_AUTH_SOCK={socket}"))
    }

    /// Takes the mounts to pass to the runtime, and the environment variables that hold secrets.
    pub(super) fn take_specs(&mut self) -> (Vec<spec::Mount>, Vec<String>) {
        (std::mem::take(&mut self.specs), std::mem::take(&mut self.secret_env))
    }

    /// Removes leftover mount points from `upper`, the directory that holds the step's changes. A mount point is kept
    /// if it is not empty.
    pub(super) fn finish(self, upper: BorrowedFd<'_>) {
        for path in ENGINE_FILES.iter().map(Path::new).chain(self.missing.iter().map(PathBuf::as_path)) {
            let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else { continue };
            let (Ok(parent), Ok(stat)) =
                (dirfd::open_directory_in(upper, parent), dirfd::lstat_in(upper, path))
            else {
                continue;
            };
            let flags = match FileType::from_raw_mode(stat.st_mode) {
                FileType::Directory => AtFlags::REMOVEDIR,
                FileType::RegularFile if stat.st_size == 0 => AtFlags::empty(),
                _ => continue,
            };
            // A directory that the step has filled stays.
            let _ = rustix::fs::unlinkat(parent, name, flags);
        }
    }
}

async fn from_client(client: &dyn Client, kind: &MountKind) -> Result<Supply, String> {
    match kind {
        MountKind::Secret { id, required, variable, .. } => match client.secret(id).await? {
            Some(secret) if secret.len() > LARGEST_SECRET => {
                Err(format!("secret {id} is larger than 500 KiB"))
            }
            Some(secret)
                if variable.is_some() && (secret.len() > LARGEST_VARIABLE || secret.contains(&0)) =>
            {
                Err(format!(
                    "secret {id} has a NUL byte or is larger than 127 KiB: mount it as a file, without env="
                ))
            }
            Some(secret) => Ok(Supply::Secret(secret)),
            None if *required => {
                Err(format!("secret {id}: not found; pass it with --secret id={id},src=FILE"))
            }
            None => Ok(Supply::Absent),
        },
        MountKind::Ssh { id, required, .. } => match (client.has_agent(id).await, required) {
            (true, _) => Ok(Supply::Nothing),
            (false, true) => {
                Err(format!("no SSH key {id:?} forwarded from the client; pass it with --ssh {id}"))
            }
            (false, false) => Ok(Supply::Absent),
        },
        _ => Ok(Supply::Nothing),
    }
}

/// Bind-mounts a subdirectory of a cache at `mount_point`, and returns the path to use. If `subdirectory` is empty,
/// returns `cache` itself. A missing subdirectory is created with the cache's owner and mode.
fn part_of_cache(cache: PathBuf, subdirectory: &str, mount_point: &Path) -> io::Result<PathBuf> {
    if subdirectory.is_empty() {
        return Ok(cache);
    }
    let root = overlay::open_directory(&cache)?;
    let stat = rustix::fs::fstat(&root)?;
    let owner = Some((stat.st_uid, stat.st_gid));
    let part = dirfd::make_directories_in(root.as_fd(), subdirectory.as_ref(), stat.st_mode & 0o7777, owner)?;
    // Mount the directory by its descriptor, because another step may replace the directory with a symbolic link at any
    // time.
    fs::create_dir(mount_point)?;
    rustix::mount::mount_bind(format!("/proc/self/fd/{}", part.as_raw_fd()), mount_point)?;
    Ok(mount_point.to_owned())
}

fn set_access(path: &Path, access: &Access) -> io::Result<()> {
    chown(path, Some(access.uid), Some(access.gid))?;
    fs::set_permissions(path, Permissions::from_mode(access.mode & 0o777))
}

/// Binds a Unix socket through its directory's descriptor, because the full path may be too long for a socket.
fn listen(path: &Path) -> io::Result<tokio::net::UnixListener> {
    let directory = overlay::open_directory(path.parent().unwrap_or(path))?;
    let short = PathBuf::from(format!("/proc/self/fd/{}", directory.as_raw_fd()));
    tokio::net::UnixListener::bind(short.join(path.file_name().unwrap_or_default()))
}

async fn serve_agent(listener: tokio::net::UnixListener, id: String, client: Arc<dyn Client>) {
    /// The maximum number of concurrent agent connections. Further connections wait in the socket's backlog.
    const MAX_CONNECTIONS: usize = 64;
    let mut open = FuturesUnordered::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if open.len() < MAX_CONNECTIONS => match accepted {
                Ok((connection, _)) => open.push(client.forward_agent(&id, connection)),
                Err(error) => return tracing::warn!(%error, "could not accept a connection to the ssh agent"),
            },
            Some(ended) = open.next() => if let Err(error) = ended {
                tracing::debug!(%error, "a connection to the ssh agent failed");
            },
        }
    }
}

struct Tmpfs {
    path: PathBuf,
}

impl Tmpfs {
    fn mount(mount_point: &Path) -> io::Result<Self> {
        fs::create_dir_all(mount_point)?;
        let tmpfs = Self { path: mount_point.to_owned() };
        let mount = |options| {
            rustix::mount::mount(
                "tmpfs",
                mount_point,
                "tmpfs",
                MountFlags::NOSUID | MountFlags::NODEV,
                options,
            )
        };
        // Linux has `noswap` since 6.4.
        mount(c"mode=0700,noswap").or_else(|_| mount(c"mode=0700"))?;
        Ok(tmpfs)
    }
}

impl Drop for Tmpfs {
    fn drop(&mut self) {
        remove_tmpfs(&self.path);
    }
}

/// Unmounts a step's tmpfs and everything mounted below it.
pub(super) fn remove_tmpfs(mount_point: &Path) {
    // The tmpfs may not be mounted, in which case only the directory needs removing.
    let _ = rustix::mount::unmount(mount_point, UnmountFlags::DETACH);
    if let Err(error) = fs::remove_dir(mount_point) {
        tracing::warn!(directory = %mount_point.display(), %error, "could not remove the mounts of a build step");
    }
}
