//! Keeps the disks that restores replace. The last one is the snapshot [`NEWEST`], and earlier ones get a number.

use std::path::Path;

use machine_control::failure::{self, Failure};
use machine_store::{Snapshot, Snapshots};

pub(super) const NEWEST: &str = "before-restore";
/// How many earlier disks stay. Without a limit, a script that restores before each test would fill the workstation.
const EARLIER: usize = 5;

/// Calls `replace` with the disk of the snapshot `wanted`, and the path to which it must move the present disk.
pub(super) fn restore(
    all: &Snapshots,
    wanted: &str,
    replace: impl FnOnce(&Path, &Path) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut numbers = Vec::from_iter(all.list()?.iter().filter_map(|snapshot| number_of(&snapshot.name)));
    numbers.sort_unstable();
    let next = numbers.last().map_or(1, |last| last.saturating_add(1));
    let has_earlier = all.find(NEWEST)?.is_some();
    if has_earlier {
        all.rename(NEWEST, &numbered(next))?;
        numbers.push(next);
    }
    let from = all.disk(&if wanted == NEWEST { numbered(next) } else { wanted.to_owned() });
    let old = Snapshot { name: NEWEST.into(), created: super::now(), running: false, size: 0 };
    if let Err(failure) = all.make(&old, |old| replace(&from, old)) {
        if has_earlier {
            failure::warn(all.rename(&numbered(next), NEWEST).map_err(Failure::from));
        }
        return Err(failure);
    }
    if has_earlier {
        eprintln!("note: the former snapshot {NEWEST} is now {}", numbered(next));
    }
    for name in numbers.iter().rev().skip(EARLIER).map(|number| numbered(*number)) {
        eprintln!("note: removing {name}, since only {EARLIER} earlier disks are kept");
        failure::warn(all.remove(&name).map_err(Failure::from));
    }
    Ok(())
}

fn numbered(number: u32) -> String {
    format!("{NEWEST}.{number}")
}

fn number_of(name: &str) -> Option<u32> {
    name.rsplit_once('.')?.1.parse().ok().filter(|number| numbered(*number) == name)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_second_restore_keeps_the_disk_that_the_first_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let all = Snapshots::of(dir.path());
        let disk = dir.path().join("disk");
        let run = |wanted, present: &str| {
            fs::write(&disk, present).unwrap();
            let swap = |from: &Path, old: &Path| {
                fs::rename(&disk, old).and_then(|()| fs::copy(from, &disk)).unwrap();
                Ok(())
            };
            restore(&all, wanted, swap).unwrap();
            fs::read_to_string(&disk).unwrap()
        };
        let read = |name| fs::read_to_string(all.disk(name)).unwrap();
        let clean = Snapshot { name: "clean".into(), created: String::new(), running: false, size: 0 };
        all.make(&clean, |path| machine_store::write_atomic(path, b"clean", 0o600)).unwrap();

        assert_eq!([run("clean", "work"), run("clean", "trial")], ["clean"; 2]);
        restore(&all, "clean", |_, _| Err(Failure::new("the disk is full"))).unwrap_err();
        assert_eq!([read("before-restore.1"), read(NEWEST)], ["work", "trial"]);
        assert_eq!(run(NEWEST, "last"), "trial");
        for _ in 0..EARLIER {
            run("clean", "more");
        }
        assert_eq!(all.list().unwrap().len(), EARLIER + 2);
        assert_eq!(read("before-restore.3"), "last");
    }
}
