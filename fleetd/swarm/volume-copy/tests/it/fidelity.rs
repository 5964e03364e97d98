//! What a copy preserves, and what it never touches.

use rustix::fs::XattrFlags;

use crate::Trees;

const EVERY_KIND: &str = r#"
    cd source
    mkdir -p deep/er/est empty shared
    echo text > deep/er/file; : > deep/nothing; echo odd > $'not \xff utf-8\n'
    echo program > setuid; chown 1234:5678 setuid; chmod 6751 setuid
    echo closed > closed; chmod 0 closed; chmod 1777 shared
    ln deep/er/file link; ln deep/er/file shared/link
    ln -s /etc/passwd absolute; ln -s missing dangling; chown -h 7:8 dangling; ln -P dangling deep/dangling
    mkfifo fifo; mknod null c 1 3; chown 9:10 null; chmod 640 null
    head -c 700000 /dev/urandom > large
    truncate -s 100M sparse
    for page in 3 5 9000; do dd if=large of=sparse bs=4096 seek=$page count=1 conv=notrunc status=none; done
    head -c 1M /dev/zero > zeros
    setfacl -m u:42:rw deep/er/file fifo; setfacl -m g:43:rx -m d:u:44:rwx deep
    chown 999:998 .; chmod 750 .; setfacl -m d:g:45:r .
    touch -h -d '1960-02-03 04:05:06.123456789' dangling deep/er large .
"#;

#[test]
fn every_kind_of_entry_and_of_metadata_survives() {
    let Some(mut trees) = Trees::new() else { return };
    trees.shell(EVERY_KIND);
    let socket = rustix::fs::FileType::Socket;
    rustix::fs::mknodat(rustix::fs::CWD, trees.path("source/socket"), socket, 0o600.into(), 0).unwrap();
    let net_bind_service = [[1, 0, 0, 2], [0, 4, 0, 0], [0; 4], [0; 4], [0; 4]].concat();
    for (path, name, value) in [
        ("source", "user.root", &b"yes"[..]),
        ("source/large", "user.long", &[7; 2000]),
        ("source/large", "user.empty", b""),
        ("source/dangling", "trusted.link", b"\0\xff"),
        ("source/setuid", "security.capability", &net_bind_service),
    ] {
        rustix::fs::lsetxattr(trees.path(path), name, value, XattrFlags::empty()).unwrap();
    }
    // The copy must not inherit this ACL.
    trees.shell(
        "setfacl -m d:u:46:rwx copy; mkdir -p copy/old/er copy/large; touch copy/old/er/file copy/deep",
    );

    let summary = trees.broken_pass(usize::MAX).unwrap();
    trees.assert_equal();
    assert_eq!((summary.entries, summary.unsettled), (21, 0));
    let acls =
        |tree| trees.shell(&format!("cd {tree}; find . ! -type l -print0 | sort -z | xargs -0 getfacl -n"));
    assert_eq!(acls("source"), acls("copy"));
    assert_eq!(trees.shell("du -k copy/sparse copy/zeros | cut -f1"), "12\n1024\n");

    trees.shell(
        "cd source; setfacl -b deep deep/er/file; setfacl -k .; chmod u-s setuid; echo new > deep/new",
    );
    rustix::fs::removexattr(trees.path("source/large"), "user.long").unwrap();
    trees.pass();
    trees.restart();
    trees.pass();
}

#[test]
fn links_are_never_followed_on_either_side() {
    let Some(mut trees) = Trees::new() else { return };
    trees.shell("mkdir outside source/d; head -c 1M /dev/urandom > outside/f; cp -a outside before");
    trees.shell("ln -s ../outside source/x; ln -s ../outside/f source/y; echo inside > source/d/f");
    trees.pass();
    trees.shell("cd source; rm x y; mkdir x; echo new > x/f; head -c 1M /dev/urandom > y");
    trees.pass();

    // A directory becomes a link between the listing and the request for its file.
    trees.restart();
    let source = trees.path("source");
    let mut requests = 0;
    let call = |request: Vec<u8>| {
        requests += 1;
        if requests == 2 {
            std::fs::remove_dir_all(source.join("d")).unwrap();
            std::os::unix::fs::symlink("../outside", source.join("d")).unwrap();
        }
        crate::chunks(&crate::response(&source, &request))
    };
    assert!(trees.mirror.pull(call, &Default::default()).unwrap().unsettled > 0);
    assert_eq!(trees.shell("cat copy/d/f"), "inside\n");
    trees.pass();
    assert_eq!(trees.shell("rsync --dry-run -ac --delete -i before/ outside/"), "");
}

#[test]
fn a_mount_point_becomes_an_empty_directory() {
    let Some(mut trees) = Trees::new() else { return };
    trees.shell("mkdir outside source/d; echo x > outside/f; touch source/f source/kept");
    trees.shell("mount --bind outside source/d; mount --bind outside/f source/f");
    let passed = trees.try_pass();
    trees.shell("umount source/d source/f");
    assert_eq!(passed.unwrap().unsettled, 0);
    assert_eq!(trees.shell("find copy | sort"), "copy\ncopy/d\ncopy/kept\n");
}
