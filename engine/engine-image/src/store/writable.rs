//! The writable layers of containers, each an overlay upper directory on top of an image.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fs::{self, DirBuilder};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use rustix::fs::{FileType, Mode, OFlags};
use serde::{Deserialize, Serialize};

use super::images::stacked;
use super::{LayerHold, Store, recover};
use crate::archive;
use crate::digest::{DiffId, ImageId};
use crate::dirfd;
use crate::error::{ImageError, Result};
use crate::files;
use crate::overlay::{self, Upper};

/// A container's writable layer and the layers below it.
///
/// To mount it, set `lowerdir` to `lowers` joined by `:`, `upperdir` to `upper`, and `workdir` to `work`. Also pass
/// `redirect_dir=off,metacopy=off,index=off`, because otherwise `upper` would not hold everything that a commit needs.
#[derive(Debug, Clone, PartialEq)]
pub struct Writable {
    pub id: String,
    pub image: Option<ImageId>,
    pub(super) layers: Vec<DiffId>,
    pub(super) init: String,
    /// The lower directories, topmost first. The first holds the mount points that every container needs, and is
    /// excluded from diffs.
    pub lowers: Vec<PathBuf>,
    pub upper: PathBuf,
    pub work: PathBuf,
}

#[derive(Serialize, Deserialize)]
struct Record {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    image: Option<ImageId>,
    layers: Vec<DiffId>,
    init: String,
    lowers: Vec<String>,
}

/// What happened to a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ChangeKind {
    Modified,
    Added,
    Deleted,
}

/// One line of `docker diff`; the path is absolute.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    pub kind: ChangeKind,
    pub path: PathBuf,
}

/// The mount points that every container provides for the runtime, as in Docker's init layer.
const MOUNT_POINTS: &[(&str, Point)] = &[
    (".dockerenv", Point::File),
    ("dev/console", Point::File),
    ("dev/pts", Point::Directory),
    ("dev/shm", Point::Directory),
    ("etc/hostname", Point::File),
    ("etc/hosts", Point::File),
    ("etc/mtab", Point::Link("/proc/mounts")),
    ("etc/resolv.conf", Point::File),
    ("proc", Point::Directory),
    ("sys", Point::Directory),
];

/// The maximum number of mount point directories kept for layer stacks that no container uses.
const MAX_INITS: usize = 64;

#[derive(Clone, Copy)]
enum Point {
    File,
    Directory,
    Link(&'static str),
}

impl Store {
    /// Creates a writable layer, on top of `image` if one is given. With `durable`, the layer survives a power cut.
    pub fn create_writable(&self, id: &str, image: Option<&ImageId>, durable: bool) -> Result<Arc<Writable>> {
        let _creating = Creating::begin(&self.inner.creating);
        let layers = match image {
            None => Vec::new(),
            Some(id) => match self.image(id) {
                Some(image) => image.config.rootfs.diff_ids.clone(),
                None => return Err(ImageError::NoSuchImage(id.to_string())),
            },
        };
        let holds: Option<Vec<LayerHold>> = stacked(&layers).map(|layer| self.hold_layer(layer)).collect();
        let holds = holds.ok_or_else(|| ImageError::NotFound("the image is just being removed".into()))?;
        let names: Vec<String> = holds.iter().map(|hold| hold.layer().name.clone()).collect();
        let init = self.init_layer(&layers, &names)?;
        let lowers: Vec<String> = std::iter::once(init.clone()).chain(names).collect();
        let directory = self.path("rw", id);
        let make = |name: &str, mode: u32| {
            let path = directory.join(name);
            DirBuilder::new()
                .recursive(name.is_empty())
                .mode(mode)
                .create(&path)
                .map_err(ImageError::file("create", path))
        };
        if directory.join("record.json").exists() {
            return Err(ImageError::Conflict(format!("the writable layer {id} exists already")));
        }
        let record = Record { image: image.copied(), layers, init, lowers };
        let writable = Arc::new(record.into_writable(&self.inner.root, id));
        self.index().writables.insert(id.to_owned(), writable.clone());
        let made = (|| {
            make("", 0o710)?;
            make("diff", 0o755)?;
            make("work", 0o700)?;
            let bytes = serde_json::to_vec(&Record::of(&writable)).expect("plain value");
            let path = directory.join("record.json");
            let write = if durable { files::replace } else { files::replace_lazily };
            write(&path, &bytes).map_err(ImageError::file("write", path))
        })();
        if let Err(error) = made {
            self.remove_writable(id);
            return Err(error);
        }
        Ok(writable)
    }

    pub fn writable(&self, id: &str) -> Option<Arc<Writable>> {
        self.index().writables.get(id).cloned()
    }

    /// Returns the paths to sync in order to make a writable layer durable: its record and the parent directories.
    pub fn writable_files(&self, id: &str) -> [PathBuf; 3] {
        let directory = self.path("rw", id);
        [directory.join("record.json"), directory, self.inner.root.join("rw")]
    }

    /// Returns the IDs of all writable layers. The caller must remove layers that belong to no container.
    pub fn writables(&self) -> Vec<String> {
        self.index().writables.keys().cloned().collect()
    }

