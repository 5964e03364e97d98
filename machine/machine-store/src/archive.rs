//! The archive of an exported machine: a zstd-compressed tar whose last entry holds the checksums of all other entries.
//! So `tar --zstd -xf FILE && sha256sum -c SHA256SUMS` reads it too.
//!
//! An archive may be written to a pipe and read from one.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::{Component, Path};

use sha2::{Digest as _, Sha256};

/// The name of the last entry, which has the format of `sha256sum`.
const SUMS: &str = "SHA256SUMS";
const LARGEST_SUMS: u64 = 1 << 20;
/// The compression level. zstd's fast default is used, because archives of disks are written more often than they are
/// read.
const LEVEL: i32 = 3;

/// Why an archive cannot be written or read.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// A file could not be added to the archive.
    #[error("could not add {name}")]
    Add {
        /// The file's name in the archive.
        name: String,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// The archive could not be written to its destination.
    #[error("could not write it to its end")]
    Write(#[source] io::Error),
    /// The input is not an archive, is truncated, or was corrupted.
    #[error("it is no exported machine, or damaged")]
    Damaged(#[source] io::Error),
    /// The archive has an entry that rmachine never writes.
    #[error("it is damaged: {0}")]
    Content(String),
}

/// An archive that is being written.
pub struct Archive<W: Write> {
    tar: tar::Builder<zstd::Encoder<'static, W>>,
    sums: String,
}

impl<W: Write> Archive<W> {
    /// Starts an empty archive.
    pub fn new(to: W) -> Result<Self, ArchiveError> {
        let mut encoder = zstd::Encoder::new(to, LEVEL).map_err(ArchiveError::Write)?;
        encoder.include_checksum(true).map_err(ArchiveError::Write)?;
        Ok(Self { tar: tar::Builder::new(encoder), sums: String::new() })
    }

    /// Adds a file with these contents.
    pub fn add(&mut self, name: &str, contents: &[u8]) -> Result<(), ArchiveError> {
        self.append(name, contents.len() as u64, contents, &|| false)
    }

    /// Adds a file from the disk.
    pub fn add_file(
        &mut self,
        name: &str,
        path: &Path,
        give_up: &dyn Fn() -> bool,
    ) -> Result<(), ArchiveError> {
        let open = || Ok((File::open(path)?, path.metadata()?.len()));
        let (file, size) = open().map_err(|source| ArchiveError::Add { name: name.to_owned(), source })?;
        self.append(name, size, file, give_up)
    }

    /// Appends the checksums, and returns the writer.
    pub fn finish(mut self) -> Result<W, ArchiveError> {
        let sums = std::mem::take(&mut self.sums);
        self.add(SUMS, sums.as_bytes())?;
        let encoder = self.tar.into_inner().map_err(ArchiveError::Write)?;
        let mut to = encoder.finish().map_err(ArchiveError::Write)?;
        to.flush().map_err(ArchiveError::Write)?;
        Ok(to)
    }

    fn append(
        &mut self,
        name: &str,
        size: u64,
        source: impl Read,
        give_up: &dyn Fn() -> bool,
    ) -> Result<(), ArchiveError> {
        let mut header = tar::Header::new_gnu();
        header.set_size(size);
        header.set_mode(0o600);
        header.set_mtime(0);
        // Read at most `size` bytes, because a file that grows meanwhile would corrupt the rest of the archive.
        let mut source = HashingReader::new(source.take(size), give_up);
        let added = self.tar.append_data(&mut header, name, &mut source);
        added.map_err(|source| ArchiveError::Add { name: name.to_owned(), source })?;
        if source.count != size {
            return Err(ArchiveError::Content(format!("{name} became shorter while it was read")));
        }
        self.sums.push_str(&format!("{}  {name}\n", source.digest()));
        Ok(())
    }
}

/// Reads an archive in one pass, and calls `take` with each file's name, size and contents. The checksums come last, so
/// the files can be trusted only after this function has succeeded.
pub fn read_archive<E: From<ArchiveError>>(
    from: impl Read,
    give_up: &dyn Fn() -> bool,
    mut take: impl FnMut(&str, u64, &mut dyn Read) -> Result<(), E>,
) -> Result<(), E> {
    let damaged = |error| E::from(ArchiveError::Damaged(error));
    let content = |what: String| E::from(ArchiveError::Content(what));
    let decoder = zstd::Decoder::new(from).map_err(damaged)?;
    let mut tar = tar::Archive::new(decoder);
    let mut found = BTreeMap::new();
    let mut sums = None;
    for entry in tar.entries().map_err(damaged)? {
        let mut entry = entry.map_err(damaged)?;
        let name = entry.path().map_err(damaged)?.to_string_lossy().into_owned();
        let plain = Path::new(&name).components().all(|part| matches!(part, Component::Normal(_)));
        if !plain || !entry.header().entry_type().is_file() || sums.is_some() || found.contains_key(&name) {
            return Err(content(format!("`{name}` does not belong there")));
        }
        let size = entry.size();
        if name == SUMS {
            let mut text = String::new();
            (&mut entry).take(LARGEST_SUMS).read_to_string(&mut text).map_err(damaged)?;
            sums = Some(text);
            continue;
        }
        let mut summed = HashingReader::new(&mut entry, give_up);
        take(&name, size, &mut summed)?;
        // The checksum also covers the bytes that `take` did not read.
        io::copy(&mut summed, &mut io::sink()).map_err(damaged)?;
        found.insert(name, summed.digest());
    }
    // Read to the end of the stream, where the decoder verifies its own checksum.
    io::copy(&mut tar.into_inner(), &mut io::sink()).map_err(damaged)?;
    let sums = sums.ok_or_else(|| content("its end is missing".to_owned()))?;
    let listed: BTreeMap<String, String> = sums
        .lines()
        .filter_map(|line| line.split_once("  "))
        .map(|(digest, name)| (name.to_owned(), digest.to_owned()))
        .collect();
    match found.iter().find(|(name, digest)| listed.get(*name) != Some(*digest)) {
        Some((name, _)) => Err(content(format!("{name} is not what was exported"))),
        None if listed.len() != found.len() => Err(content("a file is missing".to_owned())),
        None => Ok(()),
    }
}

/// A reader that computes the checksum of the bytes it reads.
struct HashingReader<'a, R> {
    source: R,
    hasher: Sha256,
    count: u64,
    give_up: &'a dyn Fn() -> bool,
}

impl<'a, R: Read> HashingReader<'a, R> {
    fn new(source: R, give_up: &'a dyn Fn() -> bool) -> Self {
        Self { source, hasher: Sha256::new(), count: 0, give_up }
    }

    fn digest(&self) -> String {
        hex::encode(self.hasher.clone().finalize())
    }
}

impl<R: Read> Read for HashingReader<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if (self.give_up)() {
            // Avoid `ErrorKind::Interrupted`, because callers would retry the read.
            return Err(io::Error::other("interrupted"));
        }
        let count = self.source.read(buffer)?;
        self.hasher.update(&buffer[..count]);
        self.count += count as u64;
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn archive() -> Vec<u8> {
        let mut archive = Archive::new(Vec::new()).expect("begun");
        archive.add("machine.json", b"{}").expect("added");
        let noise: Vec<u8> =
            (0..200_000_u32).flat_map(|n| n.wrapping_mul(2_654_435_761).to_be_bytes()).collect();
        archive.add("disk", &noise).expect("added");
        archive.finish().expect("finished")
    }

    fn read(bytes: &[u8]) -> Result<Vec<(String, u64)>, ArchiveError> {
        let mut names = Vec::new();
        read_archive(bytes, &|| false, |name, size, _| {
            names.push((name.to_owned(), size));
            Ok::<_, ArchiveError>(())
        })?;
        Ok(names)
    }

    #[test]
    fn what_goes_in_comes_out_in_the_same_order() {
        let names = read(&archive()).expect("whole");
        assert_eq!(names, [("machine.json".to_owned(), 2), ("disk".to_owned(), 800_000)]);
    }

    #[test]
    fn a_cut_or_changed_archive_is_refused() {
        let whole = archive();
        for length in [0, 3, 100, whole.len() / 2, whole.len() - 200, whole.len() - 1] {
            assert!(read(&whole[..length]).is_err(), "{length} of {}", whole.len());
        }
        for at in [1, whole.len() / 2, whole.len() - 2] {
            let mut changed = whole.clone();
            changed[at] ^= 0x10;
            assert!(read(&changed).is_err(), "at {at} of {}", whole.len());
        }
        assert!(read(b"something else, but long enough to be looked at").is_err());
    }

    #[test]
    fn names_that_lead_elsewhere_are_refused() {
        let mut tar = tar::Builder::new(Vec::new());
        let mut header = tar::Header::new_gnu();
        header.as_mut_bytes()[..9].copy_from_slice(b"../secret");
        header.set_size(0);
        header.set_cksum();
        tar.append(&header, io::empty()).expect("added");
        let bytes = zstd::bulk::compress(&tar.into_inner().expect("a tar"), 1).expect("compressed");
        assert!(matches!(read(&bytes), Err(ArchiveError::Content(_))));
    }
}
