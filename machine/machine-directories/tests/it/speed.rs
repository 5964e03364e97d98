//! Counts the round trips that a source tree costs, and checks that caching hides no change.

use std::{
    fs,
    sync::atomic::Ordering,
    thread::sleep,
    time::{Duration, Instant},
};

use crate::mounted::{Mounted, Transport, as_user, sh};

/// Set `FILES=20000` to run at full size.
#[test]
fn a_source_tree_takes_few_round_trips() {
    for dir in Mounted::each(false) {
        let files = std::env::var("FILES").map_or(400, |count| count.parse().expect("a number"));
        for number in 0..files {
            let directory = dir.here(&format!("tree/d{}", number / 100));
            fs::create_dir_all(&directory).expect("made");
            fs::write(
                directory.join(format!("file{number}.rs")),
                format!("{number}\n").repeat(number % 1000),
            )
            .expect("written");
        }
        sh(&dir.here, "find tree -type f > list; tar cf ../tree.tar tree");
        // The long pause lets one-second cache entries expire, so that they do not count as saved round trips.
        for (script, pause, over_virtiofs, over_serial) in [
            ("find tree -type f -printf '%s\\n' | cksum", 100, 10, 10),
            ("xargs stat -c %s < list | cksum", 1100, 3, 3),
            ("find tree -type f -printf '%s\\n' | cksum", 0, 5, 5),
            ("grep -rc 7 tree | cksum", 0, 210, 115),
            ("xargs cat < list | cksum", 0, 205, 105),
            ("xargs cat < list | cksum", 0, 105, 105),
        ] {
            sleep(Duration::from_millis(pause));
            dir.round_trips.store(0, Ordering::Relaxed);
            assert_eq!(sh(&dir.there, script), sh(&dir.here, script));
            let count = dir.round_trips.load(Ordering::Relaxed);
            println!("{script}: {count} round trips for {files} files");
            let per_hundred_files = if dir.server.is_some() { over_virtiofs } else { over_serial };
            assert!(count <= files / 100 * per_hundred_files, "{script}: {count}");
        }
        // Over virtiofs, Linux 6.18 reads one more extended attribute for each file: the directory's ACL before it
        // removes a file, and the file's capabilities before it changes the file.
        for (script, over_virtiofs, over_serial) in
            [("rm -r tree", 320, 220), ("tar xf ../tree.tar", 920, 820)]
        {
            let per_hundred_files = if dir.server.is_some() { over_virtiofs } else { over_serial };
            dir.round_trips.store(0, Ordering::Relaxed);
            as_user(0, || sh(&dir.there, script));
            let count = dir.round_trips.load(Ordering::Relaxed);
            println!("{script}: {count} round trips for {files} files");
            assert!(count <= files / 100 * per_hundred_files, "{script}: {count}");
        }
    }
}

#[test]
fn over_a_serial_port_cached_names_and_attributes_follow_the_workstation() {
    let Some(dir) = Mounted::new(Transport::Serial, false) else { return };
    // The probe neither lists a directory nor opens a file, because either would refresh the cache.
    let probe = "set +e; for f in f d/f d/e/f f/f; do stat -c '%n %F %s %a' $f; test -r $f && echo readable; done; true";
    for change in [
        "mkdir -p d/e; echo 1 | tee f d/f d/e/f",
        "echo longer | tee -a f d/e/f",
        "chmod 600 d/f",
        "echo replaced by another > g; mv g f",
        "rm d/f",
        "rm f; mkdir f; touch f/f",
        "mv d old; mkdir -p d/e; echo new > d/e/f",
        "echo more >> d/e/f",
        "rm -r d; mkdir -p d/e; touch d/e/f",
        "rm d/e/f",
        "rm -r d; mv old d",
        "echo back >> d/e/f",
    ] {
        sh(&dir.here, change);
        let expected = sh(&dir.here, probe);
        let start = Instant::now();
        while sh(&dir.there, probe) != expected {
            assert!(start.elapsed() < Duration::from_secs(20), "not seen: {change}");
            sleep(Duration::from_millis(50));
        }
    }
}
