//! Fuzzes the extraction of layers, build contexts and `docker cp` archives. Nothing outside the target may change.
#![no_main]

use std::os::fd::AsFd as _;
use std::{fs, io};

use engine_image::archive::{ExtractOptions, NoWatch, Reader, extract};

/// Repairs the checksums of the tar headers. Otherwise every header that the fuzzer has mutated would be rejected for
/// its checksum.
fn with_checksums(archive: &[u8]) -> Vec<u8> {
    let mut archive = archive.to_vec();
    for header in archive.chunks_exact_mut(512).filter(|block| block[257..262] == *b"ustar") {
        header[148..156].fill(b' ');
        let sum: u32 = header.iter().copied().map(u32::from).sum();
        header[148..155].copy_from_slice(format!("{sum:06o}\0").as_bytes());
    }
    archive
}

fn run(archive: &[u8]) -> io::Result<()> {
    let dir = tempfile::tempdir()?;
    let root = dir.path().join("root");
    let outside = dir.path().join("o");
    fs::create_dir(&root)?;
    fs::write(&outside, "outside")?;
    let layer = archive.len() & 1 == 0;
    let rooted = archive.len() & 2 == 0;
    let options = ExtractOptions { layer, rooted, most_bytes: 1 << 20, ..ExtractOptions::default() };
    let archive = with_checksums(archive);
    let _ = extract(fs::File::open(root)?.as_fd(), &mut Reader::new(&archive[..], NoWatch), &options);
    assert_eq!((fs::read_to_string(outside)?.as_str(), fs::read_dir(&dir)?.count()), ("outside", 2));
    Ok(())
}

libfuzzer_sys::fuzz_target!(|archive: &[u8]| run(archive).expect("the directory is set up"));
