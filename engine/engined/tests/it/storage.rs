//! Tests the data root's durability across power cuts, and its format version.

use crate::killed::set_up;

/// Simulates the power cut by copying a loop device's backing file, which holds only what the file system has written
/// to the device.
#[test]
fn a_loaded_image_outlives_a_power_cut_right_after_the_reply() {
    let Some(mut engine) = set_up(&["busybox", "nsenter", "mkfs.ext4"]) else { return };
    let cd = format!("cd {}", engine.dir.path().display());
    engine.must(&format!("{cd} && docker save -o image.tar busybox"));
    engine.kill();
    engine.mounted(&format!(
        "{cd} && truncate -s 500M disk && mkfs.ext4 -q disk && mount -o loop,commit=600 disk root"
    ));
    engine.start_again().unwrap();
    engine.must(&format!("{cd} && docker load -i image.tar && cp disk cut"));
    engine.kill();
    // `rmdir` checks that `unsynced` is empty. After a real reboot, a layer with a marker there would be dropped.
    engine.mounted(&format!("{cd} && mount -o loop cut root && rmdir root/image/unsynced"));
    engine.start_again().unwrap();
    assert_eq!(engine.must("docker run --rm busybox echo whole"), "whole");
}

#[test]
fn data_of_a_newer_release_is_refused_and_left_untouched() {
    let Some(mut engine) = set_up(&["busybox", "nsenter", "find"]) else { return };
    engine.end_program();
    let root = engine.data_root();
    // An engine would take this for an unfinished container and delete it.
    std::fs::create_dir(root.join("containers/future")).unwrap();
    let listing = format!("find {} -printf '%p %s %C@\\n' | sort", root.display());
    for file in [root.join("format"), root.join("image/format")] {
        assert_eq!(std::fs::read_to_string(&file).unwrap(), "1\n");
        std::fs::write(&file, "2\n").unwrap();
        let before = engine.must(&listing);
        let error = engine.start_again().unwrap_err().to_string();
        assert!(error.contains(&format!("{} names format 2", file.display())), "{error}");
        assert_eq!(engine.must(&listing), before);
        std::fs::remove_file(&file).unwrap();
    }
    engine.start_again().expect("without a version it is the first format");
    engine.must("docker image inspect busybox");
}
