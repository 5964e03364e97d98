//! Compares ACLs, user attributes, unnamed files and birth times with those of a local directory.

use std::fs;
use std::os::fd::AsRawFd as _;
use std::path::Path;

use rustix::fs::{
    AtFlags, CWD, Mode, OFlags, XattrFlags, getxattr, linkat, listxattr, open, removexattr, setxattr,
};
use rustix::io::Errno;

use crate::mounted::{Mounted, Transport, as_user, sh};

#[test]
fn acls_are_stored_inherited_and_enforced() {
    let Some(dir) = Mounted::virtiofs() else { return };
    let story = |top: &Path| {
        let set = "mkdir -m 2750 var; echo 1 > var/old; chown 5:6 var/old; ln -s old var/link
            setfacl -R -m u:33:rwX var; setfacl -dR -m u:33:rwX var
            umask 077; mkdir var/d; echo 1 > var/d/new; touch plain; cp -a var copy; chmod g-w copy/old";
        let show = "getfacl -n var var/old var/d var/d/new plain copy/old; stat -c %a var var/d/new plain";
        let write = "for f in var/old var/d/new copy/old plain; do (echo 2 >> $f) && echo $f; done; true";
        [(0, set), (0, show), (33, write), (34, write), (0, "setfacl -Rb var"), (33, write), (0, show)]
            .map(|(user, script)| as_user(user, || sh(top, script)))
    };
    let shared = story(&dir.there);
    assert_eq!(shared[2], "var/old\nvar/d/new\n");
    assert_eq!(shared, story(&dir.beside("local")));
    dir.change("setfacl -m u:34:rw plain");
    as_user(34, || sh(&dir.there, "echo 3 >> plain"));
}

#[test]
fn user_attributes_pass_but_no_others() {
    let Some(dir) = Mounted::virtiofs() else { return };
    sh(&dir.there, "touch f");
    let file = dir.there("f");
    let mut buffer = [0_u8; 64];
    let set = |name: &str| as_user(0, || setxattr(&file, name, b"0:0", XattrFlags::CREATE));
    assert_eq!([set("user.a"), set("user.a")], [Ok(()), Err(Errno::EXIST)]);
    for name in ["user.rmachine.owner", "trusted.a", "security.a"] {
        assert_eq!(set(name), Err(Errno::OPNOTSUPP), "{name}");
    }
    let length = listxattr(&file, &mut buffer[..]).unwrap();
    assert_eq!(&buffer[..length], b"user.a\0");
    for path in [&file, &dir.here("f")] {
        let read = [2, 3].map(|room| getxattr(path, "user.a", &mut buffer[..room]));
        assert_eq!((read, &buffer[..3]), ([Err(Errno::RANGE), Ok(3)], &b"0:0"[..]));
    }
    // `cp` asks for the sizes first.
    sh(&dir.there, "cp --preserve=xattr f g");
    assert_eq!(getxattr(dir.here("g"), "user.a", &mut buffer[..]), Ok(3));
    assert_eq!([(); 2].map(|()| removexattr(&file, "user.a")), [Ok(()), Err(Errno::NODATA)]);
}

#[test]
fn a_read_only_share_takes_no_attributes_and_no_unnamed_files() {
    let Some(dir) = Mounted::new(Transport::Virtiofs, true) else { return };
    assert_eq!(setxattr(&dir.there, "user.a", b"", XattrFlags::empty()), Err(Errno::ROFS));
    assert_eq!(open(&dir.there, OFlags::TMPFILE | OFlags::RDWR, Mode::RUSR).err(), Some(Errno::ROFS));
}

#[test]
fn an_unnamed_file_gets_a_name_and_has_a_birth_time() {
    for dir in Mounted::each(false) {
        let file = open(&dir.there, OFlags::TMPFILE | OFlags::WRONLY, Mode::RUSR | Mode::WUSR).unwrap();
        rustix::io::write(&file, b"whole").unwrap();
        let link = format!("/proc/self/fd/{}", file.as_raw_fd());
        linkat(CWD, link, CWD, dir.there("f"), AtFlags::SYMLINK_FOLLOW).unwrap();
        drop(file);
        let show = "cat f; stat -c '%h %a %s %y' f";
        assert_eq!(sh(&dir.there, show), sh(&dir.here, show));
        // FUSE has birth times since Linux 6.6.
        let release = sh(&dir.here, "uname -r");
        if release.split('.').map_while(|part| part.parse::<u32>().ok()).ge([6, 6]) {
            let born = |path| fs::metadata(path).unwrap().created().ok();
            assert_eq!(born(dir.there("f")), born(dir.here("f")));
        }
    }
}
