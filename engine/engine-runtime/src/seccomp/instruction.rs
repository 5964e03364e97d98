//! The subset of classic BPF instructions that seccomp filters need.

/// One BPF instruction, the kernel's `struct sock_filter`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Instruction {
    pub(super) code: u16,
    pub(super) jt: u8,
    pub(super) jf: u8,
    pub(super) k: u32,
}

pub(super) const LOAD: u16 = 0x20;
pub(super) const JUMP_EQUAL: u16 = 0x15;
pub(super) const JUMP_GREATER: u16 = 0x25;
pub(super) const JUMP_GREATER_EQUAL: u16 = 0x35;
pub(super) const JUMP_BITS: u16 = 0x45;
pub(super) const AND: u16 = 0x54;
pub(super) const JUMP: u16 = 0x05;
pub(super) const RETURN: u16 = 0x06;

pub(super) const ALLOW: u32 = 0x7fff_0000;
pub(super) const KILL_PROCESS: u32 = 0x8000_0000;
pub(super) const REFUSE: u32 = 0x0005_0000 | libc::EPERM as u32;
pub(super) const UNKNOWN: u32 = 0x0005_0000 | libc::ENOSYS as u32;

/// The offset of the system call number in `struct seccomp_data`. The next two constants are offsets in the same
/// struct.
pub(super) const NUMBER: u32 = 0;
pub(super) const ARCHITECTURE: u32 = 4;
pub(super) const FIRST_ARGUMENT: u32 = 16;

pub(super) fn op(code: u16, jt: u8, jf: u8, k: u32) -> Instruction {
    Instruction { code, jt, jf, k }
}

pub(super) fn give(value: u32) -> Instruction {
    op(RETURN, 0, 0, value)
}

/// Packs a program into the format of [`engine_shim::spec::Process::seccomp`].
pub(super) fn pack(program: &[Instruction]) -> Vec<u64> {
    program
        .iter()
        .map(|i| u64::from(i.code) << 48 | u64::from(i.jt) << 40 | u64::from(i.jf) << 32 | u64::from(i.k))
        .collect()
}

/// Interprets a filter and returns the verdict that the kernel would reach.
#[cfg(test)]
pub(super) fn run(program: &[Instruction], architecture: u32, number: u32, argument: u64) -> u32 {
    let mut accumulator = 0;
    let mut at = 0;
    loop {
        let i = program[at];
        let taken = match i.code {
            LOAD => {
                accumulator = match i.k {
                    NUMBER => number,
                    ARCHITECTURE => architecture,
                    FIRST_ARGUMENT => argument as u32,
                    20 => (argument >> 32) as u32,
                    other => panic!("offset {other}"),
                };
                None
            }
            JUMP => {
                at += i.k as usize;
                None
            }
            AND => {
                accumulator &= i.k;
                None
            }
            RETURN => return i.k,
            JUMP_EQUAL => Some(accumulator == i.k),
            JUMP_GREATER => Some(accumulator > i.k),
            JUMP_GREATER_EQUAL => Some(accumulator >= i.k),
            JUMP_BITS => Some(accumulator & i.k != 0),
            other => panic!("code {other:#x}"),
        };
        at += 1 + taken.map_or(0, |yes| usize::from(if yes { i.jt } else { i.jf }));
    }
}
