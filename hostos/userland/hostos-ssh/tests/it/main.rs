//! Tests of our client and keys against OpenSSH's server and ssh-keygen. They run in private namespaces.

use std::process::Command;

#[test]
fn ours_works_with_openssh() {
    if !test_kit::can_unshare(&["--net", "--mount"]) || !test_kit::has("sshd") {
        return;
    }
    let sshd = test_kit::installed("sshd").expect("it was found");
    let libraries = sshd.with_file_name(format!("../lib/{}-linux-gnu", std::env::consts::ARCH));
    let directory = tempfile::tempdir().expect("a directory");
    let output = Command::new("timeout")
        .args(["-s", "KILL", "120", "unshare", "--net", "--pid", "--mount-proc", "--kill-child"])
        .args(["bash", "-exc", include_str!("openssh.sh")])
        .env("OURS", env!("CARGO_BIN_EXE_hostos-ssh"))
        .env("SSHD_LIBRARIES", libraries)
        .env("SSHD", sshd)
        .env_remove("SSH_AUTH_SOCK")
        .current_dir(directory.path())
        .output()
        .expect("it runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