    /// Removes a writable layer, which must not be mounted. A missing layer is not an error.
    pub fn remove_writable(&self, id: &str) {
        let Some(writable) = self.index().writables.remove(id) else { return };
        self.discard(&self.path("rw", id));
        self.collect_layers(&writable.layers);
    }

    /// Opens a detached, read-only view of a container's files. For a running container, use the runtime's mount
    /// instead, because overlayfs may not show later changes in this view.
    pub fn view(&self, writable: &Writable) -> Result<OwnedFd> {
        let mut directories = vec![writable.upper.clone()];
        directories.extend(writable.lowers.iter().cloned());
        overlay::mount_detached(&directories, None, &self.temporary())
            .map_err(ImageError::file("look into", &writable.upper))
    }

    /// Opens a writable view of a container's files. The container must not be running.
    pub fn view_writable(&self, writable: &Writable) -> Result<OwnedFd> {
        let upper = Upper { upper: &writable.upper, work: &writable.work };
        overlay::mount_detached(&writable.lowers, Some(upper), &self.temporary())
            .map_err(ImageError::file("mount", &writable.upper))
    }

    /// Opens a read-only view of an image's files.
    pub fn view_image(&self, lowers: &[PathBuf]) -> Result<OwnedFd> {
        if lowers.is_empty() {
            let empty = self.temporary();
            fs::create_dir(&empty).map_err(ImageError::file("create", &empty))?;
            return overlay::open_directory(&empty).map_err(ImageError::file("open", empty));
        }
        overlay::mount_detached(lowers, None, &self.temporary())
            .map_err(ImageError::file("look into", &lowers[0]))
    }

    /// Returns the changes for `docker diff`, sorted by path.
    pub fn changes(&self, writable: &Writable) -> Result<Vec<Change>> {
        let upper =
            overlay::open_directory(&writable.upper).map_err(ImageError::file("open", &writable.upper))?;
        let lower = self.view_image(&writable.lowers)?;
        let mut changes = BTreeMap::new();
        changes_below(&upper, &lower, Path::new(""), &mut changes)
            .map_err(ImageError::file("compare", &writable.upper))?;
        let list = changes.into_iter().map(|(path, kind)| Change { kind, path: Path::new("/").join(path) });
        Ok(list.collect())
    }

    /// Bytes of the files in the writable layer.
    pub fn writable_size(&self, writable: &Writable) -> Result<u64> {
        let upper =
            overlay::open_directory(&writable.upper).map_err(ImageError::file("open", &writable.upper))?;
        archive::tree_size(upper.as_fd()).map_err(ImageError::file("measure", &writable.upper))
    }

    /// Removes unused init layers (the directories that hold mount points) once many have accumulated. They accumulate
    /// because a build creates one for each step.
    fn trim_inits(&self, newest: &str) {
        let mut index = self.index();
        // Do not trim while another thread is creating a writable layer. That thread may have chosen an init layer that
        // the index does not yet show as used.
        if index.inits.len() <= MAX_INITS || self.inner.creating.load(Ordering::SeqCst) > 1 {
            return;
        }
        let used: HashSet<String> = index.writables.values().map(|writable| writable.init.clone()).collect();
        let unused: Vec<Vec<DiffId>> = index
            .inits
            .iter()
            .filter(|(_, name)| *name != newest && !used.contains(*name))
            .map(|(layers, _)| layers.clone())
            .collect();
        let names: Vec<String> = unused.iter().filter_map(|layers| index.inits.remove(layers)).collect();
        drop(index);
        for name in names {
            self.discard(&self.path("l", &name));
        }
    }

    /// Returns the name of the init layer that holds the mount points for this layer stack, creating it on first use.
    fn init_layer(&self, layers: &[DiffId], names: &[String]) -> Result<String> {
        let known = |store: &Self| {
            let index = store.index();
            let found = index.writables.values().find(|writable| writable.layers == layers);
            found.map(|writable| writable.init.clone()).or_else(|| index.inits.get(layers).cloned())
        };
        if let Some(name) = known(self) {
            return Ok(name);
        }
        let upper = self.temporary();
        let work = self.temporary();
        for (directory, mode) in [(&upper, 0o755), (&work, 0o700)] {
            DirBuilder::new().mode(mode).create(directory).map_err(ImageError::file("create", directory))?;
        }
        let lowers: Vec<PathBuf> = names.iter().map(|name| self.path("l", name)).collect();
        let root =
            overlay::mount_detached(&lowers, Some(Upper { upper: &upper, work: &work }), &self.temporary())
                .map_err(ImageError::file("mount", &upper))?;
        for (path, point) in MOUNT_POINTS {
            make_point(&root, Path::new(path), *point)
                .map_err(ImageError::file("prepare", upper.join(path)))?;
        }
        drop(root);
        let name = self.next_layer_name();
        let link_path = self.path("l", &name);
        fs::rename(&upper, &link_path).map_err(ImageError::file("keep", link_path))?;
        super::layers::remove_in_background(work);
        self.index().inits.insert(layers.to_vec(), name.clone());
        self.trim_inits(&name);
        Ok(name)
    }
}

/// A guard that counts one writable layer as being created.
struct Creating<'a> {
    count: &'a AtomicU64,
}

