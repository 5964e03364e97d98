//! Builds seccomp filters from a unit's [`Confinement`]. The child installs them just before `execve`.
//!
//! The kernel runs every filter and applies the strictest result, so each kind of restriction has its own filter.
//!
//! The filters come from seccompiler. A unit with a filter runs native programs only.
#![allow(unsafe_code, reason = "installing a filter has no safe form")]

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;

use seccompiler::{
    BackendError, BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter,
    SeccompRule, TargetArch, sock_filter,
};
use units_core::config::confinement::{Choice, Confinement, NAMESPACES, Stop};
use units_core::config::syscalls::{Named, resolve};

/// Compiles the filters for a unit's processes, in the order in which to install them.
///
/// # Errors
/// Fails if seccompiler rejects a rule.
pub(crate) fn compile(confinement: &Confinement) -> Result<Vec<BpfProgram>, BackendError> {
    let mut filters = refuse_x32().into_iter().collect::<Vec<_>>();
    let refused = [
        (forbidden(confinement)?, libc::EPERM),
        (unsupported(confinement), libc::ENOSYS),
        (sockets(confinement.families.as_ref())?, libc::EAFNOSUPPORT),
    ];
    for (rules, errno) in refused {
        if !rules.by_syscall.is_empty() {
            let action = SeccompAction::Errno(errno.unsigned_abs());
            filters.push(program(rules.by_syscall, SeccompAction::Allow, action)?);
        }
    }
    if let Some(calls) = &confinement.calls {
        filters.extend(listed(calls, confinement.stop.unwrap_or(Stop::Kill))?);
    }
    Ok(filters)
}

/// Installs the filters. This must be the last step before `execve`.
pub(crate) fn install(filters: &[BpfProgram]) -> io::Result<()> {
    for filter in filters {
        let program = libc::sock_fprog {
            len: u16::try_from(filter.len()).map_err(|_| io::ErrorKind::InvalidInput)?,
            filter: filter.as_ptr().cast::<libc::sock_filter>().cast_mut(),
        };
        // SAFETY: `program` has the layout that the kernel expects, and is only read during the call.
        let set = || unsafe {
            libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, 0, &raw const program)
        };
        if set() == 0 {
            continue;
        }
        // Without CAP_SYS_ADMIN, installing a filter requires `no_new_privs`.
        //
        // SAFETY: plain system call on this process.
        if unsafe { libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) } < 0 || set() != 0 {
            return Err(io::Error::last_os_error());
        }
    }
    Ok(())
}

/// Seccomp rules by system call number. An empty list of rules always matches.
#[derive(Default)]
struct Rules {
    by_syscall: BTreeMap<i64, Vec<SeccompRule>>,
}

impl Rules {
    fn always(&mut self, name: &str) {
        if let Some(Named::Numbers(numbers)) = resolve(name) {
            self.by_syscall.extend(numbers.into_iter().map(|number| (number, Vec::new())));
        }
    }

    /// Adds a rule that matches if all conditions hold. A condition is an argument index, a comparison and a value.
    fn when(&mut self, name: &str, conditions: &[(u8, SeccompCmpOp, i32)]) -> Result<(), BackendError> {
        // Not every architecture has every call.
        let Some(Named::Numbers(numbers)) = resolve(name) else { return Ok(()) };
        for number in numbers {
            let conditions = conditions.iter().map(|(place, comparison, value)| {
                let value = u64::from(value.cast_unsigned());
                SeccompCondition::new(*place, SeccompCmpArgLen::Dword, comparison.clone(), value)
            });
            let rule = SeccompRule::new(conditions.collect::<Result<_, _>>()?)?;
            match self.by_syscall.entry(number) {
                Entry::Vacant(entry) => drop(entry.insert(vec![rule])),
                // An empty list of rules already matches every call.
                Entry::Occupied(entry) if entry.get().is_empty() => {}
                Entry::Occupied(mut entry) => entry.get_mut().push(rule),
            }
        }
        Ok(())
    }

