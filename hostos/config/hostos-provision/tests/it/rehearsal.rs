//! Tests `hostos ignition rehearse` on a small root that has the links of the image, with files as disks.

use std::fs;
use std::path::Path;
use std::process::Command;

const ROOT: &str = "mkdir -p root; cd root; mkdir -p etc var/home var/roothome usr/bin dev run tmp
    ln -s var/home home; ln -s var/roothome root; ln -s usr/bin bin; touch usr/bin/bash
    echo root:x:0:0::/root:/bin/bash >etc/passwd; echo root:x:0: >etc/group; echo 'the release' >etc/motd
    cd ..; truncate -s 32M boot.disk data.disk";
const SNAPSHOT: &str = "find . -type f ! -name config -exec cksum {} + -o ! -name config -print | sort";
const USERS: &str =
    "passwd: {users: [{name: root, ssh_authorized_keys: [k]}, {name: admin, ssh_authorized_keys: [k]}]}";

fn sh(directory: &Path, script: &str) -> Vec<u8> {
    let output = Command::new("sh").args(["-ec", script]).current_dir(directory).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    output.stdout
}

/// Checks each case of a user, the rest of a Butane config, the exit code and a part of the message. `DIR` stands for
/// the directory of the disks.
fn check(cases: &[(&str, String, i32, &str)]) {
    if !test_kit::own_mounts_and_network() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let here = directory.path();
    sh(here, ROOT);
    let before = sh(here, SNAPSHOT);
    for (user, rest, code, message) in cases {
        let rest = rest.replace("DIR", &here.to_string_lossy());
        let users = if rest.starts_with("passwd:") { "" } else { USERS };
        fs::write(here.join("config"), format!("variant: fcos\nversion: 1.5.0\n{users}\n{rest}")).unwrap();
        let output = Command::new(env!("CARGO_BIN_EXE_hostos"))
            .args([
                "ignition",
                "rehearse",
                "--root",
                "root",
                "--boot-disk",
                "boot.disk",
                "--login",
                user,
                "config",
            ])
            .env("SSH_CONNECTION", "192.0.2.1 50000 192.0.2.7 22")
            .current_dir(here)
            .output()
            .unwrap();
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(
            output.status.code() == Some(*code) && text.contains(message),
            "{rest}: {}: {text}",
            output.status
        );
    }
    assert_eq!(sh(here, SNAPSHOT), before);
}

fn file(path: &str, text: &str) -> String {
    format!("storage: {{files: [{{path: {path}, contents: {{inline: '{text}'}}}}]}}")
}

#[test]
fn what_would_fail_the_first_boot_fails_the_rehearsal_and_nothing_changes() {
    let filesystem = |device: &str, path: &str| {
        format!(
            "storage: {{filesystems: [{{device: {device}, format: ext4, path: {path}, wipe_filesystem: true}}]}}"
        )
    };
    let download = |more: &str| {
        format!(
            "ignition: {{timeouts: {{http_total: 1}}}}\n\
             storage: {{files: [{{path: /etc/a, contents: {{source: 'http://127.0.0.1:1/a'}}}}, {more}]}}"
        )
    };
    check(&[
        ("admin", file("/home/admin/a", "a"), 0, "could apply it"),
        ("admin", filesystem("DIR/data.disk", "/var/data"), 0, "could apply it"),
        ("admin", file("/usr/bin/tool", "a"), 1, "Read-only file system"),
        ("admin", file("/etc/motd", "a"), 1, "does not say `overwrite`"),
        ("admin", "storage: {files: [{path: /etc/a, user: {name: typo}}]}".into(), 1, "user `typo`"),
        ("admin", filesystem("DIR/missing.disk", "/var/data"), 1, "there is no device"),
        ("admin", filesystem("DIR/boot.disk", "/var/data"), 1, "which the system fills"),
        ("admin", filesystem("DIR/data.disk", "/usr/data"), 1, "mount point /usr/data"),
        ("admin", download("{path: /etc/b}"), 1, "cannot get the content of /etc/a"),
    ]);
}

#[test]
fn a_download_that_may_need_the_configs_own_network_decides_nothing() {
    let config = "ignition: {timeouts: {http_total: 1}, config: {merge: [{source: 'http://127.0.0.1:1/a'}]}}\n\
        storage: {files: [{path: /etc/systemd/network/a.network, overwrite: true, contents: {inline: ''}}]}";
    check(&[("root", config.into(), 3, "the rehearsal is incomplete")]);
}

#[test]
fn a_config_that_locks_the_user_out_fails_the_rehearsal() {
    let sshd = |line: &str| file("/etc/ssh/sshd_config.d/10.conf", line);
    let admin = |more: &str| format!("passwd: {{users: [{{name: admin, {more}}}]}}");
    let socket = |rest: &str| format!("systemd: {{units: [{{name: sshd.socket, {rest}}}]}}");
    let listen =
        |lines: &str| socket(&format!("dropins: [{{name: a.conf, contents: \"[Socket]\\n{lines}\"}}]"));
    let firewall = |port: u16| {
        let rules =
            format!("*filter\n\n  :INPUT DROP\n\n  -A INPUT -p tcp --dport {port} -j ACCEPT\n\n  COMMIT");
        file("/var/lib/iptables/rules-save", &rules)
            + "\nsystemd: {units: [{name: iptables-restore.service, enabled: true}]}"
    };
    check(&[
        ("admin", firewall(22), 0, "could apply it"),
        ("admin", firewall(80), 1, "blocks connections from 192.0.2.1 to 192.0.2.7:22"),
        ("admin", sshd("PermitRootLogin no"), 0, "could apply it"),
        ("admin", sshd("AllowGroups admin"), 0, "could apply it"),
        ("admin", listen("ListenStream=2222"), 0, "could apply it"),
        ("root", sshd("PermitRootLogin no"), 1, "PermitRootLogin in sshd_config"),
        ("admin", sshd("AllowUsers admin@10.0.0.0/8"), 1, "AllowUsers in sshd_config"),
        ("admin", sshd("Port 2222"), 1, "nothing would listen on 192.0.2.7:22"),
        ("admin", listen("ListenStream=\\nListenStream=2222"), 1, "nothing would listen"),
        ("admin", socket("mask: true"), 1, "turns the ssh server off"),
        ("admin", admin("should_exist: false"), 1, "does not exist"),
        ("admin", admin("gecos: Admin"), 1, "has no key"),
        ("admin", admin("shell: /bin/zsh, ssh_authorized_keys: [k]"), 1, "/bin/zsh does not exist"),
    ]);
}
