//! The directories and files of an image, with their path tables.
//!
//! ISO 9660's own names are short and in upper case. The real names are in Rock Ridge entries, which Linux and GRUB read.

use std::collections::{BTreeMap, BTreeSet};

use crate::{DIRECTORY, SECTOR, both_orders, record};

/// The entries that announce Rock Ridge, in the first record of the root.
const SHARING_PROTOCOL: &[u8] = b"SP\x07\x01\xbe\xef\0";
const EXTENSION: &[u8] = b"ER\x12\x01\x0a\0\0\x01RRIP_1991A";

/// Where each directory and file is. The root's path is empty.
pub(crate) struct Tree<'a> {
    /// The directories in path table order: by depth, then by parent and name.
    directories: Vec<&'a str>,
    /// The first sector and the size in bytes of each directory and file.
    extents: BTreeMap<&'a str, (usize, usize)>,
    /// The first sector after all directories and files.
    pub(crate) end: usize,
}

impl<'a> Tree<'a> {
    /// Lays out the directories starting at sector `first`, followed by the files in their given order.
    pub(crate) fn new(files: &[(&'a str, &[u8])], first: usize) -> Self {
        let above = |path: &'a str| path.match_indices('/').map(move |(at, _)| &path[..at]);
        let directories: BTreeSet<&str> = files.iter().flat_map(|(path, _)| above(path)).collect();
        let paths = directories.iter().copied().chain(files.iter().map(|(path, _)| *path)).chain([""]);
        let mut tree =
            Self { directories: vec![""], extents: paths.map(|path| (path, (0, 0))).collect(), end: first };
        for index in 0..=directories.len() {
            let children = tree.children(tree.directories[index]);
            tree.directories.extend(children.into_iter().filter(|path| directories.contains(path)));
        }
        // The size of a listing does not depend on where its entries are.
        let listings: Vec<_> = tree.listings().map(|(path, bytes)| (path, bytes.len())).collect();
        for (path, size) in listings.into_iter().chain(files.iter().map(|(path, bytes)| (*path, bytes.len())))
        {
            tree.extents.insert(path, (tree.end, size));
            tree.end += size.div_ceil(SECTOR);
        }
        tree
    }

    pub(crate) fn sector_of(&self, path: &str) -> usize {
        self.extents[path].0
    }

    /// Returns the root directory's record for the volume descriptor.
    pub(crate) fn root_record(&self) -> Vec<u8> {
        let (sector, size) = self.extents[""];
        record(&[0], sector, size, DIRECTORY)
    }

    /// Returns the path and the encoded listing of each directory.
    pub(crate) fn listings(&self) -> impl Iterator<Item = (&'a str, Vec<u8>)> {
        self.directories.iter().map(|path| (*path, self.listing(path)))
    }

    /// Encodes the path table, which lists all directories, in the given byte order.
    pub(crate) fn path_table(&self, is_big_endian: bool) -> Vec<u8> {
        let mut table = Vec::new();
        for path in &self.directories {
            let name = if path.is_empty() { "\0".to_owned() } else { self.identifier(path) };
            let parent =
                self.directories.iter().take_while(|other| **other != split(path).0).count() as u16 + 1;
            let sector = self.sector_of(path) as u32;
            table.extend([name.len() as u8, 0]);
            table.extend(if is_big_endian { sector.to_be_bytes() } else { sector.to_le_bytes() });
            table.extend(if is_big_endian { parent.to_be_bytes() } else { parent.to_le_bytes() });
            table.extend(name.bytes());
            table.resize(table.len().next_multiple_of(2), 0);
        }
        table
    }

    fn listing(&self, directory: &str) -> Vec<u8> {
        let announcement =
            if directory.is_empty() { [SHARING_PROTOCOL, EXTENSION].concat() } else { Vec::new() };
        let mut listing = self.entry(directory, &[0], &announcement);
        listing.extend(self.entry(split(directory).0, &[1], &[]));
        for path in self.children(directory) {
            let name = split(path).1.as_bytes();
            let real_name = [&[b'N', b'M', name.len() as u8 + 5, 1, 0], name].concat();
            let entry = self.entry(path, self.identifier(path).as_bytes(), &real_name);
            // No record crosses the end of a sector.
            if listing.len() % SECTOR + entry.len() > SECTOR {
                listing.resize(listing.len().next_multiple_of(SECTOR), 0);
            }
            listing.extend(entry);
        }
        listing.resize(listing.len().next_multiple_of(SECTOR), 0);
        listing
    }

    fn entry(&self, path: &str, identifier: &[u8], rock_ridge: &[u8]) -> Vec<u8> {
        let (sector, size) = self.extents[path];
        let (flags, mode) =
            if self.directories.contains(&path) { (DIRECTORY, 0o40_555) } else { (0, 0o100_444) };
        let mut entry = record(identifier, sector, size, flags);
        entry.extend(rock_ridge);
        // The mode, the number of links, the owner and the group.
        entry.extend(b"PX\x24\x01");
        entry.extend([mode, 1, 0, 0].into_iter().flat_map(both_orders));
        entry.resize(entry.len().next_multiple_of(2), 0);
        entry[0] = u8::try_from(entry.len()).expect("the length of names was checked");
        entry
    }

    fn children(&self, directory: &str) -> Vec<&'a str> {
        let mut children: Vec<_> = self.extents.keys().copied().collect();
        children.retain(|path| !path.is_empty() && split(path).0 == directory);
        children.sort_by_key(|path| short_name(path));
        children
    }

    fn identifier(&self, path: &str) -> String {
        let (stem, extension) = short_name(path);
        if self.directories.contains(&path) { stem } else { format!("{stem}.{extension};1") }
    }
}

/// Splits a path into its directory and its file name.
fn split(path: &str) -> (&str, &str) {
    path.rsplit_once('/').unwrap_or(("", path))
}

/// Returns the stem and the extension of a file's name, restricted to the characters that ISO 9660 allows.
fn short_name(path: &str) -> (String, String) {
    let name = split(path).1;
    let (stem, extension) = name.rsplit_once('.').unwrap_or((name, ""));
    let plain = |text: &str| text.to_ascii_uppercase().replace(|c: char| !c.is_ascii_alphanumeric(), "_");
    (plain(stem), plain(extension))
}
