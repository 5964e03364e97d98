//! Tests volumes that mount their own filesystem. The system test `storage` covers a real NFS server.

use test_kit::equal;

use crate::engine::Engine;
use crate::killed::{eventually, set_up};

fn mounts_of(engine: &Engine, volume: &str) -> usize {
    let table = std::fs::read_to_string(engine.mount_table()).expect("its namespace exists");
    table.matches(&format!("/volumes/{volume}/_data ")).count()
}

#[test]
fn a_tmpfs_is_shared_from_its_first_user_to_its_last_across_engines() {
    let Some(mut engine) = set_up(&["busybox", "nsenter"]) else { return };
    engine.must("docker volume create -o type=tmpfs -o device=tmpfs -o o=size=8m shared");
    assert_eq!(mounts_of(&engine, "shared"), 0);
    engine.must("for name in one two; do docker run -d --name $name -v shared:/s busybox sleep 999; done");
    engine.must("docker exec one sh -c 'echo data >/s/file'");
    engine.kill();
    engine.start_again().expect("it starts");
    engine.must("docker rm -f one");
    assert_eq!(engine.must("docker run --rm -v shared:/s busybox cat /s/file"), "data");
    assert_eq!(mounts_of(&engine, "shared"), 1);
    engine.must("docker kill two");
    eventually("it is unmounted", || equal!(mounts_of(&engine, "shared"), 0));
    assert_eq!(engine.must("docker run --rm -v shared:/s busybox ls /s"), "");
}

#[test]
fn a_disk_is_filled_and_copied_to_and_never_erased() {
    let Some(engine) = set_up(&["busybox", "nsenter", "mkfs.ext4", "losetup"]) else { return };
    let dir = engine.dir.path().display();
    // The mount keeps the loop device until the engine's namespace ends.
    engine.mounted(&format!(
        "set -e; cd {dir}; mkfs.ext4 -q disk.img 16M; mkdir disk; mount -o loop disk.img disk; rmdir disk/lost+found
        findmnt -no SOURCE {dir}/disk >device"
    ));
    engine.must(&format!("docker volume create -o type=ext4 -o device=$(cat {dir}/device) disk"));
    engine.must(&format!(
        "docker create --name user -v disk:/etc busybox true && docker cp {dir}/device user:/etc"
    ));
    assert_eq!(mounts_of(&engine, "disk"), 0);
    engine.must("docker rm user");
    let data = engine.data_root().join("volumes/disk/_data");
    engine.mounted(&format!("mount --bind {dir}/disk {}", data.display()));
    let refused = engine.must("! docker volume rm disk 2>&1");
    assert!(refused.contains("a filesystem is still mounted"), "{refused}");
    engine.mounted(&format!("umount {}", data.display()));
    engine.must("docker volume rm disk");
    engine.mounted(&format!("ls {dir}/disk/passwd {dir}/disk/device"));
}

#[test]
fn a_server_that_is_away_is_named_and_the_password_is_not() {
    let Some(engine) = set_up(&["busybox"]) else { return };
    engine.must(
        "docker volume create -o type=cifs -o device=//localhost/x -o o=username=a,password=secret share",
    );
    let output = engine.must("! docker run --rm -v share:/s busybox true 2>&1");
    assert!(output.contains("cannot reach the server localhost: port 445"), "{output}");
    assert!(!output.contains("secret") && !engine.log().contains("secret"), "{output}");
}

#[test]
fn a_prune_keeps_volumes_with_options() {
    let Some(engine) = set_up(&["busybox"]) else { return };
    engine.must("docker volume create -o type=tmpfs -o device=tmpfs kept && docker volume create plain");
    engine.must("DOCKER_API_VERSION=1.42 docker volume prune -af");
    assert_eq!(engine.must("docker volume ls -q"), "kept");
}
