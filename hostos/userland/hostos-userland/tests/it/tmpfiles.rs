//! Compares our `systemd-tmpfiles` with systemd's on the same tree and configuration.

use std::process::Command;

const OURS: &str = concat!(env!("CARGO_BIN_EXE_hostos-userland"), " systemd-tmpfiles");

const TREE: &str = "mkdir -p etc/tmpfiles.d old/sub old/kept full/sub src/sub tree/sub var/opt home/ann secret cache/a/b
    echo ann:x:1000:1000::/home/ann:/bin/sh > etc/passwd; echo ann:x:1000: > etc/group
    for f in file twice old/a old/sub/b old/kept/c full/sub/d src/sub/e tree/sub/f secret/key a.lock b.lock cache/a/b/c
    do echo before > $f; done
    ln -s var/opt opt; ln -s nowhere link; ln -s ../../secret home/ann/way; ln -s ../file tree/link; chown -h 1000 home/ann home/ann/way";

/// Returns the exit code, then every file with its kind, mode, owner, target and content.
fn result(program: &str, options: &str, lines: &str) -> String {
    let dir = tempfile::tempdir().expect("a directory");
    let script = format!(
        "{TREE}\nprintf '%s\\n' \"$1\" > etc/tmpfiles.d/a.conf; {program} --root=$PWD {options}; echo exit $?
         find . -mindepth 1 -printf '%p %y %m %U:%G %l\\n' | sort; grep -r '' . | sort"
    );
    let output =
        Command::new("sh").args(["-c", &script, "sh", lines]).current_dir(&dir).output().expect("it runs");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
fn lines_have_the_effect_that_they_have_in_systemd() {
    if !nix::unistd::geteuid().is_root()
        || Command::new("systemd-tmpfiles").arg("--version").output().is_err()
    {
        return must_run::skip("needs root and systemd-tmpfiles");
    }
    for (options, lines) in [
        (
            "--create",
            "d /run/a/b 2750 ann ann\nd /run/a 0700\nd /opt/app - 1000\nd /run/a 0777\nv /volume\nd! /boot\nd /opt",
        ),
        (
            "--create",
            "f /new 0600 ann - - a b\\n100%%\nf /file 0640 - - - no\nf+ /twice - - - - yes\np /fifo\nd \"/a b\"",
        ),
        ("--create", "w /file - - - - x\nw+ /*.lock - - - - more\nw /missing - - - - x\nd /old :0700 :ann"),
        (
            "--create",
            "L /new - - - - /file\nL /link - - - - /a\nL+ /full - - - - ../b\nd= /file\nc /null 0666 - - - 1:3",
        ),
        (
            "--create",
            "C /copy - - - - /src\nC /full - - - - /src\nC /one 0600 ann - - /file\nC /none - - - - /missing",
        ),
        ("--create", "Z /tree ~0770 ann ann\nz /*.lock 0600\ne /old 0711\ne /missing 0700"),
        ("--create --boot --remove", "D /full\nr /*.lock\nR! /old\nr /missing\nR /tree/link"),
        ("--create --prefix=/a --exclude-prefix=/a/c", "d /a/b\nd /a/c\nd /ab"),
        ("--clean", "d /old - - - 0\nx /old/kept\nd /full - - - 1d\ne /cache - - - ~0"),
        ("--create", "d /a - nobody-here\nd relative\nd /b"),
        ("--create", "f /home/ann/way/key 0666 ann\nd /b"),
    ] {
        assert_eq!(result(OURS, options, lines), result("systemd-tmpfiles", options, lines), "{lines}");
    }
}
