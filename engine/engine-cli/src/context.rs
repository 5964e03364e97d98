//! Packs a build context into a tar, omitting what `.dockerignore` or the Dockerfile's own ignore file excludes.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use engine_build::Ignore;
use engine_image::archive::{Entry, Kind, Writer};

use crate::http::CliError;

const IGNORE: &str = ".dockerignore";

/// A directory to send.
#[derive(Debug)]
pub(crate) struct Directory {
    root: PathBuf,
    ignore: Ignore,
    /// The Dockerfile's path in the context. The file is sent even if it is ignored, because the engine needs it.
    dockerfile: String,
    /// The content of a Dockerfile from outside the context.
    text: Option<Vec<u8>>,
}

fn read_ignore(root: &Path, name: &str) -> Result<Option<Ignore>, CliError> {
    match fs::read(root.join(name)) {
        Ok(text) => Ignore::read(&text)
            .map(Some)
            .map_err(|problem| CliError::Usage(format!("error checking context: {problem}"))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(CliError::Usage(format!("could not read {name}: {error}"))),
    }
}

impl Directory {
    /// Opens a context whose Dockerfile is outside the directory. The Dockerfile is sent under a special name, hidden
    /// from `COPY`.
    pub(crate) fn with_dockerfile(root: &Path, text: Vec<u8>) -> Result<Directory, CliError> {
        let name = format!(".dockerfile.{:x}", std::process::id());
        Ok(Directory { text: Some(text), dockerfile: name, ..Directory::read(root)? })
    }

    pub(crate) fn dockerfile(&self) -> &str {
        &self.dockerfile
    }

    /// Opens a context. `dockerfile` is relative to `root`.
    pub(crate) fn open(root: &Path, dockerfile: &str) -> Result<Directory, CliError> {
        let directory = Directory::read(root)?;
        if !root.join(dockerfile).is_file() {
            let wanted = std::path::absolute(root.join(dockerfile))?;
            return Err(CliError::Usage(format!(
                "unable to prepare context: unable to evaluate symlinks in Dockerfile path: lstat {}: no such file or directory",
                wanted.display()
            )));
        }
        let own = read_ignore(root, &format!("{dockerfile}{IGNORE}"))?;
        Ok(Directory {
            dockerfile: dockerfile.to_owned(),
            ignore: own.unwrap_or(directory.ignore),
            ..directory
        })
    }

    fn read(root: &Path) -> Result<Directory, CliError> {
        let shown = root.display();
        match fs::metadata(root) {
            Ok(meta) if meta.is_dir() => {}
            Ok(_) => return Err(CliError::Usage(format!("context must be a directory: {shown}"))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(CliError::Usage(format!(
                    "unable to prepare context: path \"{shown}\" not found"
                )));
            }
            Err(error) => {
                return Err(CliError::Usage(format!("unable to prepare context: {shown}: {error}")));
            }
        }
        let ignore = read_ignore(root, IGNORE)?.unwrap_or_default();
        Ok(Directory { root: root.to_owned(), ignore, dockerfile: String::new(), text: None })
    }

    /// Writes the tar.
    pub(crate) fn pack(&self, out: impl Write) -> io::Result<()> {
        let mut tar = Writer::new(out);
        self.directory(Path::new(""), &mut tar)?;
        if let Some(text) = &self.text {
            tar.file(&Entry::new(self.dockerfile.as_str(), Kind::File, 0o600), text)?;
            let mut ignored = match fs::read(self.root.join(IGNORE)) {
                Ok(text) => text_input::decode(&text).map_err(io::Error::other)?.into_owned(),
                Err(_) => IGNORE.to_owned(),
            };
            ignored.push_str(&format!("\n{}\n", self.dockerfile));
            tar.file(&Entry::new(IGNORE, Kind::File, 0o600), ignored.as_bytes())?;
        }
        tar.finish()?.flush()
    }

    fn directory<W: Write>(&self, below: &Path, tar: &mut Writer<W>) -> io::Result<()> {
        let mut names: Vec<_> = fs::read_dir(self.root.join(below))?
            .map(|e| e.map(|e| e.file_name()))
            .collect::<Result<_, _>>()?;
        names.sort();
        for name in names {
            let path = below.join(name);
            let meta = fs::symlink_metadata(self.root.join(&path))?;
            let sent = self.is_sent(&path);
            if sent {
                self.entry(&path, &meta, tar)?;
            }
            // Descend even into an ignored directory, because a `!` pattern may include files below it.
            if meta.is_dir() {
                self.directory(&path, tar)?;
            }
        }
        Ok(())
    }

    fn is_sent(&self, path: &Path) -> bool {
        let text = path.to_string_lossy();
        if self.text.is_some() && text == IGNORE {
            return false;
        }
        text == IGNORE || text == self.dockerfile.as_str() || !self.ignore.excludes(&text)
    }

    /// Writes one entry to the tar. Every entry of a context is owned by root.
    fn entry<W: Write>(&self, path: &Path, meta: &fs::Metadata, tar: &mut Writer<W>) -> io::Result<()> {
        let kind = match meta.file_type() {
            kind if kind.is_dir() => Kind::Folder,
            kind if kind.is_symlink() => Kind::Symlink,
            kind if kind.is_file() => Kind::File,
            // Devices and sockets mean nothing to a build.
            _ => return Ok(()),
        };
        let mut name = path.as_os_str().as_bytes().to_vec();
        if kind == Kind::Folder {
            name.push(b'/');
        }
        let mut entry = Entry::new(name, kind, meta.mode() & 0o7777);
        entry.mtime = meta.mtime();
        match kind {
            Kind::Symlink => {
                entry.link = fs::read_link(self.root.join(path))?.into_os_string().as_bytes().to_vec();
                tar.entry(&entry)
            }
            Kind::File => {
                let mut file = File::open(self.root.join(path))?;
                entry.size = file.metadata()?.len();
                tar.entry(&entry)?;
                tar.content(&mut file)
            }
            _ => tar.entry(&entry),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use engine_image::archive::{NoWatch, Reader};

    #[test]
    fn what_is_ignored_stays_behind() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        fs::create_dir_all(at("skip/deep")).unwrap();
        for name in ["Dockerfile", "a", "skip/b", "skip/deep/keep", "x.log"] {
            fs::write(at(name), name).unwrap();
        }
        std::os::unix::fs::symlink("a", at("link")).unwrap();
        fs::write(at(".dockerignore"), "skip\n!skip/deep/keep\n*.log\nDockerfile\n").unwrap();
        let mut bytes = Vec::new();
        Directory::open(dir.path(), "Dockerfile").unwrap().pack(&mut bytes).unwrap();
        let mut reader = Reader::new(bytes.as_slice(), NoWatch);
        let mut seen = Vec::new();
        while let Some(entry) = reader.next_entry().unwrap() {
            seen.push(String::from_utf8(entry.path).unwrap());
            reader.content(|_| Ok(())).unwrap();
        }
        assert_eq!(seen, [".dockerignore", "Dockerfile", "a", "link", "skip/deep/keep"]);
    }

    #[test]
    fn a_dockerfile_from_elsewhere_goes_along() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("a"), "a").unwrap();
        fs::write(dir.path().join(".dockerignore"), "b").unwrap();
        let directory = Directory::with_dockerfile(dir.path(), b"FROM x".to_vec()).unwrap();
        let mut bytes = Vec::new();
        directory.pack(&mut bytes).unwrap();
        let mut reader = Reader::new(bytes.as_slice(), NoWatch);
        let mut seen = Vec::new();
        while let Some(entry) = reader.next_entry().unwrap() {
            let mut text = Vec::new();
            reader
                .content(|piece| {
                    text.extend_from_slice(piece);
                    Ok(())
                })
                .unwrap();
            seen.push((String::from_utf8(entry.path).unwrap(), String::from_utf8(text).unwrap()));
        }
        let name = directory.dockerfile();
        let expected = [("a", "a".into()), (name, "FROM x".into()), (IGNORE, format!("b\n{name}\n"))];
        assert_eq!(seen, expected.map(|(name, text)| (name.to_owned(), text)));
    }

    #[test]
    fn bad_directories_are_named() {
        let dir = tempfile::tempdir().unwrap();
        let e = Directory::open(&dir.path().join("nope"), "Dockerfile").unwrap_err().to_string();
        assert!(e.contains("unable to prepare context: path") && e.contains("not found"), "{e}");
        let e = Directory::open(dir.path(), "Dockerfile").unwrap_err().to_string();
        assert!(e.contains("Dockerfile: no such file"), "{e}");
    }
}
