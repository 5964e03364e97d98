//! Packs a file or directory of the workstation as an image with one layer, in the format of `docker load`.
//!
//! Files keep their modification times, because web servers derive their cache validators from them. The image's id
//! therefore differs between two checkouts, and [`Image::content`] says whether the files do.

use std::collections::BTreeMap;
use std::fs::{self, File, Metadata};
use std::io::{self, BufWriter, Read, Write};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use serde_json::json;
use sha2::{Digest as _, Sha256};
use swarm_api::settings::CONTENT;
use tar::{Builder, EntryType, Header};
use tempfile::{NamedTempFile, TempPath};

pub(super) const MAX_BYTES: u64 = 2 << 30;
pub(super) const MAX_ENTRIES: usize = 200_000;
/// The prefix of the names that delete a file in a layer.
const WHITEOUT: &[u8] = b".wh.";

/// What an image is for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// A read-only mount. Root owns the files, and every user can read them.
    Mount,
    /// The first data of a volume, with its owners and modes.
    Seed,
}

/// A packed image.
pub(super) struct Image {
    pub(super) id: String,
    /// A digest of the names, modes and data, without the times.
    pub(super) content: String,
    /// The total size of the files.
    pub(super) bytes: u64,
    /// The sockets and pipes, which are left out.
    pub(super) skipped: Vec<PathBuf>,
    pub(super) archive: TempPath,
}

/// Why a path cannot be packed.
#[derive(Debug)]
pub(super) enum Error {
    Read(PathBuf, io::Error),
    /// The temporary file could not be written.
    Write(io::Error),
    /// A file was changed, added or removed during the copy.
    Changed,
    /// The path is a device, or has a name that a layer cannot hold.
    Unsupported(PathBuf),
    TooLarge,
    Cancelled,
}

/// A file, directory or link.
struct Entry {
    path: PathBuf,
    /// The path in the layer.
    name: PathBuf,
    metadata: Metadata,
}

impl Entry {
    /// Returns what differs after any change of the entry.
    fn state(&self) -> (&Path, u64, u64, i64, i64) {
        (
            &self.path,
            self.metadata.ino(),
            self.metadata.len(),
            self.metadata.ctime(),
            self.metadata.ctime_nsec(),
        )
    }
}

/// Packs `source`, and adds those of the relative `directories` that it lacks. The result holds the files of one
/// instant: a change during the copy is an error.
pub(super) fn pack(
    source: &Path,
    purpose: Purpose,
    directories: &[PathBuf],
    is_cancelled: &dyn Fn() -> bool,
) -> Result<Image, Error> {
    let (entries, skipped) = list(source, purpose)?;
    let (file, archive) = NamedTempFile::with_prefix("rmachine-files-").map_err(Error::Write)?.into_parts();
    let mut outer = Builder::new(BufWriter::new(file));
    let mut member = header(EntryType::Regular, 0o644);
    let mut hashing = Hashing::new(outer.append_writer(&mut member, "layer.tar").map_err(Error::Write)?);
    let content = write_layer(&mut hashing, &entries, purpose, directories, is_cancelled)?;
    let (writer, layer) = hashing.into_parts();
    writer.finish().map_err(Error::Write)?;

    let (after, _) = list(source, purpose)?;
    if !after.iter().map(Entry::state).eq(entries.iter().map(Entry::state)) {
        return Err(Error::Changed);
    }
    let id = finish(outer, &hex::encode(layer)).map_err(Error::Write)?;
    let bytes = entries.iter().filter(|it| it.metadata.is_file()).map(|it| it.metadata.len()).sum();
    Ok(Image { id, content, bytes, skipped, archive })
}