    /// Adds a rule that matches if all of `bits` are set in the argument at index `place`.
    fn with_bits(&mut self, name: &str, place: u8, bits: i32) -> Result<(), BackendError> {
        self.when(name, &[(place, masked(bits), bits)])
    }
}

fn masked(bits: i32) -> SeccompCmpOp {
    SeccompCmpOp::MaskedEq(u64::from(bits.cast_unsigned()))
}

/// Returns the rules for system calls that must fail with EPERM.
fn forbidden(confinement: &Confinement) -> Result<Rules, BackendError> {
    let mut rules = Rules::default();
    let wholly = [
        (confinement.no_modules, "@module"),
        (confinement.no_kernel_log, "syslog"),
        (confinement.no_clock, "@clock"),
        (confinement.no_host_name, "sethostname"),
        (confinement.no_host_name, "setdomainname"),
        (confinement.no_raw_io, "@raw-io"),
        // `sched_setattr` is forbidden entirely, because its policy is behind a pointer, which a filter cannot follow.
        (confinement.no_realtime, "sched_setattr"),
    ];
    for (_, name) in wholly.iter().filter(|(wanted, _)| *wanted) {
        rules.always(name);
    }
    for (_, flag) in NAMESPACES.iter().filter(|(_, flag)| confinement.forbidden_namespaces & flag != 0) {
        rules.with_bits("unshare", 0, *flag)?;
        // In the flags of `clone`, the bit of `CLONE_NEWTIME` is part of the exit signal's number.
        if *flag != CLONE_NEWTIME {
            rules.with_bits("clone", 0, *flag)?;
        }
        rules.with_bits("setns", 1, *flag)?;
    }
    if confinement.forbidden_namespaces != 0 {
        // With type 0, `setns` would join a namespace of any type.
        rules.when("setns", &[(1, SeccompCmpOp::Eq, 0)])?;
    }
    if confinement.no_realtime {
        for policy in [libc::SCHED_FIFO, libc::SCHED_RR, SCHED_DEADLINE] {
            rules.when("sched_setscheduler", &[(1, masked(!libc::SCHED_RESET_ON_FORK), policy)])?;
        }
    }
    if confinement.no_writable_code {
        rules.with_bits("mmap", 2, libc::PROT_WRITE | libc::PROT_EXEC)?;
        rules.with_bits("mprotect", 2, libc::PROT_EXEC)?;
        rules.with_bits("pkey_mprotect", 2, libc::PROT_EXEC)?;
        rules.with_bits("shmat", 2, libc::SHM_EXEC)?;
    }
    if confinement.fixed_personality {
        // Querying the personality (-1) and setting the default personality (0) remain allowed.
        rules.when("personality", &[(0, SeccompCmpOp::Ne, -1), (0, SeccompCmpOp::Ne, 0)])?;
    }
    if confinement.no_suid_sgid {
        for bit in [0o4000, 0o2000] {
            for (name, place) in
                [("chmod", 1), ("fchmod", 1), ("fchmodat", 2), ("mknod", 1), ("mknodat", 2), ("creat", 1)]
            {
                rules.with_bits(name, place, bit)?;
            }
            for (name, flags) in [("open", 1), ("openat", 2)] {
                let creates = (flags, masked(libc::O_CREAT), libc::O_CREAT);
                rules.when(name, &[creates, (flags + 1, masked(bit), bit)])?;
            }
        }
    }
    Ok(rules)
}

const CLONE_NEWTIME: i32 = 0x80;
const SCHED_DEADLINE: i32 = 6;

/// Returns the rules that disable `clone3`, `openat2` and `fchmodat2` where these newer system calls could bypass the
/// unit's restrictions. The first two pass their arguments in memory, which a filter cannot inspect. When a call is
/// disabled, programs fall back to the older call, which the filters do inspect.
fn unsupported(confinement: &Confinement) -> Rules {
    let mut rules = Rules::default();
    if confinement.forbidden_namespaces != 0 {
        rules.always("clone3");
    }
    if confinement.no_suid_sgid {
        rules.always("openat2");
        rules.by_syscall.insert(FCHMODAT2, Vec::new());
    }
    rules
}

