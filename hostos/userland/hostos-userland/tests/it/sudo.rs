//! Tests of `sudo` and its service, with callers that are confined by util-linux's tools.

use std::os::fd::OwnedFd;
use std::os::unix::net::UnixListener;
use std::process::Command;

const FILES: &str = r#"
    mount -t tmpfs none /run; mkdir /run/etc /run/data
    touch /run/box; mount --bind "$0" /run/box
    printf 'root:x:0:0::/usr/lib:/bin/sh\ndeploy:x:700:700::/:/bin/sh\n' > /run/etc/passwd
    echo 'deploy ALL=(ALL) NOPASSWD: ALL' > /run/etc/sudoers; chmod 440 /run/etc/sudoers
    mount --bind /run/etc /etc
    echo 'mount --bind -o ro /run/data /run/data; cd /run/data; exec "$@"' > /run/protect"#;

fn sh(script: &str) -> String {
    let output = Command::new("sh")
        .args(["-ec", script, env!("CARGO_BIN_EXE_hostos-userland")])
        .output()
        .expect("sh runs");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

#[test]
fn a_command_keeps_the_sandbox_and_state_of_its_caller() {
    assert!(test_kit::own_mounts());
    assert_eq!(sh(FILES), "");
    let listener = UnixListener::bind("/run/sudo.sock").expect("bound");
    sh("chmod 666 /run/sudo.sock");
    let mut service = Command::new("sh")
        .args(["-c", "LISTEN_FDS=1 LISTEN_PID=$$ exec /run/box sudo --serve 3<&0"])
        .stdin(OwnedFd::from(listener))
        .spawn()
        .expect("it starts");
    let results = [
        ("", "--no-new-privs", "id", "no new privileges"),
        ("", "--bounding-set=-all", "id", "lacks CAP_SETUID"),
        ("", "--bounding-set=-chown", "chown 1 /run/data", "not permitted"),
        ("", "unshare --user", "id", "user namespace"),
        ("unshare --mount sh /run/protect", "", "touch file", "Read-only"),
        ("unshare --net", "", "sh -c 'grep -q 127.0.0.1 /proc/net/fib_trie || echo alone'", "alone"),
        ("mkdir gone; cd gone; rmdir ../gone;", "", "ls -d usr", "No such file"),
        ("umask 077;", "", "sh -c umask", "0077"),
        ("umask 0;", "", "sh -c umask", "0022"),
        ("nice -n 39", "", "nice", "19"),
        ("", "", "-i pwd", "/usr/lib"),
        ("exec nohup", "", "sh -c \"kill -HUP $$; sleep 0.2; echo alive\"", "alive"),
        ("", "", "sh -ec 'touch /run/data/file; chown 1 /run/data; id'", "uid=0"),
    ]
    .map(|(outer, inner, command, expected)| {
        let user = "setpriv --reuid=700 --regid=700 --clear-groups";
        (sh(&format!("cd /run; {outer} {user} {inner} /run/box sudo {command}")), expected)
    });
    service.kill().and_then(|()| service.wait()).expect("it ends");
    for (output, expected) in results {
        assert!(output.contains(expected), "{expected}: {output}");
    }
}
