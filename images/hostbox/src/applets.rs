//! The table of programs, sorted by name.

use std::ffi::OsString;
use std::process::ExitCode;

pub(crate) use hostos_userland::Program;

const fn program(name: &'static str, run: fn(Vec<OsString>) -> ExitCode) -> Program {
    Program { name, run }
}

/// The daemons, their clients and the shell, sorted by name.
const MAIN: &[Program] = &[
    program("agetty", hostos_console::agetty),
    program("bash", hostos_shell::run),
    program("curl", hostos_curl::run),
    program("docker", engine_cli::run),
    // The name that units of Docker's own documentation start.
    program("dockerd", engined::run),
    program("engine-dns", engined::run_resolver),
    program("engined", engined::run),
    program("etcd", kvd::run),
    program("etcdctl", kvctl::run),
    program("fleetctl", fleetctl::run),
    program("fleetd", fleetd::run),
    program("groupadd", hostos_provision::groupadd),
    program("groupdel", hostos_provision::groupdel),
    program("groupmod", hostos_provision::groupmod),
    program("halt", systemctl),
    program("hostos", hostos),
    program("hostos-directories", hostos_directories::run),
    program("hostos-guest-agent", hostos_init::guest_agent),
    program("hostos-init", hostos_init::run),
    program("ip", hostos_ip::run),
    program("ip6tables-restore", iptables_restore::run),
    program("iptables-restore", iptables_restore::run),
    program("journalctl", journalctl),
    program("jq", hostos_jq::run),
    program("kubed", kubed::run),
    program("kvctl", kvctl::run),
    program("kvd", kvd::run),
    program("mkfs.ext4", hostos_provision::mkfs_ext4),
    program("mkswap", hostos_provision::mkswap),
    program("networkctl", |args| hostos_ip::networkctl(args, hostos_init::networkctl)),
    program("poweroff", systemctl),
    program("reboot", systemctl),
    program("scp", hostos_sshd::run_scp),
    program("sftp-server", hostos_sshd::run_sftp_server),
    program("sh", hostos_shell::run),
    program("ssh", hostos_ssh::ssh),
    program("ssh-agent-relay", hostos_sshd::run_agent_relay),
    program("ssh-keygen", hostos_ssh::keygen),
    program("sshd", hostos_sshd::run),
    program("swapoff", |args| hostos_units::swapoff(&args)),
    program("swapon", |args| hostos_units::swapon(&args)),
    program("swarm", swarm_classic::run),
    program("sysctl", hostos_init::sysctl),
    program("systemctl", systemctl),
    program("systemd-detect-virt", |args| hostos_units::detect_virt(&args)),
    program("toolbox", hostos_console::toolbox),
    program("udevadm", hostos_init::udevadm),
    program("update-ca-certificates", hostos_init::update_ca_certificates),
    program("useradd", hostos_provision::useradd),
    program("userdel", hostos_provision::userdel),
    program("usermod", hostos_provision::usermod),
    program("wget", hostos_curl::run_wget),
];

/// Every name under which the image starts this executable.
pub(crate) fn programs() -> impl Iterator<Item = &'static Program> {
    MAIN.iter().chain(hostos_userland::OWN).chain(hostos_userland::FOREIGN)
}

fn hostos(args: Vec<OsString>) -> ExitCode {
    hostos_update::run(args, hostos_provision::command(), hostos_provision::run)
}

fn systemctl(args: Vec<OsString>) -> ExitCode {
    hostos_units::systemctl(&args)
}

fn journalctl(args: Vec<OsString>) -> ExitCode {
    hostos_units::journalctl(&args)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// The programs that 182 real fleet units call, directly or inside a shell. Editors, pagers, package managers and
    /// iptables are omitted.
    const CALLED: &[&str] = &[
        "awk",
        "bash",
        "blkid",
        "base64",
        "basename",
        "cat",
        "chmod",
        "chown",
        "cmp",
        "cp",
        "curl",
        "cut",
        "date",
        "diff",
        "dirname",
        "docker",
        "echo",
        "egrep",
        "env",
        "etcdctl",
        "expr",
        "false",
        "find",
        "fleetctl",
        "flock",
        "free",
        "getent",
        "grep",
        "gunzip",
        "gzip",
        "head",
        "hostname",
        "id",
        "install",
        "ip",
        "journalctl",
        "jq",
        "kill",
        "killall",
        "ln",
        "logger",
        "lsblk",
        "ls",
        "mkdir",
        "mktemp",
        "mount",
        "mv",
        "nohup",
        "pgrep",
        "ping",
        "pkill",
        "printenv",
        "printf",
        "ps",
        "readlink",
        "rm",
        "rmdir",
        "sed",
        "seq",
        "sh",
        "sha256sum",
        "sleep",
        "sort",
        "ss",
        "stat",
        "stty",
        "su",
        "sudo",
        "sync",
        "systemctl",
        "systemd-notify",
        "systemd-run",
        "tail",
        "tar",
        "tee",
        "test",
        "timeout",
        "top",
        "touch",
        "tr",
        "true",
        "umount",
        "uname",
        "uniq",
        "wc",
        "which",
        "whoami",
        "xargs",
    ];

    #[test]
    fn what_real_units_call_is_here() {
        let names: BTreeSet<_> = programs().map(|program| program.name).collect();
        let missing: Vec<_> = CALLED.iter().filter(|name| !names.contains(*name)).collect();
        assert!(missing.is_empty(), "{missing:?}");
    }

    #[test]
    fn configs_are_checked_against_these_names() {
        let names: BTreeSet<_> =
            programs().map(|program| program.name).chain(["e2fsck", "engine-shim", "hostbox"]).collect();
        let listed = include_str!("../../../hostos/config/hostos-config/src/ineffective/programs.txt");
        let listed = listed.split_whitespace().collect();
        let differing: Vec<_> = names.symmetric_difference(&listed).collect();
        assert!(differing.is_empty(), "update hostos-config's programs.txt: {differing:?}");
    }

    #[test]
    fn no_name_stands_for_two_programs() {
        let names: BTreeSet<_> = programs().map(|program| program.name).collect();
        assert_eq!(names.len(), programs().count());
        assert!(MAIN.windows(2).all(|pair| pair[0].name < pair[1].name));
    }
}
