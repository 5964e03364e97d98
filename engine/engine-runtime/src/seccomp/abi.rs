//! Maps system call names to numbers for each supported ABI.

use std::sync::LazyLock;

/// A system call ABI, in the column order of `calls.txt`. x32 has the same [`audit`](Abi::audit) value as x86-64 but
/// higher call numbers, so filters treat x32 calls as unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Abi {
    X86_64,
    I386,
    Aarch64,
    Arm,
}

/// The number of the first private system call on 32-bit Arm.
pub(super) const FIRST_PRIVATE: u32 = 0x000f_0000;

/// Each system call's name and its number in each ABI, sorted by name.
static CALLS: LazyLock<Vec<(&str, [Option<u32>; 4])>> = LazyLock::new(|| {
    let rows = include_str!("calls.txt").lines().skip(1).filter_map(|line| line.split_once(' '));
    rows.map(|(name, numbers)| {
        let mut numbers = numbers.split(' ');
        (name, std::array::from_fn(|_| numbers.next()?.parse().ok()))
    })
    .collect()
});

impl Abi {
    #[cfg(test)]
    pub(super) const ALL: [Abi; 4] = [Abi::X86_64, Abi::I386, Abi::Aarch64, Abi::Arm];

    /// The ABI that this program was compiled for.
    pub(super) const NATIVE: Abi = if cfg!(target_arch = "aarch64") { Abi::Aarch64 } else { Abi::X86_64 };

    /// Returns the 32-bit interface that the same kernel serves.
    pub(super) fn compat(self) -> Abi {
        match self {
            Abi::X86_64 | Abi::I386 => Abi::I386,
            Abi::Aarch64 | Abi::Arm => Abi::Arm,
        }
    }

    /// Returns the ABI's `AUDIT_ARCH_*` value.
    pub(super) fn audit(self) -> u32 {
        match self {
            Abi::X86_64 => 0xc000_003e,
            Abi::I386 => 0x4000_0003,
            Abi::Aarch64 => 0xc000_00b7,
            Abi::Arm => 0x4000_0028,
        }
    }

    /// Returns the number of a system call, or `None` if this ABI lacks the call.
    pub(super) fn number(self, name: &str) -> Option<u32> {
        let row = CALLS.binary_search_by_key(&name, |(name, _)| name).ok()?;
        CALLS[row].1[self as usize]
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;

    /// Returns the source directory of the `linux-raw-sys` version in Cargo.lock. That crate is generated from the
    /// kernel's headers. The test reads its source because the crate compiles only the module for the target
    /// architecture.
    fn kernel_headers() -> Option<PathBuf> {
        let lock = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../Cargo.lock")).ok()?;
        let version = lock.rsplit_once("name = \"linux-raw-sys\"")?.1.split('"').nth(1)?;
        let home = std::env::var_os("CARGO_HOME").map(PathBuf::from);
        let home = home.or_else(|| Some(std::env::home_dir()?.join(".cargo")))?;
        let registries = std::fs::read_dir(home.join("registry/src")).ok()?.flatten();
        registries.map(|it| it.path().join(format!("linux-raw-sys-{version}/src"))).find(|it| it.is_dir())
    }

    #[test]
    fn numbers_are_the_kernels() {
        let Some(headers) = kernel_headers() else {
            return must_run::skip("the source of linux-raw-sys is not in Cargo's cache");
        };
        for (abi, module) in Abi::ALL.into_iter().zip(["x86_64", "x86", "aarch64", "arm"]) {
            let source = std::fs::read_to_string(headers.join(module).join("general.rs")).unwrap();
            let number = |line: &str| {
                let rest =
                    line.strip_prefix("pub const __NR_").or(line.strip_prefix("pub const __ARM_NR_"))?;
                let (name, number) = rest.strip_suffix(';')?.split_once(": u32 = ")?;
                Some((name.to_owned(), number.parse::<u32>().ok()?))
            };
            let expected: std::collections::BTreeMap<_, _> = source.lines().filter_map(number).collect();
            // `uprobe` is newer than these headers.
            for (name, _) in CALLS.iter().filter(|(name, _)| *name != "uprobe") {
                assert_eq!(abi.number(name), expected.get(*name).copied(), "{name} on {module}");
            }
        }
    }

    #[test]
    fn native_numbers_are_libcs() {
        assert_eq!(Abi::NATIVE.number("newfstatat"), Some(libc::SYS_newfstatat as u32));
        assert_eq!(Abi::NATIVE.number("mount"), Some(libc::SYS_mount as u32));
        assert_eq!(Abi::NATIVE.number("set_tls"), None);
    }
}
