//! Passes that cannot finish.

use volume_copy::{CopyError, Progress};

use crate::{Trees, chunks, response};

#[test]
fn a_broken_connection_costs_only_the_rest_of_a_large_file() {
    let Some(mut trees) = Trees::new() else { return };
    trees.shell("head -c 4M /dev/urandom > source/large");
    let error = trees.broken_pass((3 << 20) + 10_000).unwrap_err();
    assert!(matches!(error, CopyError::Connection(_)) && !error.is_permanent(), "{error:?}");
    assert_eq!(trees.pass().written_bytes, 1 << 20);
}

#[test]
fn a_full_disk_is_found_before_and_while_writing() {
    let Some(mut trees) = Trees::new() else { return };
    trees.shell("mount -t tmpfs -o size=4M tmpfs copy; head -c 5M /dev/urandom > source/large");
    let error = trees.try_pass().unwrap_err();
    assert!(matches!(error, CopyError::NoSpace { .. }) && error.is_permanent(), "{error:?}");
    assert!(error.to_string().contains("needs 2 MiB more"), "{error}");
    assert_eq!(trees.shell("ls copy"), "");

    // The file fits once, and so does an update of it.
    trees.shell("truncate -s 3M source/large");
    trees.pass();
    trees.restart();
    trees.pass();

    let source = trees.path("source");
    let call = |request: Vec<u8>| {
        let answer = response(&source, &request);
        std::fs::write(source.join("large"), vec![1; 5 << 20]).unwrap();
        chunks(&answer)
    };
    let error = trees.mirror.pull(call, &Progress::default()).unwrap_err();
    assert!(matches!(error, CopyError::DiskFull { .. }) && error.is_permanent(), "{error:?}");
    trees.restart();
    trees.shell("umount copy");
}

#[test]
fn a_cancelled_pass_stops_writing() {
    let Some(mut trees) = Trees::new() else { return };
    trees.shell("head -c 4M /dev/urandom > source/large");
    let source = trees.path("source");
    let progress = Progress::default();
    let call = |request: Vec<u8>| -> volume_copy::Response {
        let progress = progress.clone();
        Box::new(chunks(&response(&source, &request)).inspect(move |_| {
            if progress.bytes() >= 1 << 20 {
                progress.cancel();
            }
        }))
    };
    assert!(matches!(trees.mirror.pull(call, &progress), Err(CopyError::Cancelled)));
    assert_eq!((progress.bytes(), progress.total_bytes()), (1 << 20, 4 << 20));
    assert_eq!(trees.shell("stat -c %s copy/large"), "1048576\n");
    assert!(matches!(trees.mirror.update_from(&source, &progress), Err(CopyError::Cancelled)));
}

#[test]
fn a_missing_source_leaves_the_copy_alone() {
    let Some(mut trees) = Trees::new() else { return };
    trees.shell("touch copy/file; rmdir source");
    assert!(trees.try_pass().unwrap_err().to_string().contains("No such file"));
    assert_eq!(trees.shell("ls copy"), "file\n");
}

#[test]
fn a_deep_tree_is_copied_and_deleted_unless_its_paths_are_too_long() {
    let Some(mut trees) = Trees::new() else { return };
    trees.shell("cd source; mkdir -p $(printf 'dir/%.0s' {1..300})");
    trees.pass();
    trees.shell("rm -r source/dir");
    trees.pass();
    trees.shell(
        "cd source; name=$(printf 'n%.0s' {1..250}); for _ in {1..17}; do mkdir $name; cd $name; done",
    );
    let error = trees.try_pass().unwrap_err();
    assert!(error.is_permanent() && error.to_string().contains("longer than 4095 bytes"), "{error}");
}
