//! Parses the settings that restrict system calls, such as `SystemCallFilter=` and `Restrict…=`. The `seccomp` module
//! turns them into kernel filters.

use std::collections::BTreeSet;

use unit_file::parse_bool;

use super::Section;
use super::syscalls::{Named, resolve};
use super::table::directives;

/// Names of namespaces and their flags for `clone`.
pub const NAMESPACES: [(&str, i32); 8] = [
    ("cgroup", libc::CLONE_NEWCGROUP),
    ("ipc", libc::CLONE_NEWIPC),
    ("net", libc::CLONE_NEWNET),
    ("mnt", libc::CLONE_NEWNS),
    ("pid", libc::CLONE_NEWPID),
    ("user", libc::CLONE_NEWUSER),
    ("uts", libc::CLONE_NEWUTS),
    ("time", 0x80),
];

const FAMILIES: [(&str, i32); 26] = [
    ("AF_UNIX", libc::AF_UNIX),
    ("AF_LOCAL", libc::AF_UNIX),
    ("AF_INET", libc::AF_INET),
    ("AF_INET6", libc::AF_INET6),
    ("AF_NETLINK", libc::AF_NETLINK),
    ("AF_PACKET", libc::AF_PACKET),
    ("AF_VSOCK", libc::AF_VSOCK),
    ("AF_ALG", libc::AF_ALG),
    ("AF_BLUETOOTH", libc::AF_BLUETOOTH),
    ("AF_CAN", libc::AF_CAN),
    ("AF_KEY", libc::AF_KEY),
    ("AF_TIPC", libc::AF_TIPC),
    ("AF_XDP", libc::AF_XDP),
    ("AF_AX25", libc::AF_AX25),
    ("AF_IPX", libc::AF_IPX),
    ("AF_APPLETALK", libc::AF_APPLETALK),
    ("AF_NETROM", libc::AF_NETROM),
    ("AF_X25", libc::AF_X25),
    ("AF_PPPOX", libc::AF_PPPOX),
    ("AF_LLC", libc::AF_LLC),
    ("AF_IB", libc::AF_IB),
    ("AF_RXRPC", libc::AF_RXRPC),
    ("AF_PHONET", libc::AF_PHONET),
    ("AF_NFC", libc::AF_NFC),
    ("AF_KCM", 41),
    ("AF_SMC", 43),
];

/// An allow list or a deny list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Choice<T: Ord> {
    /// True for an allow list, false for a deny list.
    pub allow: bool,
    /// The listed items.
    pub items: BTreeSet<T>,
}

/// The action for a system call that the filter blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stop {
    /// Kills the process with SIGSYS.
    Kill,
    /// Fails the call with this error number.
    Errno(u16),
}

directives! {
    /// The system calls that the processes of a service may not make.
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    pub struct Confinement;
    pub(crate) fn parse(section, key);

    /// The system calls that `SystemCallFilter=` allows or denies, by number. A blocked call may have its own action,
    /// which overrides the default action.
    "SystemCallFilter" => pub calls: Option<Choice<(i64, Option<Stop>)>> = calls(section);
    /// The default action for blocked calls.
    "SystemCallErrorNumber" => pub stop: Option<Stop> = section.parsed(key, stop);
    "SystemCallArchitectures" => pub(crate) native_only: bool = architectures(section);
    "RestrictAddressFamilies" => pub families: Option<Choice<i32>> = families(section);
    /// Flags of the namespaces that may not be made or joined.
    "RestrictNamespaces" => pub forbidden_namespaces: i32 = namespaces(section);
    "RestrictRealtime" => pub no_realtime: bool = section.flag(key, false);
    "RestrictSUIDSGID" => pub no_suid_sgid: bool =
        section.flag(key, false) || section.flag("DynamicUser", false);
    "MemoryDenyWriteExecute" => pub no_writable_code: bool = section.flag(key, false);
    "LockPersonality" => pub fixed_personality: bool = section.flag(key, false);
    "ProtectKernelModules" => pub no_modules: bool = section.flag(key, false);
    "ProtectKernelLogs" => pub no_kernel_log: bool = section.flag(key, false);
    "ProtectClock" => pub no_clock: bool = section.flag(key, false);
    "ProtectHostname" => pub no_host_name: bool = section.flag(key, false);
    "PrivateDevices" => pub no_raw_io: bool = section.flag(key, false);
}

impl Confinement {
    /// Returns whether any system call is restricted.
    pub fn needs_filter(&self) -> bool {
        *self != Self { stop: self.stop, ..Self::default() }
    }

    /// Returns the capabilities that these settings remove, in addition to blocking system calls.
    pub fn lost_capabilities(&self) -> u64 {
        let rules = [
            (self.no_modules, "CAP_SYS_MODULE"),
            (self.no_clock, "CAP_SYS_TIME"),
            (self.no_clock, "CAP_WAKE_ALARM"),
            (self.no_kernel_log, "CAP_SYSLOG"),
            (self.no_raw_io, "CAP_SYS_RAWIO"),
            (self.no_raw_io, "CAP_MKNOD"),
        ];
        rules.iter().filter(|(lost, _)| *lost).filter_map(|(_, name)| super::capability::bit(name)).sum()
    }
}