/// Returns the entries, each directory before its content, and the paths that are left out. Only `source` itself is
/// followed if it is a link, as with a bind mount.
fn list(source: &Path, purpose: Purpose) -> Result<(Vec<Entry>, Vec<PathBuf>), Error> {
    let is_seed = purpose == Purpose::Seed;
    let metadata = match fs::metadata(source) {
        Err(error) if is_seed && error.kind() == io::ErrorKind::NotFound => return Ok(Default::default()),
        result => result.map_err(unreadable(source))?,
    };
    if !metadata.is_dir() && !metadata.is_file() {
        return Err(Error::Unsupported(source.to_owned()));
    }
    // A volume is always a directory.
    let name = if is_seed && metadata.is_file() { Path::new(CONTENT).join(CONTENT) } else { CONTENT.into() };
    let mut pending = vec![Entry { path: source.to_owned(), name, metadata }];
    let mut entries = Vec::new();
    let mut skipped = Vec::new();
    let mut bytes = 0_u64;
    while let Some(entry) = pending.pop() {
        let kind = entry.metadata.file_type();
        if kind.is_socket() || kind.is_fifo() {
            skipped.push(entry.path);
            continue;
        }
        let is_whiteout = entry.name.file_name().is_some_and(|name| name.as_bytes().starts_with(WHITEOUT));
        if is_whiteout || kind.is_block_device() || kind.is_char_device() {
            return Err(Error::Unsupported(entry.path));
        }
        if kind.is_dir() {
            pending.extend(children(&entry)?.into_iter().rev());
        } else if kind.is_file() {
            bytes = bytes.saturating_add(entry.metadata.len());
        }
        entries.push(entry);
        if bytes > MAX_BYTES || entries.len() + pending.len() > MAX_ENTRIES {
            return Err(Error::TooLarge);
        }
    }
    Ok((entries, skipped))
}

fn children(directory: &Entry) -> Result<Vec<Entry>, Error> {
    let mut children = Vec::new();
    for child in fs::read_dir(&directory.path).map_err(unreadable(&directory.path))?.take(MAX_ENTRIES) {
        let child = child.map_err(unreadable(&directory.path))?;
        let metadata = child.metadata().map_err(unreadable(&child.path()))?;
        children.push(Entry { path: child.path(), name: directory.name.join(child.file_name()), metadata });
    }
    children.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(children)
}

fn unreadable(path: &Path) -> impl FnOnce(io::Error) -> Error {
    move |error| Error::Read(path.to_owned(), error)
}

/// Writes the layer, and returns the digest of its content.
fn write_layer(
    output: impl Write,
    entries: &[Entry],
    purpose: Purpose,
    directories: &[PathBuf],
    is_cancelled: &dyn Fn() -> bool,
) -> Result<String, Error> {
    let mut layer = Builder::new(output);
    let mut is_directory =
        BTreeMap::from_iter(entries.iter().map(|it| (it.name.clone(), it.metadata.is_dir())));
    let new_directory = header(EntryType::Directory, 0o755);
    if purpose == Purpose::Seed && !is_directory.contains_key(Path::new(CONTENT)) {
        layer.append_data(&mut new_directory.clone(), CONTENT, io::empty()).map_err(Error::Write)?;
        is_directory.insert(CONTENT.into(), true);
    }
    let mut content = Sha256::new();
    for entry in entries {
        if is_cancelled() {
            return Err(Error::Cancelled);
        }
        let mut header = header_of(&entry.metadata, purpose);
        let data = append(&mut layer, &mut header, entry)?;
        content.update(entry.name.as_os_str().as_bytes());
        content.update([0, header.entry_type().as_byte()]);
        content.update(header.as_old().mode);
        content.update(data);
    }
    for path in directories {
        let mut name = PathBuf::new();
        for part in &Path::new(CONTENT).join(path) {
            name.push(part);
            match is_directory.get(&name) {
                Some(true) => {}
                Some(false) => break,
                None => {
                    layer
                        .append_data(&mut new_directory.clone(), &name, io::empty())
                        .map_err(Error::Write)?;
                    content.update([name.as_os_str().as_bytes(), b"/\0"].concat());
                    is_directory.insert(name.clone(), true);
                }
            }
        }
    }
    layer.finish().map_err(Error::Write)?;
    Ok(hex::encode(content.finalize()))
}

