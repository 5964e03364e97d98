//! Creates shares on demand, as `machine_core::binds` decides, and removes shares that are no longer used.
//!
//! Only a client's request body can add a share. Data from the engine can only keep or repair an existing share.
//!
//! A link that a container may have planted is followed only if its target is already shared.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use machine_control::context::Context;
use machine_control::engine;
use machine_control::failure::{self, Failure, one_line};
use machine_control::machine::{Machine, locked};
use machine_control::progress::Silent;
use machine_core::binds::place::{Entry, Files, Place, Workstation};
use machine_core::binds::{Bind, Call, is_used, mounted_by};
use machine_core::directory::{Directory, normalize};
use machine_types::MachineName;
use nix::errno::Errno;
use nix::fcntl::{OFlag, open, openat};
use nix::sys::stat::{Mode, mkdirat};
use serde_json::Value;

use super::{exposed, group, warnings};
use crate::{directories, ports};

/// How long a share is kept after it was requested, even if no container uses it. The requesting container may not
/// exist yet, and the next container benefits from warm caches.
const GRACE: Duration = Duration::from_secs(60);
const ENGINE_LIMIT: Duration = Duration::from_secs(20);

pub(super) struct Shares {
    context: Arc<Context>,
    name: MachineName,
    are_possible: bool,
    started: Instant,
    /// The paths on the machine that recent requests have bound, each with the time of the request. The mutex is also
    /// held while shares change.
    recent: Mutex<BTreeMap<PathBuf, Instant>>,
}

/// A request whose binds are shared.
pub(super) struct Prepared {
    /// The rewritten body for the engine.
    pub(super) body: Vec<u8>,
    /// The warnings for the client.
    pub(super) warnings: Vec<String>,
}

impl Shares {
    pub(super) fn new(context: Arc<Context>, machine: &Machine) -> Self {
        Self {
            context,
            name: machine.record.name.clone(),
            are_possible: super::can_share(machine),
            started: Instant::now(),
            recent: Mutex::default(),
        }
    }

    pub(super) fn are_possible(&self) -> bool {
        self.are_possible
    }

    /// Returns whether the machine has any on-demand share.
    pub(super) fn exist(&self) -> bool {
        Machine::load(&self.context, &self.name)
            .is_ok_and(|machine| !directories::on_demand(&machine).is_empty())
    }

    pub(super) fn warm_up(&self) {
        if self.are_possible {
            directories::warm_up(&self.context, &self.name);
        }
    }

    /// Shares the sources of a request's bind mounts with the machine, and rewrites the body to use their paths on the
    /// machine. The error is the message for the client.
    pub(super) fn prepare(&self, call: &Call, body: Vec<u8>) -> Result<Prepared, String> {
        let mut prepared = Prepared { body, warnings: Vec::new() };
        if let Call::Start(container) = call {
            return self.repair(call, container).map(|()| prepared).map_err(|failure| one_line(&failure));
        }
        // Ignore anything after the first JSON value, as Go's decoder does.
        let first = serde_json::Deserializer::from_slice(&prepared.body).into_iter::<Value>().next();
        let Some(Ok(mut request)) = first else { return Ok(prepared) };
        let binds = call.binds(&request);
        if binds.is_empty() {
            return Ok(prepared);
        }
        let mut is_changed = false;
        for (bind, source) in
            self.share(&binds, &mut prepared.warnings).map_err(|failure| one_line(&failure))?
        {
            if Path::new(&source) != Path::new(&bind.source) {
                bind.redirect(&mut request, &source)?;
                is_changed = true;
            }
            if group::ENGINE_SOCKETS.contains(&source.as_str()) {
                let socket = super::path(&self.context.store.machine(&self.name));
                is_changed |= group::add(&mut request, &group::of_sockets(&socket));
            }
        }
        if is_changed {
            prepared.body = request.to_string().into_bytes();
        }
        Ok(prepared)
    }

