//! FAT16 volumes that are written once, with contiguous files and 8.3 names.
//!
//! A general FAT library would choose the order of its writes itself. This module writes the boot sector separately, so
//! that a volume does not exist until it is complete. It also knows each file's position on the disk.

use std::io;

use crate::medium::put;
use crate::{DiskError, Extent, Medium};

/// The number of clusters in every volume. The fixed count makes a volume FAT16 at any size.
const CLUSTERS: u64 = 8192;
/// The size in bytes of each metadata region: the reserved sectors, each allocation table and the root directory.
const REGION: u64 = 2 * CLUSTERS;
const FIRST_CLUSTER: u64 = 2;
const ENTRY: usize = 32;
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

    /// Locates a file by its path.
    pub(crate) fn find_below(self, medium: &impl Medium, path: &[&str]) -> io::Result<Option<Extent>> {
        let mut found = Extent { start: self.region(3), size: REGION };
        for name in path {
            // The entry of a directory states no size.
            let listing =
                medium.read_at(found.size.max(self.cluster_size().min(REGION)) as usize, found.start)?;
            let name = short_name(name);
            let Some(entry) = listing.chunks_exact(ENTRY).find(|entry| entry.starts_with(name.as_bytes()))
            else {
                return Ok(None);
            };
            found = Extent {
                start: self.offset_of(u16::from_le_bytes([entry[26], entry[27]]).into()),
                size: u32::from_le_bytes([entry[28], entry[29], entry[30], entry[31]]).into(),
            };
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
        self.replace(medium, &[name], bytes).map(drop)
    }

    /// Replaces a file if its content differs from `bytes`, and returns whether the file was replaced. The new content
    /// is written to unused clusters. It takes effect when the sector with the file's directory entry is written. The
    /// old content is zeroed afterwards.
    pub(crate) fn replace(
        self,
        medium: &mut impl Medium,
        path: &[&str],
        bytes: &[u8],
    ) -> Result<bool, DiskError> {
        let mut cluster = 0;
        let mut size = 0;
        let mut sector = Vec::new();
        let mut sector_offset = 0;
        let mut at = 0;
        for name in path {
            // The directories of a boot disk fit in one sector.
            sector_offset = if cluster == 0 { self.region(3) } else { self.offset_of(cluster) };
            sector = medium.read_at(512, sector_offset)?;
            let found = sector.chunks(ENTRY).position(|entry| entry.starts_with(short_name(name).as_bytes()));
            at = found.ok_or(DiskError::NotInstalled)? * ENTRY;
            let entry = &sector[at..];
            cluster = u16::from_le_bytes([entry[26], entry[27]]).into();
            size = u32::from_le_bytes([entry[28], entry[29], entry[30], entry[31]]) as usize;
        }
        if size == bytes.len() && medium.read_at(size, self.offset_of(cluster))? == bytes {
            return Ok(false);
        }
        let stored = medium.read_at(REGION as usize, self.region(1))?;
        let mut table: Vec<_> = stored.chunks(2).map(|next| u16::from_le_bytes([next[0], next[1]])).collect();
        table.truncate(table.iter().rposition(|next| *next != 0).map_or(0, |last| last + 1));
        let mut plan = Plan { volume: self, table, writes: Vec::new() };
        let first = plan.allocate(bytes.len() as u64)?;
        medium.write_at(bytes, self.offset_of(first.into()))?;
        plan.write_tables(medium)?;
        put(&mut sector, at + 26, &first.to_le_bytes());
        put(&mut sector, at + 28, &(bytes.len() as u32).to_le_bytes());
        medium.commit(&sector, sector_offset)?;
        // Free the old clusters. The loop stops at the end-of-chain marker, whose value is beyond the table, or at a
        // cluster that is already free.
        while cluster >= FIRST_CLUSTER
            && let Some(next) = plan.table.get_mut(cluster as usize)
        {
            if *next != 0 && self.offset_of(cluster) < self.extent.end() {
                medium.write_at(&vec![0; self.cluster_size() as usize], self.offset_of(cluster))?;
            }
            cluster = std::mem::take(next).into();
        }
        plan.write_tables(medium)?;
        medium.sync()?;
        Ok(true)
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

    /// Allocates a chain of clusters for `size` bytes, and returns the first cluster. An empty file has no clusters.
    fn allocate(&mut self, size: u64) -> Result<u16, DiskError> {
        let first = self.table.len() as u64;
        let end = first + size.div_ceil(self.volume.cluster_size());
        if end > CLUSTERS || self.volume.offset_of(end) > self.volume.extent.end() {
            return Err(DiskError::TooLarge(self.volume.extent.size));
        }
        self.table.extend((first + 1..=end).map(|next| if next == end { END_OF_CHAIN } else { next as u16 }));
        Ok(if size == 0 { 0 } else { first as u16 })
    }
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
