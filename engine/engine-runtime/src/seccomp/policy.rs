//! The system calls that the default filter denies.
//!
//! Every call up to [`Table::newest`] was reviewed, and calls that are not listed are harmless. Newer calls fail with
//! `ENOSYS`, so that programs fall back to older calls.

use super::abi::Abi;

/// The system call policy for one architecture.
#[derive(Debug, Clone)]
pub(super) struct Table {
    /// The architecture's `AUDIT_ARCH_*` value.
    pub(super) architecture: u32,
    /// The calls that fail with `EPERM`.
    pub(super) refused: Vec<u32>,
    /// The highest known system call number.
    pub(super) newest: u32,
    /// Calls that depend on an argument.
    pub(super) conditional: Vec<(u32, Condition)>,
    /// Known calls that fail with `ENOSYS`, so that the program uses an older call instead.
    pub(super) hidden: Vec<u32>,
    /// The calls that are allowed although their numbers are far above [`Table::newest`], in ascending order.
    pub(super) private: Vec<u32>,
}

/// A condition on a call's first argument.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Condition {
    /// The argument has none of these bits set.
    Without(u32),
    /// The argument equals one of these values.
    OneOf(Vec<u32>),
    /// The argument equals none of these values.
    NoneOf(Vec<u32>),
}

/// Namespace flags of `clone`.
const NEW_NAMESPACES: u32 = 0x7e02_0000;
/// The allowed arguments of the `personality` system call, including `u32::MAX`, which only queries the current
/// personality.
const PERSONALITIES: [u32; 5] = [0, 8, 0x20000, 0x20008, u32::MAX];
/// The denied socket families, which have a large attack surface: kernel crypto and VM sockets.
const FAMILIES: [u32; 2] = [38, 40];

const DAC_READ_SEARCH: u64 = 1 << 2;
const SYS_MODULE: u64 = 1 << 16;
const SYS_RAWIO: u64 = 1 << 17;
const SYS_CHROOT: u64 = 1 << 18;
const SYS_PTRACE: u64 = 1 << 19;
const SYS_PACCT: u64 = 1 << 20;
const SYS_ADMIN: u64 = 1 << 21;
const SYS_BOOT: u64 = 1 << 22;
const SYS_NICE: u64 = 1 << 23;
const SYS_TIME: u64 = 1 << 25;
const SYS_TTY_CONFIG: u64 = 1 << 26;
const SYSLOG: u64 = 1 << 34;
const PERFMON: u64 = 1 << 38;
const BPF: u64 = 1 << 39;
/// The capability mask of a call that no capability allows.
const NEVER: u64 = 0;

