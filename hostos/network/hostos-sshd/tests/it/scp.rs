//! Tests that run OpenSSH's scp against our server, using the protocol that was the default before 9.0.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};

use crate::server::{Server, write_program};

/// Starts a server whose sessions have our `scp` first in their `PATH`.
fn start() -> Option<Server> {
    let server = Server::start()?;
    fs::create_dir(server.path("bin")).expect("made");
    let program = format!("#!/bin/sh\nexec {} --scp \"$@\"\n", env!("CARGO_BIN_EXE_hostos-sshd"));
    write_program(&server.path("bin/scp"), &program);
    let path = format!("PATH={}:/usr/bin:/bin\n", server.path("bin").display());
    fs::write(server.path("environment"), path).expect("written");
    Some(server)
}

#[test]
fn files_and_directories_arrive_both_ways_with_times_and_modes() {
    let Some(server) = start() else { return };
    fs::create_dir_all(server.path("tree/private/deep")).expect("made");
    fs::write(server.path("tree/private/deep/ö b"), "x".repeat(100_000)).expect("written");
    fs::write(server.path("tree/empty"), "").expect("written");
    fs::set_permissions(server.path("tree/private"), fs::Permissions::from_mode(0o700)).expect("ours");
    fs::set_permissions(server.path("tree/empty"), fs::Permissions::from_mode(0o640)).expect("ours");
    let old = std::time::UNIX_EPOCH + std::time::Duration::from_secs(1_000_000_000);
    fs::File::open(server.path("tree/empty")).and_then(|file| file.set_modified(old)).expect("ours");

    let sent = server.scp(&["-r", "-p"], &["tree", "HOME:there"]);
    assert!(sent.status.success(), "{sent:?}");
    let got = server.scp(&["-r", "-p"], &["HOME:there", "back"]);
    assert!(got.status.success(), "{got:?}");
    for base in ["home/there", "back"] {
        let file = server.path(base).join("private/deep/ö b");
        assert_eq!(fs::read(file).expect("it arrived").len(), 100_000);
        let mode =
            |name: &str| fs::metadata(server.path(base).join(name)).expect("it arrived").mode() & 0o777;
        assert_eq!((mode("private"), mode("empty")), (0o700, 0o640));
        assert_eq!(fs::metadata(server.path(base).join("empty")).expect("it arrived").mtime(), 1_000_000_000);
    }
}

#[test]
fn the_servers_shell_expands_names_and_errors_are_shown() {
    let Some(server) = start() else { return };
    for name in ["a.log", "b.log", "c"] {
        fs::write(server.path("home").join(name), name).expect("written");
    }
    fs::create_dir(server.path("into")).expect("made");
    let got = server.scp(&[], &["HOME:~/*.log", "into"]);
    assert!(got.status.success(), "{got:?}");
    let mut names: Vec<_> =
        fs::read_dir(server.path("into")).expect("made").map(|it| it.expect("read").file_name()).collect();
    names.sort();
    assert_eq!(names, ["a.log", "b.log"]);

    let missing = server.scp(&[], &["HOME:nope", "HOME:c", "into"]);
    assert_eq!(missing.status.code(), Some(1));
    assert!(
        String::from_utf8_lossy(&missing.stderr).contains("nope: No such file or directory"),
        "{missing:?}"
    );
    assert_eq!(fs::read_to_string(server.path("into/c")).expect("the other one arrives"), "c");
    let nowhere = server.scp(&[], &["home/c", "HOME:none/c"]);
    assert_eq!(nowhere.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&nowhere.stderr).contains("No such file or directory"), "{nowhere:?}");
}
