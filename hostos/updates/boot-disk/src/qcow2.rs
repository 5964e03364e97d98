//! A qcow2 disk (version 3, clusters of 64 KiB), written without qemu-img.
//!
//! Layout: header, refcount table, one refcount block, the first-level table, the second-level tables,
//! and the clusters that were written to. Everything else is unallocated and reads as zeroes.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use crate::medium::CLUSTER;
use crate::{Medium as _, MemoryDisk};

const CLUSTER_BITS: u32 = CLUSTER.ilog2();
/// The number of clusters that one second-level table maps.
const PER_TABLE: usize = CLUSTER / 8;
/// The number of clusters that the refcount block covers.
const COUNTED: usize = CLUSTER / 2;
const HEADER_LENGTH: u32 = 104;
/// The flag that marks a table entry as the only reference to its cluster.
const SOLE: u64 = 1 << 63;

impl MemoryDisk {
    /// The disk as a qcow2 file. Fails if more than about 2 GiB were written.
    pub fn into_qcow2(self) -> io::Result<Vec<u8>> {
        let entries = self.size().div_ceil((PER_TABLE * CLUSTER) as u64).max(1) as usize;
        let tables: BTreeSet<usize> = self.written.keys().map(|cluster| cluster / PER_TABLE).collect();
        let first_table = 3 + (entries * 8).div_ceil(CLUSTER);
        let first_data = first_table + tables.len();
        let clusters = first_data + self.written.len();
        if clusters > COUNTED {
            return Err(io::Error::other("too much is written to a disk that is to start almost empty"));
        }
        let mut image = Vec::with_capacity(clusters * CLUSTER);
        image.extend(header(self.size(), entries));
        image.resize(first_data * CLUSTER, 0);
        let mut put = |at: usize, cluster: usize, flags: u64| {
            let entry = (cluster * CLUSTER) as u64 | flags;
            image[at..at + 8].copy_from_slice(&entry.to_be_bytes());
        };
        put(CLUSTER, 2, 0);
        let mut table_of = BTreeMap::new();
        for (at, table) in (first_table..).zip(tables) {
            put(3 * CLUSTER + 8 * table, at, SOLE);
            table_of.insert(table, at);
        }
        for (at, cluster) in (first_data..).zip(self.written.keys()) {
            put(table_of[&(cluster / PER_TABLE)] * CLUSTER + 8 * (cluster % PER_TABLE), at, SOLE);
        }
        for count in image[2 * CLUSTER..][..2 * clusters].as_chunks_mut::<2>().0 {
            count.copy_from_slice(&1u16.to_be_bytes());
        }
        self.written.into_values().for_each(|cluster| image.extend_from_slice(&cluster));
        Ok(image)
    }
}

fn header(size: u64, entries: usize) -> Vec<u8> {
    let mut header = Vec::with_capacity(HEADER_LENGTH as usize);
    header.extend(b"QFI\xfb");
    header.extend(3u32.to_be_bytes());
    header.extend(0u64.to_be_bytes()); // backing file: none
    header.extend(0u32.to_be_bytes());
    header.extend(CLUSTER_BITS.to_be_bytes());
    header.extend(size.to_be_bytes());
    header.extend(0u32.to_be_bytes()); // encryption: none
    header.extend((entries as u32).to_be_bytes());
    header.extend((3 * CLUSTER as u64).to_be_bytes()); // first-level table
    header.extend((CLUSTER as u64).to_be_bytes()); // refcount table
    header.extend(1u32.to_be_bytes()); // its clusters
    header.extend(0u32.to_be_bytes()); // snapshots
    header.extend(0u64.to_be_bytes());
    header.extend(0u64.to_be_bytes()); // incompatible features
    header.extend(0u64.to_be_bytes()); // compatible
    header.extend(0u64.to_be_bytes()); // autoclear
    header.extend(4u32.to_be_bytes()); // refcounts of 16 bits
    header.extend(HEADER_LENGTH.to_be_bytes());
    header
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::os::unix::fs::FileExt;
    use std::path::Path;
    use std::process::Command;

    use ext4_format::Device as _;

    use super::*;

    /// Runs qemu-img and returns its output, or `None` if it is not installed.
    fn qemu_img(words: &[&str], path: &Path) -> Option<String> {
        match Command::new("qemu-img").args(words).arg(path).output() {
            Ok(output) => {
                let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
                assert!(output.status.success(), "{stdout}{}", String::from_utf8_lossy(&output.stderr));
                Some(stdout)
            }
            Err(error) => {
                must_run::skip(format_args!("qemu-img does not run: {error}"));
                None
            }
        }
    }

    #[test]
    fn qemu_finds_no_fault_in_a_disk() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("disk.qcow2");
        for size in [1, 20_000_000_000, 9 << 40] {
            for offsets in [vec![], vec![0, size / 2, size - 1]] {
                let mut disk = MemoryDisk::new(size);
                for offset in offsets {
                    disk.write_at(b"x", offset).expect("written");
                }
                std::fs::write(&path, disk.into_qcow2().expect("an image")).expect("written");
                let Some(stdout) = qemu_img(&["check"], &path) else { return };
                assert!(stdout.contains("No errors"), "{size}: {stdout}");
                let info = qemu_img(&["info", "--output=json"], &path).expect("it ran before");
                let virtual_size = format!("\"virtual-size\": {}", size.next_multiple_of(512));
                assert!(info.contains(&virtual_size), "{info}");
            }
        }
    }

    #[test]
    fn qemu_reads_what_was_written_where_it_was_written() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("disk.qcow2");
        let raw = dir.path().join("disk.raw");
        // The writes cross the end of a cluster and the end of a second-level table. Each also overwrites earlier data.
        let writes = [(CLUSTER as u64 - 3, b"abcdef"), ((PER_TABLE * CLUSTER) as u64 - 2, b"ghijkl")];
        let mut disk = MemoryDisk::new(1 << 30);
        for (offset, bytes) in writes {
            disk.write_at(b"......", offset).expect("written");
            disk.write_at(bytes, offset).expect("written");
        }
        std::fs::write(&path, disk.into_qcow2().expect("an image")).expect("written");
        let from = path.to_str().expect("a plain path");
        if qemu_img(&["convert", "-O", "raw", from], &raw).is_none() {
            return;
        }
        let raw = File::open(raw).expect("converted");
        for (offset, bytes) in writes {
            let mut found = [9; 8];
            raw.read_exact_at(&mut found, offset - 1).expect("read");
            assert_eq!((found[0], &found[1..7], found[7]), (0, &bytes[..], 0));
        }
    }
}
