//! Compares our `blkid` with util-linux's on image files, with the arguments that kubelet uses before it formats a disk.

use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::Command;

use block_devices::gpt;
use tempfile::NamedTempFile;

const SIZE: u64 = 64 << 20;
const OURS: &[&str] = &[env!("CARGO_BIN_EXE_hostos-userland"), "blkid"];
const REFERENCE: &str = "/usr/sbin/blkid";

/// Returns the exit code and the sorted tags.
fn blkid(program: &[&str], disk: &Path) -> (i32, String) {
    let arguments = "-p -s TYPE -s PTTYPE -s PTUUID -o export".split(' ');
    let output = Command::new(program[0]).args(&program[1..]).args(arguments).arg(disk).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    let mut tags: Vec<&str> = text.split_whitespace().filter(|tag| !tag.starts_with("DEVNAME=")).collect();
    tags.sort_unstable();
    (output.status.code().unwrap(), tags.join(" "))
}

fn disk(pieces: &[(u64, &[u8])]) -> NamedTempFile {
    let disk = NamedTempFile::new().unwrap();
    disk.as_file().set_len(SIZE).unwrap();
    for (offset, bytes) in pieces {
        disk.as_file().write_all_at(bytes, *offset).unwrap();
    }
    disk
}

fn with_gpt(sector_size: u64) -> NamedTempFile {
    let disk = disk(&[(446, &gpt::protective_mbr(SIZE / sector_size))]);
    let id = "0fc63daf-8483-4772-8e79-3d69d8477de4".parse().unwrap();
    let mut entries = gpt::entry(id, id, 2048, 4095, 0, "data");
    entries.resize(gpt::ENTRIES_BYTES, 0);
    for (header, header_at, entries_at) in gpt::headers(id, &entries, SIZE / sector_size, sector_size) {
        disk.as_file().write_all_at(&header, header_at).unwrap();
        disk.as_file().write_all_at(&entries, entries_at).unwrap();
    }
    disk
}

fn with_lvm() -> NamedTempFile {
    let mut label = [b"\x20\0\0\0LVM2 001".as_slice(), &[b'a'; 32]].concat();
    label.resize(512 - 20, 0);
    let shift = |crc: u32, _| (crc >> 1) ^ ((crc & 1) * 0xedb8_8320);
    let checksum = label.iter().fold(0xf597_a6cf, |crc, byte| (0..8).fold(crc ^ u32::from(*byte), shift));
    disk(&[(512, b"LABELONE\x01"), (528, &checksum.to_le_bytes()), (532, &label)])
}

fn formatted(program: &str) -> NamedTempFile {
    let disk = disk(&[]);
    assert!(Command::new(program).arg(disk.path()).output().unwrap().status.success(), "{program}");
    disk
}

#[test]
fn tables_and_formats_are_named_as_in_util_linux() {
    let programs = [REFERENCE, "/sbin/mkfs.ext4", "/sbin/mkfs.vfat"];
    if let Some(missing) = programs.iter().find(|program| !Path::new(program).exists()) {
        return must_run::skip(format!("needs {missing}"));
    }
    let partition = [0x80, 0, 0, 0, 0x83, 0, 0, 0, 0, 8, 0, 0, 0, 8, 0, 0];
    for (disk, expected) in [
        (disk(&[]), ""),
        (with_gpt(512), "PTTYPE=gpt"),
        (disk(&[(440, b"disk"), (446, &partition), (510, &[0x55, 0xaa])]), "PTTYPE=dos"),
        (disk(&[(446, &gpt::protective_mbr(SIZE / 512))]), "PTTYPE=PMBR"),
        (with_lvm(), "TYPE=LVM2_member"),
        (disk(&[(0, b"bluestore block device")]), "TYPE=ceph_bluestore"),
        (formatted(programs[1]), "TYPE=ext4"),
        (formatted(programs[2]), "TYPE=vfat"),
    ] {
        let reference = blkid(&[REFERENCE], disk.path());
        assert!(reference.1.starts_with(expected), "{expected}: {reference:?}");
        assert_eq!(blkid(OURS, disk.path()), reference);
    }
}

#[test]
fn what_is_unknown_or_unreadable_is_not_blank() {
    for offset in [0, 1 << 20, 4 << 20, SIZE - (1 << 20), SIZE - 1] {
        assert_eq!(blkid(OURS, disk(&[(offset, b"x")]).path()), (0, "TYPE=unknown".into()), "{offset}");
    }
    // util-linux assumes that a file has sectors of 512 bytes.
    assert!(blkid(OURS, with_gpt(4096).path()).1.starts_with("PTTYPE=gpt"));
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(blkid(OURS, dir.path()).0, 4);
    assert_eq!(blkid(OURS, &dir.path().join("missing")).0, 2);
}