/// The denied system calls, each with a mask of capabilities. A container that has any capability in the mask may use
/// the call. Calls that do not exist on an architecture are skipped there.
const REFUSED: &[(&str, u64)] = &[
    ("_sysctl", NEVER),
    ("acct", SYS_PACCT),
    ("add_key", NEVER),
    ("afs_syscall", NEVER),
    ("bpf", SYS_ADMIN | BPF),
    ("chroot", SYS_CHROOT),
    ("clock_settime", SYS_TIME),
    ("clock_settime64", SYS_TIME),
    ("create_module", NEVER),
    ("delete_module", SYS_MODULE),
    ("fanotify_init", SYS_ADMIN),
    ("finit_module", SYS_MODULE),
    ("fsconfig", SYS_ADMIN),
    ("fsmount", SYS_ADMIN),
    ("fsopen", SYS_ADMIN),
    ("fspick", SYS_ADMIN),
    ("get_kernel_syms", NEVER),
    ("get_mempolicy", SYS_NICE),
    ("getpmsg", NEVER),
    ("init_module", SYS_MODULE),
    ("io_uring_enter", NEVER),
    ("io_uring_register", NEVER),
    ("io_uring_setup", NEVER),
    ("ioperm", SYS_RAWIO),
    ("iopl", SYS_RAWIO),
    ("kcmp", SYS_PTRACE),
    ("kexec_file_load", NEVER),
    ("kexec_load", NEVER),
    ("keyctl", NEVER),
    ("lookup_dcookie", SYS_ADMIN),
    ("mbind", SYS_NICE),
    ("migrate_pages", NEVER),
    ("mount", SYS_ADMIN),
    ("mount_setattr", SYS_ADMIN),
    ("move_mount", SYS_ADMIN),
    ("move_pages", NEVER),
    ("nfsservctl", NEVER),
    ("open_by_handle_at", DAC_READ_SEARCH),
    ("open_tree", SYS_ADMIN),
    ("pciconfig_iobase", NEVER),
    ("pciconfig_read", NEVER),
    ("pciconfig_write", NEVER),
    ("perf_event_open", SYS_ADMIN | PERFMON),
    ("pidfd_getfd", SYS_PTRACE),
    ("pivot_root", NEVER),
    ("process_madvise", SYS_PTRACE),
    ("putpmsg", NEVER),
    ("query_module", NEVER),
    ("quotactl", SYS_ADMIN),
    ("quotactl_fd", SYS_ADMIN),
    ("reboot", SYS_BOOT),
    ("request_key", NEVER),
    ("security", NEVER),
    ("set_mempolicy", SYS_NICE),
    ("set_mempolicy_home_node", SYS_NICE),
    ("setdomainname", SYS_ADMIN),
    ("sethostname", SYS_ADMIN),
    ("setns", SYS_ADMIN),
    ("settimeofday", SYS_TIME),
    ("stime", SYS_TIME),
    ("swapoff", NEVER),
    ("swapon", NEVER),
    ("sysfs", NEVER),
    ("syslog", SYS_ADMIN | SYSLOG),
    ("tuxcall", NEVER),
    ("umount", SYS_ADMIN),
    ("umount2", SYS_ADMIN),
    ("unshare", SYS_ADMIN),
    ("uselib", NEVER),
    ("userfaultfd", NEVER),
    ("ustat", NEVER),
    ("vhangup", SYS_TTY_CONFIG),
    ("vm86", NEVER),
    ("vm86old", NEVER),
    ("vserver", NEVER),
];

/// The system calls specific to 32-bit Arm ("private" calls) that Docker allows. Every C library needs `set_tls` in
/// order to start.
const PRIVATE: [&str; 3] = ["breakpoint", "cacheflush", "set_tls"];

/// The number of `mseal`, the newest known call. Later calls fail with `ENOSYS`.
const NEWEST: u32 = 462;

/// Returns the filter's table for a container with these capabilities.
pub(super) fn table(abi: Abi, capabilities: u64) -> Table {
    let number = |name| abi.number(name).expect("every architecture has this call");
    let mut conditional = vec![
        (number("personality"), Condition::OneOf(PERSONALITIES.to_vec())),
        (number("socket"), Condition::NoneOf(FAMILIES.to_vec())),
    ];
    let mut hidden = Vec::new();
    if capabilities & SYS_ADMIN == 0 {
        conditional.push((number("clone"), Condition::Without(NEW_NAMESPACES)));
        // The flags of `clone3` are in memory, which a filter cannot read.
        hidden.push(number("clone3"));
    }
    let refused = REFUSED.iter().filter(|(_, allowed_by)| allowed_by & capabilities == 0);
    Table {
        architecture: abi.audit(),
        refused: refused.filter_map(|(name, _)| abi.number(name)).collect(),
        newest: NEWEST,
        conditional,
        hidden,
        private: PRIVATE.iter().filter_map(|name| abi.number(name)).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_name_is_misspelled() {
        for name in REFUSED.iter().map(|(name, _)| *name).chain(PRIVATE) {
            assert!(Abi::ALL.iter().any(|abi| abi.number(name).is_some()), "{name}");
        }
    }
}
