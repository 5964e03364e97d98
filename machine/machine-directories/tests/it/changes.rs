//! Tests how changes on the workstation appear on the machine, including file contents, events and bursts of changes.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use nix::sys::inotify::{AddWatchFlags, InitFlags, Inotify};

use crate::mounted::{Mounted, bind, sh};

#[test]
fn an_open_sees_new_content_of_the_same_size_and_time() {
    for dir in Mounted::each(false) {
        sh(&dir.here, "seq 10000 19999 > v1; seq 20000 29999 > v2; touch -r v1 v2");
        for version in ["v1", "v2", "v1"] {
            sh(&dir.here, &format!("cp -p {version} f"));
            assert!(fs::read(dir.there("f")).expect("read") == fs::read(dir.here(version)).expect("read"));
        }
    }
}

#[test]
fn open_files_and_mappings_see_changes() {
    let Some(dir) = Mounted::virtiofs() else { return };
    dir.change("head -c 200 /dev/zero > f");
    let file = File::open(dir.there("f")).expect("open");
    let mut byte = [9];
    file.read_exact_at(&mut byte, 50).expect("read");
    dir.change("printf a | dd of=f bs=1 seek=50 conv=notrunc");
    file.read_exact_at(&mut byte, 50).expect("read");
    assert_eq!(&byte, b"a");
    let script = r#"python3 -S - <<'END'
import mmap, time
with open("f", "r+b") as there, mmap.mmap(there.fileno(), 0) as mapped:
    assert mapped[100] == 0
    with open("../here/f", "r+b") as here:
        here.seek(100); here.write(b"h")
    limit = time.time() + 20
    while mapped[100] == 0 and time.time() < limit: time.sleep(0.01)
    mapped[0] = ord("m")
END"#;
    sh(&dir.there, script);
    let content = fs::read(dir.here("f")).expect("read");
    assert_eq!([content[0], content[50], content[100]], *b"mah");
}

/// Watches a directory, a file and a subdirectory with inotify, runs `change`, and returns the kinds and names of the
/// resulting events.
fn events(dir: &Path, change: impl FnOnce()) -> Vec<String> {
    let inotify = Inotify::init(InitFlags::IN_NONBLOCK | InitFlags::IN_CLOEXEC).expect("inotify");
    let reads = AddWatchFlags::IN_OPEN | AddWatchFlags::IN_ACCESS | AddWatchFlags::IN_CLOSE_NOWRITE;
    for name in [".", "watched", "unlisted"] {
        inotify.add_watch(&dir.join(name), AddWatchFlags::IN_ALL_EVENTS - reads).expect("watched");
    }
    change();
    let all = std::iter::from_fn(|| inotify.read_events().ok()).flatten();
    let mut all: Vec<_> =
        all.map(|event| format!("{:?} {:?} {:?}", event.wd, event.name, event.mask)).collect();
    all.sort();
    all.dedup();
    all
}

#[test]
fn events_are_those_of_a_local_directory() {
    let Some(dir) = Mounted::virtiofs() else { return };
    let local = dir.beside("local");
    let start = "mkdir unlisted; echo 1 > watched";
    sh(&local, start);
    dir.change(start);
    for script in [
        "echo 1 > f",
        "echo 2 >> f",
        "chmod 600 f",
        "mv f g",
        "mkdir d",
        "mv d e",
        "ln -s g l",
        "echo 1 > unlisted/new",
        "mv g unlisted",
        "rm l unlisted/g; rmdir e",
        "echo 2 > watched",
        "echo 3 > watched~; mv watched~ watched",
        "touch brief; rm brief",
    ] {
        let expected = events(&local, || drop(sh(&local, script)));
        assert_eq!(events(&dir.there, || dir.change(script)), expected, "{script}");
    }
    let own = |dir: &Path| drop(sh(dir, "echo 1 > own; mv own own2; chmod 400 own2"));
    let seen = events(&dir.there, || {
        own(&dir.there);
        dir.settle();
    });
    assert_eq!(seen, events(&local, || own(&local)));
}

#[test]
fn the_machines_own_changes_are_not_replayed() {
    let Some(dir) = Mounted::virtiofs() else { return };
    let inotify = Inotify::init(InitFlags::IN_NONBLOCK | InitFlags::IN_CLOEXEC).expect("inotify");
    inotify.add_watch(&dir.there, AddWatchFlags::IN_ALL_EVENTS).expect("watched");
    fs::write(dir.there("f"), "1").expect("written");
    fs::rename(dir.there("f"), dir.there("g")).expect("renamed");
    inotify.read_events().expect("the kernel's own");
    dir.settle();
    assert!(inotify.read_events().is_err());
}

#[test]
fn a_mounted_directory_follows_its_renames() {
    for dir in Mounted::each(false) {
        let bound = dir.beside("bound");
        sh(&dir.here, "mkdir -p a/b; echo 0 > a/b/f");
        bind(&dir.there("a/b"), &bound);
        for (round, (script, place)) in
            [("mv a c", "c/b"), ("mv c/b b", "b"), ("mkdir -p new/er; mv b new/er", "new/er/b")]
                .into_iter()
                .enumerate()
        {
            sh(&dir.here, &format!("{script}; echo {round} > {place}/f"));
            dir.server.iter().for_each(|_| dir.settle());
            assert_eq!(sh(&bound, &format!("cat f; touch {round}")), format!("{round}\n"), "{script}");
            assert!(dir.here(&format!("{place}/{round}")).exists());
        }
        sh(&dir.here, "mv new/er/b ../outside");
        assert!(
            fs::read(bound.join("f")).is_err() && fs::write(bound.join("g"), "").is_err(),
            "it left the share"
        );
    }
}

#[test]
fn a_burst_ends_in_a_correct_cache() {
    let Some(dir) = Mounted::virtiofs() else { return };
    dir.change("mkdir -p d/e many; echo 1 | tee f gone d/f d/e/f");
    let probe =
        "for f in f gone new d/f d/e/f moved/f; do stat -c '%n %s %a' $f || echo no; done; ls . many | cksum";
    assert_eq!(sh(&dir.there, probe), sh(&dir.here, probe));
    let open = File::open(dir.there("f")).expect("open");
    open.read_exact_at(&mut [0], 0).expect("read");
    // These changes overflow the queue, so the last ones are found by comparison.
    dir.change(
        "cd many; seq 6000 | xargs touch; cd ..; echo 2 > f; rm gone; touch new; chmod 600 d/f; mv d/e moved",
    );
    let mut byte = [0];
    open.read_exact_at(&mut byte, 0).expect("read");
    assert_eq!(&byte, b"2");
    assert_eq!(sh(&dir.there, probe), sh(&dir.here, probe));
}
