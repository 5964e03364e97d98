//! FAT16 volumes with contiguous files and 8.3 names.
//!
//! A general FAT library would choose the order of its writes itself. This module writes the boot sector separately, so
//! that a volume does not exist until it is complete. It also knows each file's position on the disk.

use std::collections::BTreeSet;
use std::io;

use crate::medium::{check_written, holds, put};
use crate::{DiskError, Extent, Medium};

/// The number of clusters in every volume. The fixed count makes a volume FAT16 at any size.
const CLUSTERS: u64 = 8192;
/// The size in bytes of each metadata region: the reserved sectors, each allocation table and the root directory.
const REGION: u64 = 2 * CLUSTERS;
const FIRST_CLUSTER: u64 = 2;
const ENTRY: usize = 32;
const BAD_CLUSTER: u16 = 0xfff7;
const END_OF_CHAIN: u16 = 0xffff;
/// The first byte of the entry of a removed file.
const DELETED: u8 = 0xe5;
const LABEL_OFFSET: usize = 43;

const VOLUME_LABEL: u8 = 0x08;
const DIRECTORY: u8 = 0x10;
const FILE: u8 = 0x20;

/// An entry of a directory.
pub(crate) enum Node<'a> {
    File(&'a str, &'a [u8]),
    /// A file of this size, which the caller fills.
    Reserved(&'a str, u64),
    Directory(&'a str, &'a [Node<'a>]),
}

/// The partition of an existing or planned FAT volume.
#[derive(Clone, Copy)]
pub(crate) struct Volume {
    pub(crate) extent: Extent,
    pub(crate) label: &'static str,
}

/// A volume that is laid out and not yet written.
pub(crate) struct Plan {
    volume: Volume,
    table: Vec<u16>,
    writes: Vec<(u64, Vec<u8>)>,
}

impl Volume {
    /// Lays out `nodes`; fails if they do not fit.
    pub(crate) fn plan(self, nodes: &[Node<'_>]) -> Result<Plan, DiskError> {
        let mut plan = Plan { volume: self, table: vec![0xfff8, END_OF_CHAIN], writes: Vec::new() };
        plan.table.resize(CLUSTERS as usize, 0);
        let root = [entry(&self.padded_label(), VOLUME_LABEL, 0, 0), plan.add(nodes, 0)?].concat();
        let table: Vec<u8> = plan.table.iter().flat_map(|next| next.to_le_bytes()).collect();
        for (region, mut bytes) in [(1, table.clone()), (2, table), (3, root)] {
            bytes.resize(REGION as usize, 0);
            plan.writes.push((self.region(region), bytes));
        }
        Ok(plan)
    }

    /// Writes the boot sector, which makes the volume valid.
    pub(crate) fn commit(self, medium: &mut impl Medium) -> io::Result<()> {
        let sector = medium.sector_size();
        let region = ((REGION / sector) as u16).to_le_bytes();
        let mut boot = [0; 512];
        put(&mut boot, 0, b"\xeb\x3c\x90RMACHINE");
        put(&mut boot, 11, &(sector as u16).to_le_bytes());
        boot[13] = (self.cluster_size() / sector) as u8;
        put(&mut boot, 14, &region); // reserved sectors
        boot[16] = 2; // allocation tables
        put(&mut boot, 17, &(REGION as u16 / ENTRY as u16).to_le_bytes());
        boot[21] = 0xf8; // a fixed disk
        put(&mut boot, 22, &region); // sectors of a table
        put(&mut boot, 24, &[32, 0, 64, 0]); // sectors of a track, heads
        put(&mut boot, 28, &((self.extent.start / sector) as u32).to_le_bytes());
        put(&mut boot, 32, &((self.extent.size / sector) as u32).to_le_bytes());
        put(&mut boot, 36, &[0x80, 0, 0x29]); // serial number, label and type follow
        put(&mut boot, 39, &crc32fast::hash(self.label.as_bytes()).to_le_bytes());
        put(&mut boot, LABEL_OFFSET, format!("{}FAT16   ", self.padded_label()).as_bytes());
        put(&mut boot, 510, &[0x55, 0xaa]);
        medium.commit(&boot, self.extent.start)
    }

    pub(crate) fn exists(self, medium: &impl Medium) -> io::Result<bool> {
        let label = self.padded_label();
        Ok(medium.read_at(label.len(), self.extent.start + LABEL_OFFSET as u64)? == label.as_bytes())
    }

    pub(crate) fn erase(self, medium: &mut impl Medium) -> io::Result<()> {
        medium.commit(&[0; REGION as usize], self.extent.start)
    }

    /// Locates a file in the root directory.
    pub(crate) fn find(self, medium: &impl Medium, name: &str) -> io::Result<Option<Extent>> {
        self.find_below(medium, &[name])
    }

    /// Locates a file or a directory by its path. The empty path is the root directory.
    pub(crate) fn find_below(self, medium: &impl Medium, path: &[&str]) -> io::Result<Option<Extent>> {
        let mut found = Extent { start: self.region(3), size: REGION };
        for name in path {
            // The entry of a directory states no size.
            let listing =
                medium.read_at(found.size.max(self.cluster_size().min(REGION)) as usize, found.start)?;
            let name = short_name(name);
            let Some(entry) =
                listing.as_chunks::<ENTRY>().0.iter().find(|entry| entry.starts_with(name.as_bytes()))
            else {
                return Ok(None);
            };
            found = self.extent_of(entry);
            if found.end() > self.extent.end() {
                return Ok(None);
            }
        }
        Ok(Some(found))
    }

    /// The content of a small file of the root directory.
    pub(crate) fn read(self, medium: &impl Medium, name: &str) -> io::Result<Option<Vec<u8>>> {
        self.find(medium, name)?.map(|file| medium.read_at(file.size as usize, file.start)).transpose()
    }

    /// Writes a file in the root directory, using [`Self::replace`]. If the file does not exist, it is first created as
    /// an empty file.
    pub(crate) fn write(self, medium: &mut impl Medium, name: &str, bytes: &[u8]) -> Result<(), DiskError> {
        if self.find(medium, name)?.is_none() {
            let mut sector = medium.read_at(512, self.region(3))?;
            let unused = sector.chunks_mut(ENTRY).find(|entry| matches!(entry[0], 0 | DELETED));
            put(
                unused.ok_or(DiskError::TooLarge(self.extent.size))?,
                0,
                &entry(&short_name(name), FILE, 0, 0),
            );
            medium.commit(&sector, self.region(3))?;
        }
        self.replace(medium, &[], &[(name, bytes)]).map(drop)
    }

    /// Replaces the files of a directory whose content differs, and returns whether there were any. The new contents
    /// are written to unused clusters. They take effect together, when the sector with the directory's entries is
    /// written. The old contents are zeroed afterwards.
    pub(crate) fn replace(
        self,
        medium: &mut impl Medium,
        directory: &[&str],
        files: &[(&str, &[u8])],
    ) -> Result<bool, DiskError> {
        let sector_offset = self.find_below(medium, directory)?.ok_or(DiskError::NotInstalled)?.start;
        // The directories of a boot disk fit in one sector.
        let mut sector = medium.read_at(512, sector_offset)?;
        let mut changed = Vec::new();
        for &(name, bytes) in files {
            let found = sector.chunks(ENTRY).position(|entry| entry.starts_with(short_name(name).as_bytes()));
            let at = found.ok_or(DiskError::NotInstalled)? * ENTRY;
            let old = self.extent_of(&sector[at..]);
            if old.size != bytes.len() as u64 || !holds(medium, bytes, old.start)? {
                changed.push((at, bytes));
            }
        }
        if changed.is_empty() {
            return Ok(false);
        }
        // If an earlier attempt was killed, its last write may be only in the cache.
        medium.sync()?;
        let stored = medium.read_at(REGION as usize, self.region(1))?;
        let table = stored.chunks(2).map(|next| u16::from_le_bytes([next[0], next[1]])).collect();
        let mut plan = Plan { volume: self, table, writes: Vec::new() };
        plan.free_unused(medium)?;
        for (at, bytes) in changed {
            let first = plan.allocate(bytes.len() as u64)?;
            let start = self.offset_of(first.into());
            medium.write_at(bytes, start)?;
            medium.sync()?;
            check_written(medium, bytes, start)?;
            put(&mut sector, at + 26, &first.to_le_bytes());
            put(&mut sector, at + 28, &(bytes.len() as u32).to_le_bytes());
        }
        plan.write_tables(medium)?;
        medium.commit(&sector, sector_offset)?;
        plan.free_unused(medium)?;
        plan.write_tables(medium)?;
        medium.sync()?;
        Ok(true)
    }

    /// Locates the contiguous file that a directory entry describes.
    fn extent_of(self, entry: &[u8]) -> Extent {
        let size = u32::from_le_bytes([entry[28], entry[29], entry[30], entry[31]]).into();
        Extent { start: self.offset_of(first_cluster(entry).into()), size }
    }

    /// The number after that of the last cluster.
    fn cluster_limit(self) -> usize {
        CLUSTERS.min(FIRST_CLUSTER + (self.extent.end() - self.region(4)) / self.cluster_size()) as usize
    }

    fn padded_label(self) -> String {
        format!("{:11}", self.label)
    }

    fn cluster_size(self) -> u64 {
        self.extent.size / CLUSTERS
    }

    fn region(self, number: u64) -> u64 {
        self.extent.start + number * REGION
    }

    fn offset_of(self, cluster: u64) -> u64 {
        self.region(4) + cluster.saturating_sub(FIRST_CLUSTER) * self.cluster_size()
    }
}

impl Plan {
    /// Overwrites the partition with the planned volume. The boot sector and the contents of `Reserved` files are left
    /// for the caller to write.
    pub(crate) fn write(&self, medium: &mut impl Medium) -> io::Result<()> {
        self.volume.erase(medium)?;
        self.writes.iter().try_for_each(|(offset, bytes)| medium.write_at(bytes, *offset))
    }

    fn write_tables(&self, medium: &mut impl Medium) -> io::Result<()> {
        let table: Vec<u8> = self.table.iter().flat_map(|next| next.to_le_bytes()).collect();
        [1, 2].into_iter().try_for_each(|region| medium.write_at(&table, self.volume.region(region)))
    }

    /// Zeroes and frees the clusters that belong to no file: those of replaced files, and those that a power cut left
    /// allocated. The caller writes the tables.
    fn free_unused(&mut self, medium: &mut impl Medium) -> io::Result<()> {
        let used = self.used_clusters(medium)?;
        let zeros = vec![0; self.volume.cluster_size() as usize];
        for cluster in FIRST_CLUSTER as usize..self.volume.cluster_limit() {
            if !matches!(self.table[cluster], 0 | BAD_CLUSTER) && !used.contains(&cluster) {
                medium.write_at(&zeros, self.volume.offset_of(cluster as u64))?;
                self.table[cluster] = 0;
            }
        }
        medium.sync()
    }

    /// Walks all directories. Firmware and users may have added files, which need not be contiguous.
    fn used_clusters(&self, medium: &impl Medium) -> io::Result<BTreeSet<usize>> {
        let volume = self.volume;
        let mut used = BTreeSet::new();
        let mut directories = BTreeSet::new();
        let mut listings = vec![medium.read_at(REGION as usize, volume.region(3))?];
        while let Some(listing) = listings.pop() {
            let entries = listing.as_chunks::<ENTRY>().0.iter().take_while(|entry| entry[0] != 0);
            // The parts of a long name have the label's attribute too.
            for entry in entries.filter(|entry| entry[0] != DELETED && entry[11] & VOLUME_LABEL == 0) {
                let chain = self.chain(first_cluster(entry));
                if entry[11] & DIRECTORY != 0 && directories.insert(first_cluster(entry)) {
                    let read = |cluster: &usize| {
                        medium.read_at(volume.cluster_size() as usize, volume.offset_of(*cluster as u64))
                    };
                    listings.push(chain.iter().map(read).collect::<io::Result<Vec<_>>>()?.concat());
                }
                used.extend(chain);
            }
        }
        Ok(used)
    }

    /// Returns the clusters of a file. The result is finite even if a damaged table has a loop.
    fn chain(&self, first: u16) -> Vec<usize> {
        let valid = FIRST_CLUSTER as usize..self.volume.cluster_limit();
        let clusters = std::iter::successors(Some(usize::from(first)), |cluster| {
            self.table.get(*cluster).map(|next| usize::from(*next))
        });
        clusters.take_while(|cluster| valid.contains(cluster)).take(valid.len()).collect()
    }

    /// Allocates clusters for `nodes`, and returns their directory entries. `parent` is the cluster of the directory
    /// that will hold these entries.
    fn add(&mut self, nodes: &[Node<'_>], parent: u16) -> Result<Vec<u8>, DiskError> {
        let mut entries = Vec::new();
        for node in nodes {
            entries.extend(match *node {
                Node::Reserved(name, size) => entry(&short_name(name), FILE, self.allocate(size)?, size),
                Node::File(name, bytes) => {
                    let cluster = self.allocate(bytes.len() as u64)?;
                    self.writes.push((self.volume.offset_of(cluster.into()), bytes.to_vec()));
                    entry(&short_name(name), FILE, cluster, bytes.len() as u64)
                }
                Node::Directory(name, children) => {
                    let cluster = self.allocate(1)?;
                    let own = entry(".", DIRECTORY, cluster, 0);
                    let up = entry("..", DIRECTORY, parent, 0);
                    let mut listing = [own, up, self.add(children, cluster)?].concat();
                    listing.resize(self.volume.cluster_size() as usize, 0);
                    self.writes.push((self.volume.offset_of(cluster.into()), listing));
                    entry(&short_name(name), DIRECTORY, cluster, 0)
                }
            });
        }
        Ok(entries)
    }

    /// Allocates the first range of free clusters that holds `size` bytes, and returns its first cluster. An empty file
    /// has no clusters.
    fn allocate(&mut self, size: u64) -> Result<u16, DiskError> {
        if size == 0 {
            return Ok(0);
        }
        let count = size.div_ceil(self.volume.cluster_size()) as usize;
        let mut ranges = self.table[..self.volume.cluster_limit()].windows(count).enumerate();
        let (first, _) = ranges
            .find(|(first, range)| *first as u64 >= FIRST_CLUSTER && range.iter().all(|next| *next == 0))
            .ok_or(DiskError::TooLarge(self.volume.extent.size))?;
        let last = first + count - 1;
        for (entry, next) in self.table[first..last].iter_mut().zip(first + 1..) {
            *entry = next as u16;
        }
        self.table[last] = END_OF_CHAIN;
        Ok(first as u16)
    }
}

fn first_cluster(entry: &[u8]) -> u16 {
    u16::from_le_bytes([entry[26], entry[27]])
}

fn short_name(name: &str) -> String {
    let (stem, extension) = name.split_once('.').unwrap_or((name, ""));
    format!("{stem:8}{extension:3}").to_ascii_uppercase()
}

fn entry(name: &str, attributes: u8, cluster: u16, size: u64) -> Vec<u8> {
    let mut entry = vec![0; ENTRY];
    put(&mut entry, 0, format!("{name:11}").as_bytes());
    entry[11] = attributes;
    entry[24] = 0x21; // 1980-01-01
    put(&mut entry, 26, &cluster.to_le_bytes());
    put(&mut entry, 28, &(size as u32).to_le_bytes());
    entry
}