    /// Shares the sources of the binds, and returns each source's path on the machine. If any bind is refused, nothing
    /// is created or shared.
    fn share<'a>(
        &self,
        binds: &'a [Bind],
        warnings: &mut Vec<String>,
    ) -> Result<Vec<(&'a Bind, String)>, Failure> {
        let mut recent = self.recent();
        let shares = Machine::load(&self.context, &self.name)?.driver.directories();
        let mut places: Vec<_> = binds.iter().zip(self.places(binds)?).collect();
        // Sort each directory before its contents, so that the contents need no shares of their own.
        places.sort_by(|(a, a_place), (b, b_place)| {
            (path_of(a_place), a.read_only).cmp(&(path_of(b_place), b.read_only))
        });
        let mut sources = Vec::new();
        for (bind, place) in places {
            let own = self.warnings(&place, bind.read_only, &shares);
            let explain =
                |failure: Failure| if own.is_empty() { failure } else { failure.hint(own.join("; ")) };
            let source = self.provide(&place, bind.read_only).map_err(explain)?;
            warnings.extend(own);
            recent.insert(source.clone().into(), Instant::now());
            sources.push((bind, source));
        }
        Ok(sources)
    }

    fn warnings(&self, place: &Place, read_only: bool, shares: &[Directory]) -> Vec<String> {
        match place {
            Place::Share(path) => warnings::of_share(path, read_only),
            Place::Machine(path) if path == Path::new(hostos_api::ssh_agent::SOCKET) => {
                if ports::agent::recorded(&self.context.store.machine(&self.name)).is_some() {
                    return Vec::new();
                }
                vec![format!(
                    "containers get your ssh agent only on request: run `rmachine set {} --ssh-agent`, and create the \
                     container again",
                    self.name
                )]
            }
            Place::Machine(path) if !shares.iter().any(|share| path.starts_with(&share.target)) => {
                Vec::from_iter(warnings::of_machine_path(&normalize(path), path.exists(), &self.name))
            }
            Place::Machine(_) | Place::Create(_) => Vec::new(),
        }
    }

    fn places(&self, binds: &[Bind]) -> Result<Vec<Place>, Failure> {
        let machine = Machine::load(&self.context, &self.name)?;
        let on_demand = directories::on_demand(&machine);
        let mut permanent = machine.driver.directories();
        let exposed = exposed::with_shares(&self.context, &permanent)?;
        permanent.retain(|share| !on_demand.contains(share));
        let workstation = Workstation {
            files: &LocalFiles,
            socket: &super::path(&real(&machine.place.dir)),
            closed: &directories::closed(self.context.store.root()),
            exposed: &exposed,
            permanent: &permanent,
            on_demand: &on_demand,
        };
        binds.iter().map(|bind| workstation.place(bind).map_err(Failure::new)).collect()
    }

    fn provide(&self, place: &Place, read_only: bool) -> Result<String, Failure> {
        let path = match place {
            Place::Machine(path) => return Ok(path.to_string_lossy().into_owned()),
            Place::Share(path) => path,
            Place::Create(path) => {
                create_directory(path).map_err(|error| {
                    Failure::because(
                        format!("could not create {} on the workstation", path.display()),
                        &error,
                    )
                    .hint("create it yourself, or use a named volume. If another Docker left its parent, `sudo chown` that")
                })?;
                path
            }
        };
        if !read_only && path.is_dir() {
            exposed::add(&self.context, path)?;
        }
        directories::share(&self.context, &self.name, path, read_only)
    }

    /// Restores a container's shares if their directory was deleted or their file server has exited. It is called
    /// before the container starts again.
    fn repair(&self, call: &Call, container: &str) -> Result<(), Failure> {
        let machine = Machine::load(&self.context, &self.name)?;
        failure::warn(ports::ensure(&self.context, &machine));
        let is_broken = |share: &Directory| {
            !share.source.exists()
                || directories::state(&machine, share.number) != directories::State::Mounted
        };
        let broken: Vec<Directory> = directories::on_demand(&machine).into_iter().filter(is_broken).collect();
        if broken.is_empty() {
            return Ok(());
        }
        // The engine reports an unknown container itself.
        let Ok(described) = query(&machine, &format!("/containers/{container}/json")) else { return Ok(()) };
        let _changing = self.recent();
        for mut bind in call.binds(&described) {
            let Some(share) = broken.iter().find(|it| Path::new(&bind.source).starts_with(&it.target)) else {
                continue;
            };
            // The engine's answer only selects a share. The path and the access mode come from our own record.
            bind.source = share.source.to_string_lossy().into_owned();
            bind.read_only = share.read_only;
            for place in self.places(&[bind])?.iter().filter(|place| path_of(place) == share.source) {
                self.provide(place, share.read_only)?;
            }
        }
        Ok(())
    }

    /// Removes unused on-demand shares. A share is in use if a volume, a service or a container (running or not) refers
    /// to it. Returns `false` if it is too early to decide, because some shares may have been requested only recently.
    pub(super) fn collect(&self) -> Result<bool, Failure> {
        let now = Instant::now();
        self.recent().retain(|_, requested| now.saturating_duration_since(*requested) < GRACE);
        let machine = Machine::load(&self.context, &self.name)?;
        // The server before this one may have just shared something.
        if self.started.elapsed() < GRACE {
            return Ok(false);
        }
        let containers = query(&machine, "/containers/json?all=1")?;
        let volumes = query(&machine, "/volumes")?;
        // Only a manager of a swarm answers this.
        let services = query(&machine, "/services").unwrap_or_default();
        let entries = [&containers, &volumes["Volumes"], &services].into_iter().filter_map(Value::as_array);
        let mut mounted: Vec<PathBuf> = entries.flatten().flat_map(mounted_by).collect();
        let recent = self.recent();
        mounted.extend(recent.keys().cloned());
        let unused = |machine: &Machine| -> Vec<Directory> {
            directories::on_demand(machine).into_iter().filter(|share| !is_used(share, &mounted)).collect()
        };
        if !unused(&machine).is_empty() {
            let (mut machine, _lock) = locked(&self.context, &self.name)?;
            for share in unused(&machine) {
                directories::detach(&self.context, &mut machine, share.number, &Silent)?;
            }
        }
        Ok(recent.is_empty())
    }

    fn recent(&self) -> MutexGuard<'_, BTreeMap<PathBuf, Instant>> {
        self.recent.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Sends a GET to the engine of a running machine, and returns the response.
