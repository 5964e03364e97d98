//! Writes a tree as a zstd-compressed squashfs image, and reads such an image back. All files are owned by root and
//! have the release's date.
//!
//! Blocks are small, because each page fault in a program decompresses a whole block, which is slow on an emulated CPU.

use std::io::{self, Cursor, Read as _};
use std::path::PathBuf;
use std::sync::LazyLock;

use backhand::compression::Compressor;
use backhand::kind::Kind;
use backhand::{
    BackhandError, FilesystemCompressor, FilesystemReader, FilesystemWriter, InnerNode, NodeHeader,
};

use crate::blocks::Blocks;
use crate::programs::Profile;
use crate::tree::{Node, Tree};

/// The squashfs block size. Larger blocks compress better, but each page fault then unpacks more. With 128 KiB the
/// image would be 2 MB smaller, but the boot after PID 1 took a sixth longer.
const BLOCK_SIZE: u32 = 32 * 1024;

/// How a root is compressed.
#[derive(Default)]
pub(crate) struct Packing {
    pub(crate) profile: Profile,
    /// A file for the compressed blocks, so that the next build compresses only what has changed.
    pub(crate) cache: Option<PathBuf>,
}

/// Returns the squashfs image of `tree`, with every file dated `date` (seconds since 1970).
pub(crate) fn write(tree: &Tree, date: u32, packing: &Packing) -> Result<Vec<u8>, BackhandError> {
    let level = packing.profile.zstd_level();
    let blocks = Blocks::compress_all(&blocks_of(tree, level), level, packing.cache.as_deref())?;
    let blocks: &'static Blocks = Box::leak(Box::new(blocks));
    let mut writer = FilesystemWriter::default();
    writer.set_kind(Kind::new_v4(blocks));
    writer.set_time(date);
    writer.set_block_size(BLOCK_SIZE);
    writer.set_compressor(FilesystemCompressor::new(Compressor::Zstd, None)?);
    writer.set_root_mode(0o755);
    for (path, entry) in tree.iter() {
        let permissions = u16::try_from(entry.mode).expect("permission bits fit");
        let header = NodeHeader { permissions, uid: 0, gid: 0, mtime: date };
        match &entry.node {
            Node::Dir => writer.push_dir(path, header)?,
            Node::File(content) => writer.push_file(Cursor::new(content.clone()), path, header)?,
            Node::Link(target) => writer.push_symlink(target, path, header)?,
            Node::CharDevice(major, minor) => writer.push_char_device((major << 8) | minor, path, header)?,
        }
    }
    let mut out = Cursor::new(Vec::new());
    writer.write(&mut out)?;
    blocks.clear();
    Ok(out.into_inner())
}

/// Reads an image that [`write`] created, and returns its tree and its date.
pub(crate) fn read(image: &[u8]) -> Result<(Tree, u32), BackhandError> {
    static NONE: LazyLock<Blocks> = LazyLock::new(Blocks::default);
    let reader =
        FilesystemReader::from_reader_with_offset_and_kind(Cursor::new(image), 0, Kind::new_v4(&*NONE))?;
    let mut tree = Tree::default();
    for node in reader.files() {
        let path = node.fullpath.to_string_lossy();
        let path = path.trim_start_matches('/');
        let mode = u32::from(node.header.permissions);
        match &node.inner {
            InnerNode::Dir(_) if path.is_empty() => {}
            InnerNode::Dir(_) => tree.dir(path, mode),
            InnerNode::Symlink(symlink) => tree.link(path, &symlink.link.to_string_lossy()),
            InnerNode::File(file) => {
                let mut content = Vec::new();
                reader.file(file).reader_checked()?.read_to_end(&mut content)?;
                tree.file(path, mode, content);
            }
            _ => return Err(io::Error::other(format!("/{path} is a special file")).into()),
        }
    }
    Ok((tree, reader.mod_time))
}

/// Returns the blocks of the larger files, each with its zstd level. Smaller files share blocks and are omitted.
fn blocks_of(tree: &Tree, level: i32) -> Vec<(&[u8], i32)> {
    let mut blocks = Vec::new();
    for (path, entry) in tree.iter() {
        let Node::File(content) = &entry.node else { continue };
        // Drivers and firmware make up most of the metal image. At level 19 they would be 3 % smaller, but take seven
        // times as long to compress.
        let is_of_hardware = path.contains("/kernel/drivers/") || path.starts_with("usr/lib/firmware/");
        let level = if is_of_hardware { level.min(12) } else { level };
        if content.len() >= BLOCK_SIZE as usize {
            blocks.extend(content.chunks(BLOCK_SIZE as usize).map(|block| (block, level)));
        }
    }
    blocks
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_same_tree_gives_the_same_bytes() {
        let mut tree = Tree::default();
        tree.file("usr/bin/x", 0o755, vec![7; 300_000]);
        tree.link("bin", "usr/bin");
        let first = write(&tree, 5, &Packing::default()).unwrap();
        assert!(first.starts_with(b"hsqs"));
        let dir = tempfile::tempdir().unwrap();
        let cache = dir.path().join("blocks");
        let cached = Packing { cache: Some(cache.clone()), ..Packing::default() };
        assert_eq!(first, write(&tree, 5, &cached).unwrap(), "without a cache yet");
        assert_eq!(first, write(&tree, 5, &cached).unwrap(), "from the cache");
        let mut damaged = std::fs::read(&cache).unwrap();
        *damaged.last_mut().unwrap() ^= 0x55;
        std::fs::write(&cache, damaged).unwrap();
        assert_eq!(first, write(&tree, 5, &cached).unwrap(), "with a damaged cache");
    }
}
