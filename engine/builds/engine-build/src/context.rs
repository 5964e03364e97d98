//! The build context: an archive from the client, unpacked into a directory that is deleted when the build ends.

use std::io::{BufRead, Read};
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};

use engine_image::archive::{self, ExtractOptions, NoWatch, Reader};
use engine_image::{Store, dirfd, overlay};

use crate::error::BuildError;
use crate::ignore::Ignore;

const LARGEST_DOCKERFILE: u64 = 8 << 20;

/// An unpacked context.
pub(crate) struct Context {
    directory: PathBuf,
    root: OwnedFd,
    /// Whether the client sent only a Dockerfile, which is then used regardless of the requested file name.
    lone: bool,
}

impl Context {
    /// Unpacks a build context, which is a tar archive (possibly compressed) or a single Dockerfile.
    pub(crate) fn receive(store: &Store, stream: impl BufRead + Send) -> Result<Self, BuildError> {
        let directory = store.scratch();
        let failed =
            |error: std::io::Error| BuildError::failed(format!("Error processing tar file({error})"));
        std::fs::create_dir(&directory).map_err(failed)?;
        let root = overlay::open_directory(&directory).map_err(failed)?;
        let mut context = Self { directory, root, lone: false };
        let (_, mut tar) = archive::decompress(stream).map_err(failed)?;
        let mut start = Vec::new();
        tar.by_ref().take(512).read_to_end(&mut start).map_err(failed)?;
        let is_tar = start.is_empty() || looks_like_tar(&start);
        let tar = std::io::Cursor::new(start).chain(tar);
        if !is_tar {
            let mut text = Vec::new();
            tar.take(LARGEST_DOCKERFILE).read_to_end(&mut text).map_err(failed)?;
            std::fs::write(context.directory.join("Dockerfile"), text).map_err(failed)?;
            context.lone = true;
            return Ok(context);
        }
        let mut reader = Reader::new(tar, NoWatch);
        let options = ExtractOptions { most_bytes: store.room(), rooted: true, ..ExtractOptions::default() };
        archive::extract(context.root.as_fd(), &mut reader, &options).map_err(failed)?;
        reader.finish().map_err(failed)?;
        Ok(context)
    }

    /// Creates a context by taking over a directory on the store's file system.
    pub(crate) fn adopt(store: &Store, files: &Path) -> std::io::Result<Self> {
        let root = overlay::open_directory(files)?;
        let directory = store.scratch();
        std::fs::rename(files, &directory)?;
        Ok(Self { directory, root, lone: false })
    }

    pub(crate) fn root(&self) -> &OwnedFd {
        &self.root
    }

    pub(crate) fn path(&self) -> &Path {
        &self.directory
    }

    pub(crate) fn is_lone_dockerfile(&self) -> bool {
        self.lone
    }

    /// Reads the Dockerfile, and removes ignored files that the client sent anyway.
    ///
    /// The Dockerfile and `.dockerignore` are removed from the context if `.dockerignore` excludes them. A Dockerfile
    /// may also have its own ignore file, `NAME.dockerignore`. Classic clients do not read that file, so its patterns
    /// are applied here.
    pub(crate) fn dockerfile(&self, name: &str) -> Result<String, BuildError> {
        let name = if self.lone { "Dockerfile" } else { name };
        let text = self.read_dockerfile(name)?;
        let ignored = self.ignore_file(".dockerignore")?.unwrap_or_default();
        let own = self.ignore_file(&format!("{name}.dockerignore"))?;
        for file in [".dockerignore", name] {
            let path = dirfd::clean(Path::new(file));
            if ignored.excludes(&path.to_string_lossy()) {
                self.remove(&path);
            }
        }
        if let Some(own) = own {
            let removed = self.remove_excluded(&own);
            removed.map_err(|error| {
                BuildError::failed(format!("could not apply {name}.dockerignore: {error}"))
            })?;
        }
        Ok(text)
    }

    fn ignore_file(&self, name: &str) -> Result<Option<Ignore>, BuildError> {
        let Ok(file) = dirfd::open_file_in(self.root.as_fd(), Path::new(name)) else { return Ok(None) };
        let mut bytes = Vec::new();
        file.take(LARGEST_DOCKERFILE)
            .read_to_end(&mut bytes)
            .map_err(|e| BuildError::failed(e.to_string()))?;
        Ignore::read(&bytes).map(Some).map_err(BuildError::bad_request)
    }

    fn remove_excluded(&self, ignore: &Ignore) -> std::io::Result<()> {
        let mut ahead = vec![PathBuf::new()];
        let mut excluded = Vec::new();
        while let Some(directory) = ahead.pop() {
            for entry in std::fs::read_dir(self.directory.join(&directory))? {
                let entry = entry?;
                let path = directory.join(entry.file_name());
                match (entry.file_type()?.is_dir(), ignore.excludes(&path.to_string_lossy())) {
                    (true, is_excluded) => {
                        excluded.extend(is_excluded.then(|| entry.path()));
                        ahead.push(path);
                    }
                    (false, true) => std::fs::remove_file(entry.path())?,
                    (false, false) => {}
                }
            }
        }
        for directory in excluded.iter().rev() {
            // The removal fails, as intended, if the directory still holds a file that a `!` pattern includes again.
            let _ = std::fs::remove_dir(directory);
        }
        Ok(())
    }

    fn read_dockerfile(&self, name: &str) -> Result<String, BuildError> {
        let mut depth = 0;
        for component in Path::new(name).components() {
            depth += if component == std::path::Component::ParentDir { -1 } else { 1 };
            if depth < 0 {
                return Err(BuildError::bad_request(format!(
                    "forbidden path outside the build context: {name} ()"
                )));
            }
        }
        let open = |name: &str| dirfd::open_file_in(self.root.as_fd(), &dirfd::clean(Path::new(name)));
        let file =
            open(name).or_else(|error| if name == "Dockerfile" { open("dockerfile") } else { Err(error) });
        let file =
            file.map_err(|_| BuildError::failed(format!("Cannot locate specified Dockerfile: {name}")))?;
        let mut text = Vec::new();
        file.take(LARGEST_DOCKERFILE)
            .read_to_end(&mut text)
            .map_err(|error| BuildError::failed(error.to_string()))?;
        if text.is_empty() {
            return Err(BuildError::bad_request(format!("the Dockerfile ({name}) cannot be empty")));
        }
        crate::text::decode(&text)
            .map_err(|reason| BuildError::bad_request(format!("failed to parse Dockerfile: {reason}")))
    }

    fn remove(&self, path: &Path) {
        let parent = path.parent().unwrap_or(Path::new(""));
        if let (Ok(directory), Some(name)) =
            (dirfd::open_directory_in(self.root.as_fd(), parent), path.file_name())
        {
            let _ = dirfd::remove_all(directory.as_fd(), name);
        }
    }
}

/// Distinguishes a tar from a Dockerfile: only a tar has NUL bytes in its first block.
fn looks_like_tar(start: &[u8]) -> bool {
    start.contains(&0)
}

impl Drop for Context {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_dir_all(&self.directory) {
            tracing::debug!(directory = %self.directory.display(), %error, "could not remove a build context");
        }
    }
}
