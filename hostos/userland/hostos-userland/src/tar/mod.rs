//! `tar`, with GNU tar's options, messages and exit codes, for installers, backups and Ansible.
//!
//! A member that fails is reported and the others are still handled. Only a broken archive ends the run.

mod compare;
mod header;
mod list;
mod member;
mod options;
mod pack;
mod stream;
mod transform;
mod unpack;
mod xattrs;

use std::ffi::OsString;
use std::io;
use std::process::ExitCode;

use options::Tar;

/// The exit code for a file that differs from its member or changed while it was packed.
const DIFFERS: u8 = 1;
const FAILED: u8 = 2;

pub(crate) fn run(args: Vec<OsString>) -> ExitCode {
    match Tar::read(args) {
        Ok(call) => crate::finish("tar", FAILED, execute(&call)),
        Err(usage) => crate::misused(&usage),
    }
}

fn execute(call: &Tar) -> io::Result<u8> {
    match (call.create, call.extract, call.list, call.diff) {
        (true, false, false, false) => pack::run(call),
        (false, true, false, false) => unpack::run(call),
        (false, false, true, false) => list::run(call),
        (false, false, false, true) => compare::run(call),
        _ => Err(io::Error::other("specify exactly one of -c, -x, -t and -d")),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};

    use nix::sys::stat::Mode;
    use tar::Builder;

    use super::*;

    fn run(words: &[&str]) -> io::Result<()> {
        let call = Tar::read(["tar"].iter().chain(words).map(OsString::from).collect()).expect("it parses");
        if execute(&call)? == 0 { Ok(()) } else { Err(io::Error::other("a member failed")) }
    }

    #[test]
    fn what_is_packed_comes_out_again() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let at = |name: &str| dir.path().join(name).display().to_string();
        fs::create_dir_all(at("in/sub")).expect("made");
        fs::write(at("in/sub/file"), "x").expect("written");
        std::os::unix::fs::symlink("sub/file", at("in/link")).expect("made");
        fs::create_dir_all(at("out")).expect("made");
        let archive = at("a.tar.gz");
        run(&["-c", "-z", "-f", &archive, "-C", &at("in"), "sub", "link"]).expect("it packs");
        run(&["-x", "-f", &archive, "-C", &at("out"), "--strip-components", "1"]).expect("it unpacks");
        assert_eq!(fs::read_to_string(at("out/file")).expect("there"), "x");
        run(&["-x", "-f", &archive, "-C", &at("out"), "link"]).expect("it unpacks");
        assert!(fs::symlink_metadata(at("out/link")).expect("there").is_symlink());
        assert!(!dir.path().join("out/sub").exists());
        assert!(run(&["-x", "-f", &archive, "-C", &at("out"), "nothing"]).is_err());
    }

    #[test]
    fn a_backup_keeps_links_and_pipes_and_passes_over_sockets_and_itself() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let at = |name: &str| dir.path().join(name).display().to_string();
        for directory in ["in/data/cache", "out"] {
            fs::create_dir_all(at(directory)).expect("made");
        }
        for file in ["in/data/file", "in/data/a.log", "in/data/cache/x"] {
            fs::write(at(file), "x").expect("written");
        }
        fs::hard_link(at("in/data/file"), at("in/data/same")).expect("made");
        nix::unistd::mkfifo(at("in/data/pipe").as_str(), Mode::S_IRWXU).expect("made");
        std::os::unix::net::UnixListener::bind(at("in/data/socket")).expect("made");
        let archive = at("in/data/self.tgz");
        run(&["cfzC", &archive, &at("in"), "--exclude=*.log", "--exclude", "data/cache", "."])
            .expect("it packs");
        run(&["xf", &archive, "-C", &at("out"), "--strip-components=2"]).expect("it unpacks");
        let mut names: Vec<_> =
            fs::read_dir(at("out")).expect("there").flatten().map(|it| it.file_name()).collect();
        names.sort();
        assert_eq!(names, ["file", "pipe", "same"]);
        assert_eq!(fs::metadata(at("out/same")).expect("there").nlink(), 2);
        assert!(fs::metadata(at("out/pipe")).expect("there").file_type().is_fifo());
    }

    #[test]
    fn nothing_is_unpacked_outside() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut builder = Builder::new(Vec::new());
        let mut header = tar::Header::new_gnu();
        header.set_size(1);
        header.as_gnu_mut().expect("gnu").name[..9].copy_from_slice(b"../escape");
        header.set_cksum();
        builder.append(&header, &b"x"[..]).expect("it packs");
        let archive = dir.path().join("a.tar");
        fs::write(&archive, builder.into_inner().expect("bytes")).expect("written");
        let into = dir.path().join("in");
        fs::create_dir(&into).expect("made");
        let words = ["-x", "-f", archive.to_str().expect("text"), "-C", into.to_str().expect("text")];
        assert!(run(&words).is_err());
        assert!(!dir.path().join("escape").exists());
    }
}