/// Appends an entry, and returns the digest of a file's data or a link's target.
fn append(layer: &mut Builder<impl Write>, header: &mut Header, entry: &Entry) -> Result<[u8; 32], Error> {
    let Entry { path, name, metadata } = entry;
    if metadata.is_symlink() {
        let target = fs::read_link(path).map_err(unreadable(path))?;
        layer.append_link(header, name, &target).map_err(Error::Write)?;
        Ok(Sha256::digest(target.as_os_str().as_bytes()).into())
    } else if metadata.is_dir() {
        layer.append_data(header, name, io::empty()).map_err(Error::Write)?;
        Ok([0; 32])
    } else {
        // A file that changes its size spoils the archive, which `pack` then discards.
        let mut data = Hashing::new(File::open(path).map_err(unreadable(path))?.take(metadata.len()));
        header.set_size(metadata.len());
        match layer.append_data(header, name, &mut data) {
            Ok(()) => Ok(data.into_parts().1),
            Err(error) if data.has_failed => Err(Error::Read(path.clone(), error)),
            Err(error) => Err(Error::Write(error)),
        }
    }
}

fn header_of(metadata: &Metadata, purpose: Purpose) -> Header {
    let kind = match metadata.file_type() {
        kind if kind.is_dir() => EntryType::Directory,
        kind if kind.is_symlink() => EntryType::Symlink,
        _ => EntryType::Regular,
    };
    let is_executable = !metadata.is_file() || metadata.mode() & 0o111 != 0;
    let mut header = header(kind, if is_executable { 0o755 } else { 0o644 });
    header.set_mtime(metadata.mtime().try_into().unwrap_or(0));
    if purpose == Purpose::Seed {
        header.set_mode(metadata.mode() & 0o7777);
        header.set_uid(metadata.uid().into());
        header.set_gid(metadata.gid().into());
    }
    header
}

/// Returns the header of an empty entry that root owns.
fn header(kind: EntryType, mode: u32) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_mode(mode);
    header.set_uid(0);
    header.set_gid(0);
    header.set_size(0);
    header
}

/// Adds the image's configuration and the manifest, and returns the image's id. The image names no architecture, since
/// it serves machines of all.
fn finish(mut archive: Builder<impl Write>, layer_digest: &str) -> io::Result<String> {
    let rootfs = json!({ "diff_ids": [format!("sha256:{layer_digest}")], "type": "layers" });
    let config = json!({ "architecture": "", "config": {}, "os": "linux", "rootfs": rootfs }).to_string();
    let manifest = json!([{ "Config": "config.json", "Layers": ["layer.tar"] }]).to_string();
    for (name, text) in [("config.json", &config), ("manifest.json", &manifest)] {
        let mut header = header(EntryType::Regular, 0o644);
        header.set_size(text.len() as u64);
        archive.append_data(&mut header, name, text.as_bytes())?;
    }
    archive.into_inner()?.flush()?;
    Ok(format!("sha256:{}", hex::encode(Sha256::digest(config))))
}

/// Hashes what passes through a reader or a writer.
struct Hashing<T> {
    inner: T,
    hash: Sha256,
    /// Whether a read has failed.
    has_failed: bool,
}

impl<T> Hashing<T> {
    fn new(inner: T) -> Self {
        Self { inner, hash: Sha256::new(), has_failed: false }
    }

    /// Returns the reader or writer, and the digest.
    fn into_parts(self) -> (T, [u8; 32]) {
        (self.inner, self.hash.finalize().into())
    }
}

impl<T: Read> Read for Hashing<T> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.inner.read(buffer).inspect_err(|_| self.has_failed = true)?;
        self.hash.update(&buffer[..length]);
        Ok(length)
    }
}

impl<T: Write> Write for Hashing<T> {
    fn write(&mut self, buffer: &[u8]) -> io::Result<usize> {
        let length = self.inner.write(buffer)?;
        self.hash.update(&buffer[..length]);
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;
    use std::os::unix::fs::{PermissionsExt as _, symlink};
    use std::os::unix::net::UnixListener;
    use std::process::Command;
    use std::time::SystemTime;

    use super::*;

    fn write(path: &Path, text: &str, mode: u32) {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
        fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
    }

    fn packed(source: &Path, purpose: Purpose) -> Image {
        pack(source, purpose, &[], &|| false).unwrap()
    }

    /// Unpacks the layer with the system's `tar`, and returns the directory that has the layer's `content`.
    fn unpacked(image: &Image) -> tempfile::TempDir {
        let directory = tempfile::tempdir().unwrap();
        for archive in [&image.archive, Path::new("layer.tar")] {
            assert!(
                Command::new("tar")
                    .current_dir(&directory)
                    .arg("-xpf")
                    .arg(archive)
                    .status()
                    .unwrap()
                    .success()
            );
        }
        let digest = |name| {
            format!("sha256:{}", hex::encode(Sha256::digest(fs::read(directory.path().join(name)).unwrap())))
        };
        assert_eq!(digest("config.json"), image.id);
        assert!(
            fs::read_to_string(directory.path().join("config.json")).unwrap().contains(&digest("layer.tar"))
        );
        directory
    }

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().mode() & 0o7777
    }