/// The number of `fchmodat2` on every architecture. The call is too new for the name tables.
const FCHMODAT2: i64 = 452;

fn sockets(families: Option<&Choice<i32>>) -> Result<Rules, BackendError> {
    let mut rules = Rules::default();
    match families {
        None => {}
        Some(Choice { allow: true, items }) if items.is_empty() => rules.always("socket"),
        Some(Choice { allow: true, items }) => {
            let others: Vec<_> = items.iter().map(|family| (0, SeccompCmpOp::Ne, *family)).collect();
            rules.when("socket", &others)?;
        }
        Some(Choice { allow: false, items }) => {
            for family in items {
                rules.when("socket", &[(0, SeccompCmpOp::Eq, *family)])?;
            }
        }
    }
    Ok(rules)
}

/// Builds the filters for `SystemCallFilter=`, in the order in which to install them. A filter that blocks the
/// `seccomp` call comes last, because no further filter could be installed after it.
fn listed(calls: &Choice<(i64, Option<Stop>)>, stop: Stop) -> Result<Vec<BpfProgram>, BackendError> {
    let all = |numbers: &mut dyn Iterator<Item = i64>| numbers.map(|number| (number, Vec::new())).collect();
    let mut by_answer: BTreeMap<Stop, Vec<i64>> = BTreeMap::new();
    for (number, own) in &calls.items {
        if let Some(answer) = own.or((!calls.allow).then_some(stop)) {
            by_answer.entry(answer).or_default().push(*number);
        }
    }
    let seccomp = libc::SYS_seccomp;
    let mut filters = Vec::new();
    for (answer, numbers) in by_answer {
        let last = numbers.contains(&seccomp);
        filters.push((last, program(all(&mut numbers.into_iter()), SeccompAction::Allow, action(answer))?));
    }
    if calls.allow {
        let last = !calls.items.iter().any(|(number, _)| *number == seccomp);
        let rules = all(&mut calls.items.iter().map(|(number, _)| *number));
        filters.push((last, program(rules, action(stop), SeccompAction::Allow)?));
    }
    filters.sort_by_key(|(last, _)| *last);
    Ok(filters.into_iter().map(|(_, filter)| filter).collect())
}

fn action(stop: Stop) -> SeccompAction {
    match stop {
        Stop::Kill => SeccompAction::KillProcess,
        Stop::Errno(number) => SeccompAction::Errno(number.into()),
    }
}

fn program(
    rules: BTreeMap<i64, Vec<SeccompRule>>,
    otherwise: SeccompAction,
    matching: SeccompAction,
) -> Result<BpfProgram, BackendError> {
    let native = if cfg!(target_arch = "aarch64") { TargetArch::aarch64 } else { TargetArch::x86_64 };
    SeccompFilter::new(rules, otherwise, matching, native)?.try_into()
}

/// Builds a filter that rejects x32 system calls. They report the same architecture as 64-bit calls but have different
/// numbers, so they would bypass every deny list.
fn refuse_x32() -> Option<BpfProgram> {
    const LOAD_WORD: u16 = 0x20;
    const JUMP_IF_GREATER_OR_EQUAL: u16 = 0x35;
    const RETURN: u16 = 0x06;
    const X32: u32 = 0x4000_0000;
    let step = |code, jt, jf, k| sock_filter { code, jt, jf, k };
    cfg!(target_arch = "x86_64").then(|| {
        vec![
            step(LOAD_WORD, 0, 0, 0),
            step(JUMP_IF_GREATER_OR_EQUAL, 0, 1, X32),
            step(RETURN, 0, 0, libc::SECCOMP_RET_KILL_PROCESS),
            step(RETURN, 0, 0, libc::SECCOMP_RET_ALLOW),
        ]
    })
}
