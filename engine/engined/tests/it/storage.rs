//! The data root on disk: what a power cut leaves of it, and its format version.

use crate::killed::set_up;

/// A copy of a loop device's file holds only what the file system has written to the device.
#[test]
fn a_loaded_image_outlives_a_power_cut_right_after_the_reply() {
    let Some(mut engine) = set_up(&["busybox", "nsenter", "mkfs.ext4"]) else { return };
    let cd = format!("cd {}", engine.dir.path().display());
    engine.must(&format!("{cd} && docker save -o image.tar busybox"));
    engine.kill();
    engine.mounted(&format!(
        "{cd} && truncate -s 32M disk && mkfs.ext4 -q disk && mount -o loop,commit=600 disk root"
    ));
    engine.start_again().unwrap();
    engine.must(&format!("{cd} && docker load -i image.tar && cp disk cut"));
    engine.kill();
    // After a real reboot, a marker in `unsynced` would have its layer dropped.
    engine.mounted(&format!("{cd} && mount -o loop cut root && rmdir root/image/unsynced"));
    engine.start_again().unwrap();
    assert_eq!(engine.must("docker run --rm busybox echo whole"), "whole");
}
