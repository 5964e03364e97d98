//! Checks the conventions that configs and scripts written for Flatcar or Docker rely on. The checks reuse the machine
//! that the `declared` test boots.

use anyhow::{Result, ensure};
use system_tests::{Config, Running};

const DROP_IN: &str = "/etc/systemd/system/docker.service.d/50-options.conf";

/// Commands to run as the user `core`, each with a part of its expected output.
const EXAMPLES: &[(&str, &str)] = &[
    ("bash -lc 'echo editor=$EDITOR'", "editor=vi\n"),
    ("docker info --format '{{json .RegistryConfig}}'", "127.0.0.1:5000"),
    (
        "sudo -u ops journalctl -n 1 || echo failed",
        "group 'systemd-journal' may read it: use sudo, or add the user\nfailed",
    ),
    ("printf '%(%F)T\\n' 86400", "1970-01-02\n"),
    ("TZ=CET-1CEST date -d @0 +%H:%M", "01:00\n"),
    ("type top stty getent diff cmp ss ping lsblk blkid systemd-run su && echo all", "\nall\n"),
    ("sudo stty -F /dev/console", "speed 115200 baud"),
    ("sudo stty -F /dev/console 57600 && sudo stty -F /dev/console", "speed 57600 baud"),
    ("sudo nope", "sudo: nope: command not found\n"),
    ("stat -c '%U %a' /run/from-tmpfiles", "ops 750\n"),
    ("sudo -u ops sudo id -un", "root\n"),
    ("sudo -u ops sudo id -u", "not allowed to execute"),
    ("sudo systemd-run -q --scope -u a sh -c 'cat /proc/self/cgroup; exit 3'; echo $?", "/a.scope\n3\n"),
    (
        "echo piped | sudo systemd-run -q --pipe --uid ops sh -c 'cat; id -un; exit 4'; echo $?",
        "piped\nops\n4\n",
    ),
    ("systemd-run --wait false; echo $?", "code=exited/status=1\n"),
    ("systemd-run -q --wait -u again false; systemd-run -q --wait -u again true; echo is $?", "is 0\n"),
    (
        "printf '[Service]\\nExecStart=/bin/echo kept\\n' | sudo tee /run/systemd/system/mine.service >/dev/null; \
         sudo systemd-run -u mine true; tail -1 /run/systemd/system/mine.service",
        "choose another name with --unit\nExecStart=/bin/echo kept\n",
    ),
    ("echo $FROM_SSHD_CONFIG", "yes\n"),
    // Port 2222, which sshd_config adds.
    ("grep -c ':08AE ' /proc/net/tcp6", "1\n"),
];

pub(super) fn configure(config: Config) -> Config {
    let options = "--log-opt max-size=50m --insecure-registry=127.0.0.1:5000";
    let config = config
        .file("/etc/tmpfiles.d/a.conf", 0o644, "d /run/from-tmpfiles 0750 ops\n")
        .file("/etc/sudoers.d/ops", 0o440, "ops ALL = NOPASSWD: /bin/id -un\n")
        .file("/etc/ssh/sshd_config.d/a.conf", 0o644, "Port 22\nPort 2222\nSetEnv FROM_SSHD_CONFIG=yes\n");
    config.file("/etc/profile.d/editor.sh", 0o644, "export EDITOR=vi\n").file(
        DROP_IN,
        0o644,
        &format!("[Service]\nEnvironment=\"DOCKER_OPTS={options}\"\n"),
    )
}

pub(super) fn check(running: &Running<'_>) -> Result<()> {
    for (command, expected) in EXAMPLES {
        let output = running.try_ssh(&format!("exec 2>&1; {command}"))?.stdout;
        ensure!(output.contains(expected), "`{command}` printed: {output}");
    }
    a_drop_in_may_start_dockerd(running)
}

fn a_drop_in_may_start_dockerd(running: &Running<'_>) -> Result<()> {
    let unit =
        "[Service]\nExecStart=\nExecStart=/usr/bin/dockerd -H unix:///var/run/docker.sock --label as=dockerd";
    let script = format!(
        "echo '{unit}' > {DROP_IN} && systemctl daemon-reload && systemctl restart docker && docker info --format '{{{{.Labels}}}}'"
    );
    let output = running.as_root(&script)?;
    ensure!(output.stdout.contains("as=dockerd"), "{output:?}");
    Ok(())
}