pub fn query(machine: &Machine, path: &str) -> Result<Value, Failure> {
    let body = engine::get(&machine.url()?, &machine.place.dir, path, ENGINE_LIMIT)?;
    serde_json::from_slice(&body)
        .map_err(|error| Failure::because(format!("invalid response to {path}"), &error))
}

fn path_of(place: &Place) -> &Path {
    let (Place::Machine(path) | Place::Share(path) | Place::Create(path)) = place;
    path
}

fn real(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}

/// Like `mkdir -p`, but fails at a symbolic link: a container may have put one there since the path was checked.
fn create_directory(path: &Path) -> io::Result<()> {
    let flags = workstation_os::SEARCH_ONLY | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    let mut dir = open("/", flags, Mode::empty())?;
    for name in path.iter().skip(1) {
        let enter = || openat(&dir, name, flags, Mode::empty());
        let next = match enter() {
            Err(Errno::ENOENT) => match mkdirat(&dir, name, Mode::from_bits_truncate(0o755)) {
                Ok(()) | Err(Errno::EEXIST) => enter(),
                Err(error) => Err(error),
            },
            entered => entered,
        };
        dir = next?;
    }
    Ok(())
}

struct LocalFiles;

impl Files for LocalFiles {
    fn entry(&self, path: &Path) -> Result<Entry, String> {
        let entry = fs::symlink_metadata(path).and_then(|file| match file.file_type() {
            kind if kind.is_symlink() => fs::read_link(path).map(Entry::Link),
            kind if kind.is_dir() || kind.is_file() => Ok(Entry::Shareable),
            _ => Ok(Entry::Special),
        });
        match entry {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Entry::Missing),
            entry => entry.map_err(|error| format!("{}: {error}", path.display())),
        }
    }

    fn is_own(&self, path: &Path) -> bool {
        let user = nix::unistd::geteuid();
        // Root also owns the system's directories, so for root only paths below /var can be projects.
        let may_be_project = !user.is_root() || path.starts_with("/var");
        may_be_project && fs::symlink_metadata(path).is_ok_and(|file| file.uid() == user.as_raw())
    }

    fn changed(&self, path: &Path) -> Option<SystemTime> {
        let file = fs::symlink_metadata(path).ok()?;
        let since_epoch = Duration::new(file.ctime().try_into().ok()?, file.ctime_nsec().try_into().ok()?);
        SystemTime::UNIX_EPOCH.checked_add(since_epoch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_are_not_created_through_a_link() {
        let dir = tempfile::tempdir().unwrap();
        let root = real(dir.path());
        create_directory(&root.join("a/b")).unwrap();
        assert!(root.join("a/b").is_dir());
        std::os::unix::fs::symlink("a", root.join("link")).unwrap();
        create_directory(&root.join("link/c")).unwrap_err();
        assert!(!root.join("a/c").exists());
    }
}