/// Parses the action for a blocked call: `kill`, or an error name or number.
fn stop(text: &str) -> Option<Stop> {
    if text == "kill" {
        return Some(Stop::Kill);
    }
    let number = text.parse::<u16>().ok().filter(|number| (1..=4095).contains(number));
    number.or_else(|| super::syscalls::errno(text)).map(Stop::Errno)
}

/// Merges the `SystemCallFilter=` lists. The first list decides whether the result allows or denies calls.
fn calls(section: &Section<'_>) -> Option<Choice<(i64, Option<Stop>)>> {
    const KEY: &str = "SystemCallFilter";
    let mut choice: Option<Choice<(i64, Option<Stop>)>> = None;
    for value in section.list_with_resets(KEY) {
        let Some(value) = value else {
            choice = None;
            continue;
        };
        let (inverted, words) = value.strip_prefix('~').map_or((false, value.as_str()), |rest| (true, rest));
        let choice = choice.get_or_insert_with(|| first_choice(!inverted));
        for word in words.split_ascii_whitespace() {
            let (name, own) = word.split_once(':').map_or((word, None), |(name, own)| (name, Some(own)));
            if own.is_some() && !inverted {
                let message = format!("Allow-listed system calls cannot take error number, ignoring: {word}");
                section.note(KEY, word, &message);
                continue;
            }
            let answer = own.and_then(stop);
            if own.is_some() && answer.is_none() {
                section.note(
                    KEY,
                    word,
                    &format!("Failed to parse error number of system call, ignoring: {word}"),
                );
                continue;
            }
            let numbers = match resolve(name) {
                Some(Named::Numbers(numbers)) => numbers,
                Some(Named::Elsewhere) => continue,
                None => {
                    section.note(KEY, name, &format!("Failed to parse system call, ignoring: {name}"));
                    continue;
                }
            };
            for number in numbers {
                choice.items.retain(|(known, _)| *known != number);
                if inverted != choice.allow {
                    choice.items.insert((number, answer));
                }
            }
        }
    }
    choice
}

/// Creates the initial list. An allow list starts with the calls that every program needs.
fn first_choice(allow: bool) -> Choice<(i64, Option<Stop>)> {
    let always = match resolve("@default") {
        Some(Named::Numbers(numbers)) if allow => numbers,
        _ => Vec::new(),
    };
    Choice { allow, items: always.into_iter().map(|number| (number, None)).collect() }
}

/// Returns whether `SystemCallArchitectures=` is set, which restricts the unit to native programs. Warns about each
/// listed architecture other than the native one, because our seccomp filters always reject foreign programs.
fn architectures(section: &Section<'_>) -> bool {
    const KEY: &str = "SystemCallArchitectures";
    let native = if cfg!(target_arch = "aarch64") { "arm64" } else { "x86-64" };
    let words = section.words(KEY);
    for word in words.iter().filter(|word| !["native", native].contains(&word.as_str())) {
        section.note(
            KEY,
            word,
            &format!("{KEY}={word} is not supported, only native programs run in this unit"),
        );
    }
    !words.is_empty()
}

fn families(section: &Section<'_>) -> Option<Choice<i32>> {
    const KEY: &str = "RestrictAddressFamilies";
    let mut choice: Option<Choice<i32>> = None;
    for value in section.list_with_resets(KEY) {
        let Some(value) = value else {
            choice = None;
            continue;
        };
        if value == "none" {
            choice = Some(Choice { allow: true, items: BTreeSet::new() });
            continue;
        }
        let (inverted, words) = value.strip_prefix('~').map_or((false, value.as_str()), |rest| (true, rest));
        let choice = choice.get_or_insert_with(|| Choice { allow: !inverted, items: BTreeSet::new() });
        for word in words.split_ascii_whitespace() {
            match FAMILIES.iter().find(|(name, _)| *name == word) {
                Some((_, family)) if inverted != choice.allow => drop(choice.items.insert(*family)),
                Some((_, family)) => drop(choice.items.remove(family)),
                None => section.note(KEY, word, &format!("Failed to parse address family, ignoring: {word}")),
            }
        }
    }
    choice
}

/// Returns the flags of the forbidden namespaces. `yes` forbids all, a list names the allowed namespaces, and a list
/// after `~` names the forbidden namespaces.
fn namespaces(section: &Section<'_>) -> i32 {
    const KEY: &str = "RestrictNamespaces";
    let all = NAMESPACES.iter().fold(0, |flags, (_, flag)| flags | flag);
    let mut allowed: Option<i32> = None;
    for value in section.list_with_resets(KEY) {
        let Some(value) = value else {
            allowed = None;
            continue;
        };
        if let Some(restrict) = parse_bool(&value) {
            allowed = Some(if restrict { 0 } else { all });
            continue;
        }
        let (inverted, words) = value.strip_prefix('~').map_or((false, value.as_str()), |rest| (true, rest));
        let mut named = 0;
        for word in words.split_ascii_whitespace() {
            match NAMESPACES.iter().find(|(name, _)| *name == word) {
                Some((_, flag)) => named |= flag,
                None => section.note(KEY, word, &format!("Failed to parse namespace type, ignoring: {word}")),
            }
        }
        allowed = Some(match (allowed, inverted) {
            (Some(known), false) => known | named,
            (None, false) => named,
            (known, true) => known.unwrap_or(all) & !named,
        });
    }
    all & !allowed.unwrap_or(all)
}
