//! Tests `fsck` and `losetup` on image files, with the arguments that kubelet uses for a volume.

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::Command;

use tempfile::NamedTempFile;

/// Runs one of our programs, and returns its exit code and all that it printed.
fn run(line: &str, path: &Path) -> (i32, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_hostos-userland"));
    let output = command.args(line.split(' ')).arg(path).env("PATH", "/usr/sbin:/sbin").output().unwrap();
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.code().unwrap(), printed.trim().to_owned())
}

fn disk() -> NamedTempFile {
    let disk = NamedTempFile::new().unwrap();
    disk.as_file().set_len(16 << 20).unwrap();
    disk
}

#[test]
fn fsck_repairs_ext4_and_leaves_other_data_alone() {
    if !Path::new("/sbin/debugfs").exists() {
        return must_run::skip("needs e2fsprogs");
    }
    let disk = disk();
    let prepare = |program: &str, arguments: &[&str]| {
        assert!(Command::new(program).args(arguments).arg(disk.path()).output().unwrap().status.success());
    };
    prepare("/sbin/mkfs.ext4", &["-q"]);
    assert_eq!(run("fsck -a", disk.path()).0, 0);
    prepare("/sbin/debugfs", &["-w", "-R", "set_inode_field lost+found links_count 7"]);
    prepare("/sbin/debugfs", &["-w", "-R", "dirty"]);
    assert_eq!(run("fsck -n", disk.path()).0, 4);
    assert_eq!(run("fsck -a", disk.path()).0, 1);
    assert_eq!(run("fsck -f -n", disk.path()).0, 0);
    assert_eq!(run("fsck -x", disk.path()).0, 16);

    // Without its first superblock, the disk has unknown data. e2fsck would restore the spare superblock.
    disk.as_file().write_all_at(&[7; 2048], 0).unwrap();
    let before = fs::read(disk.path()).unwrap();
    let (code, printed) = run("fsck -y", disk.path());
    assert!(code == 8 && printed.ends_with("it holds no known filesystem"), "{code} {printed}");
    assert!(fs::read(disk.path()).unwrap() == before);
}

#[test]
fn losetup_attaches_a_file_until_it_is_detached() {
    if fs::File::options().write(true).open("/dev/loop-control").is_err() {
        return must_run::skip("needs root and loop devices");
    }
    for (options, is_writable) in [("", true), (" -r", false)] {
        let disk = disk();
        let (code, device) = run(&format!("losetup -f --show{options}"), disk.path());
        assert_eq!(code, 0, "{device}");
        let listed = run("losetup -j", disk.path());
        let opened = fs::File::options().write(true).open(&device);
        let written = opened.and_then(|file| file.write_all_at(b"data", 0).and_then(|()| file.sync_all()));
        assert_eq!(run("losetup -d", Path::new(&device)), (0, String::new()));

        assert_eq!(listed, (0, format!("{device}: []: ({})", disk.path().display())));
        assert_eq!(
            (written.is_ok(), fs::read(disk.path()).unwrap().starts_with(b"data")),
            (is_writable, is_writable)
        );
        // The kernel finishes the detachment when the last process that probes the device has closed it.
        test_kit::eventually("the file is free", std::time::Duration::from_secs(10), || {
            run("losetup -j", disk.path()).1.is_empty()
        });
        assert_eq!(run("losetup -d", disk.path()).0, 1);
    }
}
