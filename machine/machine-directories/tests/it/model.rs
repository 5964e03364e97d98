//! Tests random operations from both the workstation and the machine. `SHARE_SEEDS=n` runs more histories. A failure
//! prints its seed and steps.

use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt as _, lchown, symlink};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use crate::mounted::{Mounted, USER, as_user};

#[derive(Clone, Debug)]
enum Op {
    Write(u8, usize),
    Append(u8),
    Patch(u8, u64),
    Truncate(u64),
    Mkdir,
    Symlink(u8),
    Link(PathBuf),
    Rename(PathBuf),
    Unlink,
    Rmdir,
    Chmod(u32),
    Chown(u32),
    Read,
    List,
}

/// Returns the paths to operate on. There are few, so that operations collide.
fn paths() -> Vec<PathBuf> {
    ["a", "b", "c", "d", "a/a", "a/b", "b/a", "b/b", "a/a/a", "b/a/a"].map(PathBuf::from).into()
}

fn random(rng: &mut StdRng, is_machine: bool) -> (PathBuf, Op) {
    let [path, other] = [(); 2].map(|()| paths().choose(rng).expect("paths").clone());
    let modes: &[u32] =
        if is_machine { &[0, 0o201, 0o444, 0o555, 0o4711, 0o755, 0o777] } else { &[0o640, 0o750] };
    let op = match rng.random_range(0..if is_machine { 19 } else { 16 }) {
        0 | 1 => Op::Write(rng.random(), *[0, 10, 10, 9000].choose(rng).expect("sizes")),
        2 => Op::Append(rng.random()),
        3 => Op::Patch(rng.random(), rng.random_range(0..20)),
        4 => Op::Truncate(rng.random_range(0..5000)),
        5..=7 => Op::Mkdir,
        8 => Op::Symlink(rng.random()),
        9 => Op::Link(other),
        10 | 11 => Op::Rename(other),
        12 | 13 => Op::Unlink,
        14 => Op::Rmdir,
        15 => Op::Chmod(*modes.choose(rng).expect("modes")),
        16 => Op::Chown(*[0, 5, USER, USER].choose(rng).expect("owners")),
        17 => Op::Read,
        _ => Op::List,
    };
    (path, op)
}

/// Applies an operation and returns its error number, if any.
fn apply(top: &Path, (path, op): &(PathBuf, Op)) -> Option<i32> {
    let path = top.join(path);
    let mut options = File::options();
    let options = options.write(true).mode(0o644);
    let mut run = || -> io::Result<()> {
        match op {
            Op::Write(byte, size) => {
                options.create(true).truncate(true).open(&path)?.write_all(&vec![*byte; *size])
            }
            Op::Append(byte) => options.append(true).open(&path)?.write_all(&[*byte; 3]),
            Op::Patch(byte, offset) => options.open(&path)?.write_all_at(&[*byte], *offset),
            Op::Truncate(size) => options.open(&path)?.set_len(*size),
            Op::Mkdir => fs::DirBuilder::new().mode(0o755).create(&path),
            Op::Symlink(target) => symlink(format!("nowhere/{target}"), &path),
            Op::Link(old) => fs::hard_link(top.join(old), &path),
            Op::Rename(old) => fs::rename(top.join(old), &path),
            Op::Unlink => fs::remove_file(&path),
            Op::Rmdir => fs::remove_dir(&path),
            Op::Chmod(mode) => fs::set_permissions(&path, Permissions::from_mode(*mode)),
            Op::Chown(id) => lchown(&path, Some(*id), Some(*id)),
            Op::Read => fs::read(&path).map(drop),
            Op::List => fs::read_dir(&path).map(|entries| entries.for_each(drop)),
        }
    };
    run().err().map(|error| error.raw_os_error().expect("from the system"))
}

/// Describes the files under `top`. Reads all attributes before any contents, because opening a file or listing a
/// directory refreshes the attributes that the machine has cached.
fn state(top: &Path, more: fn(&fs::Metadata) -> String) -> Vec<String> {
    let attributes = |path: &PathBuf| {
        let describe = |it: fs::Metadata| {
            format!(
                "{:?} {} links {} bytes {}",
                it.mode() >> 12,
                it.nlink(),
                if it.is_dir() { 0 } else { it.len() },
                more(&it)
            )
        };
        format!(
            "{path:?}: {:?}",
            top.join(path).symlink_metadata().map(describe).map_err(|error| error.kind())
        )
    };
    let content = |path: &PathBuf| {
        let names = fs::read_dir(top.join(path)).into_iter().flatten().flatten();
        let mut names: Vec<_> = names.map(|entry| entry.file_name()).collect();
        names.sort();
        let bytes = fs::read(top.join(path)).unwrap_or_default();
        let sum = bytes.iter().fold(0u32, |sum, byte| sum.wrapping_mul(31).wrapping_add(u32::from(*byte)));
        format!("{path:?}: {names:?} {sum} {:?}", fs::read_link(top.join(path)).ok())
    };
    let all = [paths(), vec![".".into()]].concat();
    as_user(0, || all.iter().map(attributes).chain(all.iter().map(content)).collect())
}

