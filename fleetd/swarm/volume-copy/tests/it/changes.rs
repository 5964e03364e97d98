//! Later passes: they copy little, and miss nothing.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::{Trees, let_changes_settle};

#[test]
fn only_changed_files_and_blocks_are_copied() {
    let Some(mut trees) = Trees::new() else { return };
    trees.shell("cd source; mkdir d; echo one > d/small; echo two > other; head -c 4M /dev/urandom > large");
    trees.shell("ln source/large source/d/link");
    let_changes_settle();
    assert_eq!(trees.pass().written_bytes, (4 << 20) + 8);
    assert_eq!(trees.pass().changed_entries, 0);

    // The size and the mtime stay as they were.
    trees.shell("cd source; touch -r d/small ../time; echo two > d/small; touch -r ../time d/small");
    trees.shell("printf x | dd of=source/large bs=1 seek=3000000 conv=notrunc status=none");
    trees.shell("fallocate --punch-hole -o 1M -l 1M source/large");
    let summary = trees.pass();
    assert_eq!((summary.changed_entries, summary.written_bytes), (3, (64 << 10) + 4));
    assert_eq!(trees.shell("du -k copy/large | cut -f1"), "3072\n");

    trees.restart();
    assert_eq!(trees.pass().written_bytes, 8);
    trees.shell("rm -r copy; mkdir copy");
    assert_eq!(trees.pass().written_bytes, (3 << 20) + 8);
}

#[test]
fn a_recent_ctime_is_not_trusted() {
    let Some(mut trees) = Trees::new() else { return };
    let file = trees.path("source/file");
    test_kit::eventually(
        "two passes within a second of a change",
        std::time::Duration::from_secs(60),
        || {
            fs::write(&file, "one").unwrap();
            trees.try_pass().unwrap();
            trees.try_pass().unwrap().changed_entries == 1
        },
    );
}

#[test]
fn writes_through_a_memory_mapping_are_noticed() {
    const WRITER: &str = "import mmap, sys
file = open(sys.argv[1], 'r+b')
pages = mmap.mmap(file.fileno(), 0)
while line := sys.stdin.readline():
    pages[0] = int(line)
    print(flush=True)";
    let Some(mut trees) = Trees::new() else { return };
    trees.shell("head -c 8192 /dev/zero > source/mapped");
    let mut python = Command::new("python3");
    python.args(["-c", WRITER]).arg(trees.path("source/mapped"));
    let mut writer = python.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut answers = BufReader::new(writer.stdout.take().unwrap()).lines();
    let mut write = |byte: u8| {
        writeln!(writer.stdin.as_ref().unwrap(), "{byte}").unwrap();
        answers.next().unwrap().unwrap();
    };
    write(1);
    let_changes_settle();
    trees.pass();
    write(2);
    trees.pass();
    writer.wait().unwrap();
}

#[test]
fn random_changes_during_and_between_interrupted_passes_are_all_copied() {
    let Some(mut trees) = Trees::new() else { return };
    let number = |name, default| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    let seed = number("COPY_SEED", rand::random());
    println!("COPY_SEED={seed}");
    let mut random = StdRng::seed_from_u64(seed);
    let source = trees.path("source");
    for round in 0..number("COPY_ROUNDS", 3) {
        let mut concurrent = StdRng::from_rng(&mut random);
        std::thread::scope(|scope| {
            let changes = scope.spawn(|| (0..1500).for_each(|_| change(&source, &mut concurrent)));
            while !changes.is_finished() {
                trees.try_pass().unwrap();
            }
        });
        let_changes_settle();
        trees.pass();
        for _ in 0..8 {
            (0..random.random_range(1..20)).for_each(|_| change(&source, &mut random));
            let limit = 1 << random.random_range(4..20);
            if let Err(error) = trees.broken_pass(random.random_range(0..limit)) {
                assert!(!error.is_permanent(), "{error:?}");
            }
        }
        if round % 3 == 2 {
            trees.restart();
        }
        trees.pass();
    }
}

/// Makes one random change among a few names. Many attempts fail, for example for lack of a directory.
fn change(root: &Path, random: &mut StdRng) {
    let mut path = || {
        let depth = random.random_range(1..=3);
        (0..depth).fold(root.to_owned(), |path, _| path.join(["a", "b", "c", "d"][random.random_range(0..4)]))
    };
    let one = path();
    let other = path();
    let open = || fs::File::options().write(true).create(true).truncate(false).open(&one);
    let offset = random.random_range(0..600_000);
    let length = random.random_range(1..150_000);
    let _ = match random.random_range(0..16) {
        0..3 => fs::create_dir_all(&one),
        3..7 => open().and_then(|file| file.write_all_at(&vec![random.random(); length], offset)),
        7 => open().and_then(|file| file.set_len(offset)),
        8 => open().and_then(|file| {
            let flags = rustix::fs::FallocateFlags::PUNCH_HOLE | rustix::fs::FallocateFlags::KEEP_SIZE;
            Ok(rustix::fs::fallocate(file, flags, offset, length as u64)?)
        }),
        9..12 => fs::hard_link(&one, &other),
        12 => fs::rename(&one, &other),
        13 => fs::remove_file(&one),
        14 if offset % 4 == 0 => fs::remove_dir_all(&one),
        14 => std::os::unix::fs::lchown(&one, Some(offset as u32), None),
        _ => std::os::unix::fs::symlink("missing/target", &one),
    };
}