    #[test]
    fn a_mount_is_readable_by_all_and_a_seed_keeps_its_modes() {
        let source = tempfile::tempdir().unwrap();
        let long = "directory/".repeat(20) + "page";
        write(&source.path().join(&long), "page", 0o600);
        write(&source.path().join("run"), "", 0o700);
        symlink(&long, source.path().join("link")).unwrap();
        UnixListener::bind(source.path().join("socket")).unwrap();
        fs::set_permissions(&source, Permissions::from_mode(0o700)).unwrap();
        for (purpose, modes) in
            [(Purpose::Mount, [0o755, 0o755, 0o644]), (Purpose::Seed, [0o700, 0o700, 0o600])]
        {
            let image = packed(source.path(), purpose);
            assert_eq!((image.bytes, &image.skipped), (4, &vec![source.path().join("socket")]));
            let directory = unpacked(&image);
            let at = |name| directory.path().join(CONTENT).join(name);
            assert_eq!(["", "run", "link"].map(|name| mode(&at(name))), modes);
            assert_eq!(fs::read_link(at("link")).unwrap(), Path::new(&long));
            assert_eq!(fs::read_to_string(at("link")).unwrap(), "page");
        }
    }

    #[test]
    fn a_seed_is_always_a_directory() {
        let source = tempfile::tempdir().unwrap();
        let file = source.path().join("app.db");
        write(&file, "rows", 0o600);
        assert!(unpacked(&packed(&file, Purpose::Mount)).path().join("content").is_file());
        assert!(unpacked(&packed(&file, Purpose::Seed)).path().join("content/content").is_file());
        let absent = pack(&source.path().join("absent"), Purpose::Seed, &["a/b".into()], &|| false).unwrap();
        assert!(unpacked(&absent).path().join("content/a/b").is_dir());
    }

    #[test]
    fn the_content_changes_with_everything_but_the_time() {
        let source = tempfile::tempdir().unwrap();
        let file = source.path().join("a");
        let content = || packed(source.path(), Purpose::Mount).content;
        write(&file, "1", 0o644);
        let first = packed(source.path(), Purpose::Mount);
        File::open(&file).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
        let touched = packed(source.path(), Purpose::Mount);
        assert!(touched.content == first.content && touched.id != first.id);
        let mut seen = std::collections::BTreeSet::from([first.content]);
        for (text, mode) in [("2", 0o644), ("2", 0o755)] {
            write(&file, text, mode);
            assert!(seen.insert(content()));
        }
        fs::rename(&file, source.path().join("b")).unwrap();
        assert!(seen.insert(content()));
    }

    #[test]
    fn what_cannot_be_copied_whole_is_refused() {
        let source = tempfile::tempdir().unwrap();
        let file = source.path().join("table");
        write(&file, "row", 0o644);
        let writes = || fs::write(&file, "two rows").is_err();
        assert!(matches!(pack(source.path(), Purpose::Mount, &[], &writes), Err(Error::Changed)));
        assert!(matches!(pack(source.path(), Purpose::Mount, &[], &|| true), Err(Error::Cancelled)));
        File::create(&file).unwrap().set_len(MAX_BYTES + 1).unwrap();
        assert!(matches!(pack(source.path(), Purpose::Mount, &[], &|| false), Err(Error::TooLarge)));
        fs::remove_file(&file).unwrap();
        write(&source.path().join(".wh.table"), "", 0o644);
        assert!(matches!(pack(source.path(), Purpose::Mount, &[], &|| false), Err(Error::Unsupported(_))));
    }
}
