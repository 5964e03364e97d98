//! Names of system calls, of their groups and of errors, as `SystemCallFilter=` takes them.

use syscalls::Sysno;

const GROUPS: &str = include_str!("syscall-groups.txt");

/// What the name of a system call, or of a group of them, stands for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Named {
    Numbers(Vec<i64>),
    /// The system call exists only on another architecture.
    Elsewhere,
}

/// Resolves the name of a system call or of a group such as `@clock`. Returns `None` for an unknown name.
pub fn resolve(name: &str) -> Option<Named> {
    if name.starts_with('@') {
        let mut numbers = Vec::new();
        for member in group(name)? {
            if let Some(Named::Numbers(found)) = resolve(member) {
                numbers.extend(found);
            }
        }
        return Some(Named::Numbers(numbers));
    }
    // `Sysno` calls it `fstatat` on aarch64; the kernel, systemd and users do not.
    let own_name = if cfg!(target_arch = "aarch64") && name == "newfstatat" { "fstatat" } else { name };
    match own_name.parse::<Sysno>() {
        Ok(call) => Some(Named::Numbers(vec![i64::from(call.id())])),
        Err(()) => {
            let mut all = GROUPS.lines().filter_map(|line| line.split_once(": "));
            let known = all.any(|(_, members)| members.split(' ').any(|member| member == name));
            known.then_some(Named::Elsewhere)
        }
    }
}

fn group(name: &str) -> Option<impl Iterator<Item = &'static str>> {
    let mut lines = GROUPS.lines().filter_map(|line| line.split_once(": "));
    lines.find(|(known, _)| *known == name).map(|(_, members)| members.split(' '))
}

/// Returns the number for an error name such as `EPERM`.
pub(crate) fn errno(name: &str) -> Option<u16> {
    (1..=133).find(|number| syscalls::Errno::new(i32::from(*number)).name() == Some(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_groups_are_resolved() {
        let number = |name: &str| match resolve(name) {
            Some(Named::Numbers(numbers)) => numbers,
            other => panic!("{name}: {other:?}"),
        };
        assert_eq!(number("getpid"), [libc::SYS_getpid]);
        assert_eq!(number("newfstatat"), [libc::SYS_newfstatat]);
        assert!(number("@system-service").contains(&libc::SYS_openat), "groups hold groups");
        assert_eq!(resolve("_newselect"), Some(Named::Elsewhere));
        assert_eq!(resolve("nonsense"), None);
        assert_eq!(resolve("@nonsense"), None);
        assert_eq!((errno("EPERM"), errno("EAFNOSUPPORT"), errno("EWHAT")), (Some(1), Some(97), None));
    }

    /// Every member of a group must be a native call, another group, or a call of another architecture.
    #[test]
    fn groups_hold_nothing_unknown() {
        for line in GROUPS.lines().filter(|line| !line.starts_with('#')) {
            let (name, members) = line.split_once(": ").expect("a name and its members");
            for member in members.split(' ') {
                assert!(resolve(member).is_some(), "{name}: {member}");
            }
        }
    }
}
