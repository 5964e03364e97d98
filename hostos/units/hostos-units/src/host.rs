//! Reads information about this host, such as its ids, os-release, memory and users. It uses only files.

use std::fs;
use std::path::Path;

use passwd_file::User;
use unit_file::Specifiers;
use units_core::Options;

/// Returns the values of the `%` specifiers on this host.
pub(crate) fn specifiers(options: &Options) -> Specifiers {
    let text = |path: &Path| path.display().to_string();
    Specifiers {
        machine_id: first_line("/etc/machine-id"),
        boot_id: boot_id(),
        host_name: host_name(),
        kernel: first_line("/proc/sys/kernel/osrelease"),
        architecture: if cfg!(target_arch = "aarch64") { "arm64" } else { "x86-64" }.into(),
        os_release: os_release(),
        user: "root".into(),
        uid: 0,
        group: "root".into(),
        gid: 0,
        home: "/root".into(),
        shell: "/bin/sh".into(),
        runtime_dir: text(&options.runtime_dir),
        state_dir: text(&options.state_dir),
        cache_dir: text(&options.cache_dir),
        logs_dir: text(&options.logs_dir),
        config_dir: text(&options.config_dir),
        tmp_dir: "/tmp".into(),
        var_tmp_dir: "/var/tmp".into(),
        fragment: String::new(),
    }
}

fn first_line(path: &str) -> String {
    fs::read_to_string(path).unwrap_or_default().lines().next().unwrap_or_default().trim().to_owned()
}

/// Returns the boot ID as 32 hexadecimal digits.
pub(crate) fn boot_id() -> String {
    first_line("/proc/sys/kernel/random/boot_id").replace('-', "")
}

pub(crate) fn host_name() -> String {
    first_line("/proc/sys/kernel/hostname")
}

/// Returns a random ID of 32 hexadecimal digits.
pub(crate) fn random_id() -> String {
    first_line("/proc/sys/kernel/random/uuid").replace('-', "")
}

fn os_release() -> Vec<(String, String)> {
    let text = fs::read_to_string("/etc/os-release").or_else(|_| fs::read_to_string("/usr/lib/os-release"));
    unit_file::parse_environment_file(&text.unwrap_or_default())
}

/// Returns the host's total memory in bytes.
pub(crate) fn memory_total() -> Option<u64> {
    let text = fs::read_to_string("/proc/meminfo").ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    line.trim().trim_end_matches("kB").trim().parse::<u64>().ok().map(|kib| kib * 1024)
}

/// Returns the host's maximum number of processes and threads.
pub(crate) fn tasks_total() -> Option<u64> {
    let read = |path| first_line(path).parse::<u64>().ok();
    Some(read("/proc/sys/kernel/pid_max")?.min(read("/proc/sys/kernel/threads-max")?))
}

/// Returns the kernel's limit on open files per process.
pub(crate) fn open_files_maximum() -> u64 {
    first_line("/proc/sys/fs/nr_open").parse().unwrap_or(1 << 20)
}

/// Returns whether the user has a real shell, rather than a program that denies the login.
pub(crate) fn has_shell(user: &User) -> bool {
    let name = user.shell.rsplit('/').next().unwrap_or_default();
    !matches!(name, "" | "nologin" | "false" | "true" | "null")
}

/// Finds a user by name or UID in the text of a passwd file.
pub(crate) fn find_user(passwd: &str, wanted: &str) -> Option<User> {
    passwd_file::user(passwd, wanted).or_else(|| {
        let uid = wanted.parse().ok()?;
        Some(User { name: wanted.to_owned(), uid, gid: uid, home: "/".into(), shell: "/bin/sh".into() })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const PASSWD: &str = "root:x:0:0:root:/root:/bin/bash\nbad\ncore:x:500:500::/home/core:/bin/sh\n";

    #[test]
    fn users_are_found_by_name_or_number() {
        let core = find_user(PASSWD, "core").expect("known");
        assert_eq!((core.uid, core.gid, core.home.as_str()), (500, 500, "/home/core"));
        assert_eq!(find_user(PASSWD, "500"), Some(core));
        assert_eq!(find_user(PASSWD, "nobody"), None);
        assert_eq!(find_user(PASSWD, "7").map(|user| user.gid), Some(7), "a number needs no entry");
    }
}