impl<'a> Creating<'a> {
    fn begin(count: &'a AtomicU64) -> Self {
        count.fetch_add(1, Ordering::SeqCst);
        Self { count }
    }
}

impl Drop for Creating<'_> {
    fn drop(&mut self) {
        self.count.fetch_sub(1, Ordering::SeqCst);
    }
}

/// Creates one mount point unless the image has an entry there. The image is untrusted, so links are resolved inside
/// the root. A mount point that cannot be created is left for the runtime to reject.
fn make_point(root: &OwnedFd, path: &Path, point: Point) -> io::Result<()> {
    if dirfd::lstat_in(root.as_fd(), path).is_ok() {
        return Ok(());
    }
    let parent = path.parent().unwrap_or(Path::new(""));
    let Ok(directory) = dirfd::make_directories_in(root.as_fd(), parent, 0o755, None) else { return Ok(()) };
    let Some(name) = path.file_name() else { return Ok(()) };
    let made = match point {
        Point::Directory => rustix::fs::mkdirat(&directory, name, Mode::from_raw_mode(0o755)),
        Point::Link(target) => rustix::fs::symlinkat(target, &directory, name),
        Point::File => {
            let flags = OFlags::CREATE | OFlags::EXCL | OFlags::WRONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            rustix::fs::openat(&directory, name, flags, Mode::from_raw_mode(0o755)).map(drop)
        }
    };
    match made {
        Ok(()) | Err(rustix::io::Errno::EXIST) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

fn changes_below(
    upper: &OwnedFd,
    lower: &OwnedFd,
    directory: &Path,
    changes: &mut BTreeMap<PathBuf, ChangeKind>,
) -> io::Result<()> {
    if directory.components().count() > dirfd::MAX_DEPTH {
        return Err(dirfd::too_deep(directory.as_os_str().as_encoded_bytes()));
    }
    let opened =
        dirfd::open_in(upper.as_fd(), directory, OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW)?;
    for name in dirfd::entries(opened.as_fd())? {
        let path = directory.join(&name);
        let stat = dirfd::lstat_in(upper.as_fd(), &path)?;
        let below = dirfd::lstat_in(lower.as_fd(), &path).ok();
        if dirfd::is_whiteout(&stat) {
            changes.insert(path.clone(), ChangeKind::Deleted);
            mark_parents(&path, changes);
            continue;
        }
        let is_directory = FileType::from_raw_mode(stat.st_mode) == FileType::Directory;
        let same_directory = below.is_some_and(|below| {
            is_directory
                && below.st_mode == stat.st_mode
                && (below.st_mtime, below.st_mtime_nsec) == (stat.st_mtime, stat.st_mtime_nsec)
        });
        if !same_directory {
            let kind = if below.is_some() { ChangeKind::Modified } else { ChangeKind::Added };
            changes.insert(path.clone(), kind);
            mark_parents(&path, changes);
        }
        if is_directory {
            changes_below(upper, lower, &path, changes)?;
        }
    }
    Ok(())
}

/// Marks the parent directories of a changed entry as modified.
fn mark_parents(path: &Path, changes: &mut BTreeMap<PathBuf, ChangeKind>) {
    for parent in path.ancestors().skip(1).filter(|parent| !parent.as_os_str().is_empty()) {
        changes.entry(parent.to_owned()).or_insert(ChangeKind::Modified);
    }
}

impl Record {
    fn of(writable: &Writable) -> Self {
        let name = |path: &PathBuf| path.file_name().map(|name| name.to_string_lossy().into_owned());
        Self {
            image: writable.image,
            layers: writable.layers.clone(),
            init: writable.init.clone(),
            lowers: writable.lowers.iter().filter_map(name).collect(),
        }
    }

    fn into_writable(self, root: &Path, id: &str) -> Writable {
        let directory = root.join("rw").join(id);
        Writable {
            id: id.to_owned(),
            image: self.image,
            layers: self.layers,
            init: self.init,
            lowers: self.lowers.iter().map(|name| root.join("l").join(name)).collect(),
            upper: directory.join("diff"),
            work: directory.join("work"),
        }
    }
}

/// Loads the writable layers from disk. A layer whose record is unreadable is treated as unfinished and left out.
pub(super) fn read_all(root: &Path) -> Result<HashMap<String, Arc<Writable>>> {
    let mut writables = HashMap::new();
    for id in recover::list(&root.join("rw"))? {
        let path = root.join("rw").join(&id).join("record.json");
        let record = fs::read(&path).ok().and_then(|bytes| serde_json::from_slice::<Record>(&bytes).ok());
        match record {
            Some(record) => {
                let writable = record.into_writable(root, &id);
                writables.insert(id, Arc::new(writable));
            }
            None => tracing::warn!(id, "a writable layer has no readable record; it is removed"),
        }
    }
    Ok(writables)
}