#[track_caller]
fn assert_same(seen: &[String], expected: &[String], history: &[String]) {
    let differences: Vec<_> = seen.iter().zip(expected).filter(|(seen, expected)| seen != expected).collect();
    assert!(
        differences.is_empty(),
        "{}\nseen, expected: {differences:#?}",
        history[history.len().saturating_sub(40)..].join("\n")
    );
}

fn seeds() -> Range<u64> {
    0..std::env::var("SHARE_SEEDS").map_or(3, |count| count.parse().expect("a number"))
}

/// Makes the machine look up a hard link that the workstation created. Creating a link causes no event for the file's
/// other names, so the machine would otherwise not notice the change under those names.
fn show_link(dir: &Mounted, there: &Path, (path, op): &(PathBuf, Op)) {
    if matches!(op, Op::Link(_)) {
        dir.settle();
        let _ = as_user(0, || there.join(path).symlink_metadata());
    }
}

#[test]
fn a_share_behaves_like_a_local_directory() {
    let Some(dir) = Mounted::virtiofs() else { return };
    for seed in seeds() {
        let mut rng = StdRng::seed_from_u64(seed);
        let name = seed.to_string();
        let here = dir.here(&name);
        let there = dir.there(&name);
        let local = dir.beside(&name);
        let mut history = Vec::new();
        dir.change(&format!("mkdir {name}"));
        for _ in 0..300 {
            let user = *[None, None, Some(0), Some(USER)].choose(&mut rng).expect("sides");
            let step = random(&mut rng, user.is_some());
            history.push(format!("seed {seed}: {user:?} {step:?}"));
            if let Some(user) = user {
                dir.settle();
                let [seen, expected] =
                    [&there, &local].map(|top| format!("{:?}", as_user(user, || apply(top, &step))));
                assert_same(&[seen], &[expected], &history);
            } else if apply(&here, &step).is_none() {
                // On the workstation every file is the user's, whoever owns it on the machine.
                as_user(0, || {
                    let is_new = local.join(&step.0).symlink_metadata().is_err();
                    assert_eq!(apply(&local, &step), None);
                    if is_new && !matches!(step.1, Op::Link(_) | Op::Rename(_)) {
                        apply(&local, &(step.0.clone(), Op::Chown(USER)));
                    }
                });
                show_link(&dir, &there, &step);
            }
            if rng.random_ratio(1, 4) {
                dir.settle();
                let rights = |it: &fs::Metadata| format!("{:o} {}:{}", it.mode(), it.uid(), it.gid());
                assert_same(&state(&there, rights), &state(&local, rights), &history);
            }
        }
    }
}

/// Checks that the machine's cache is correct in the end when both sides change files at once. The machine does not
/// wait for replays in this test, so its calls may fail or act on other files than intended.
#[test]
fn the_cache_is_right_after_both_sides_raced() {
    let Some(dir) = Mounted::virtiofs() else { return };
    for seed in seeds() {
        let mut rng = StdRng::seed_from_u64(seed);
        let name = seed.to_string();
        let here = dir.here(&name);
        let there = dir.there(&name);
        let mut history = Vec::new();
        dir.change(&format!("mkdir {name}"));
        for _ in 0..25 {
            for _ in 0..rng.random_range(1..40) {
                let is_machine = rng.random_ratio(1, 3);
                let step = random(&mut rng, is_machine);
                let error =
                    if is_machine { as_user(0, || apply(&there, &step)) } else { apply(&here, &step) };
                if error.is_none() || is_machine {
                    history.push(format!("seed {seed}: machine={is_machine} {step:?} {error:?}"));
                    show_link(&dir, &there, &step);
                }
                if rng.random_ratio(1, 12) {
                    std::thread::sleep(Duration::from_millis(3));
                }
            }
            dir.settle();
            let identity =
                |it: &fs::Metadata| format!("inode {} at {}.{}", it.ino(), it.mtime(), it.mtime_nsec());
            assert_same(&state(&there, identity), &state(&here, identity), &history);
            history.push("compared".into());
        }
    }
}
