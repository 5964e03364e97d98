//! Compiles a seccomp policy into a classic BPF program.

use super::instruction::*;
use super::policy::{Condition, Table};

/// Compiles one table per architecture into a single filter. A system call from an architecture without a table kills
/// the process, because that architecture's call numbers are unknown.
pub(super) fn compile(tables: &[Table]) -> Vec<Instruction> {
    let mut program = vec![op(LOAD, 0, 0, ARCHITECTURE)];
    for table in tables {
        let section = section(table);
        // The section may be longer than a conditional jump reaches.
        program.push(op(JUMP_EQUAL, 1, 0, table.architecture));
        program.push(op(JUMP, 0, 0, section.len() as u32));
        program.extend(section);
    }
    program.push(give(KILL_PROCESS));
    program
}

/// Emits one architecture's part of the filter: a binary search on the call number, followed by one copy of each
/// verdict. The search speeds up a container's start, because the kernel evaluates a newly loaded filter once for every
/// call number.
fn section(table: &Table) -> Vec<Instruction> {
    const ALLOWED: usize = 0;
    const REFUSED: usize = 1;
    const HIDDEN: usize = 2;
    let mut verdicts = vec![give(ALLOW), give(REFUSE), give(UNKNOWN)];
    let mut by_number = vec![ALLOWED; table.newest as usize + 1];
    let mut set = |number: u32, verdict| by_number.get_mut(number as usize).map(|it| *it = verdict);
    for (numbers, verdict) in [(&table.refused, REFUSED), (&table.hidden, HIDDEN)] {
        for number in numbers {
            set(*number, verdict);
        }
    }
    for (number, condition) in &table.conditional {
        set(*number, verdicts.len());
        verdicts.extend(check(condition));
    }
    by_number.push(HIDDEN);
    let mut runs: Vec<Run> = (0..).zip(by_number).map(|(first, verdict)| Run { first, verdict }).collect();
    for &number in &table.private {
        runs.pop_if(|run| run.first == number);
        runs.extend([Run { first: number, verdict: ALLOWED }, Run { first: number + 1, verdict: HIDDEN }]);
    }
    runs.dedup_by_key(|run| run.verdict);

    let mut out = vec![op(LOAD, 0, 0, NUMBER)];
    search(&runs, runs.len(), &mut out);
    out.extend(verdicts);
    out
}

/// A range of consecutive call numbers, and the offset of their common verdict. The range ends where the next `Run`
/// starts.
struct Run {
    first: u32,
    verdict: usize,
}

/// Appends a binary search that finds the run containing the call number, and jumps to that run's verdict. The search
/// has one comparison for each boundary between `runs`. `verdicts` is the index in `out` at which the caller will
/// append the verdicts.
fn search(runs: &[Run], verdicts: usize, out: &mut Vec<Instruction>) {
    if runs.len() < 2 {
        return;
    }
    let (low, high) = runs.split_at(runs.len() / 2);
    let jump = |half: &[Run], to_its_search: usize| {
        let distance = if let [run] = half { verdicts + run.verdict - out.len() - 1 } else { to_its_search };
        u8::try_from(distance).expect("the policy has few enough runs")
    };
    let comparison = op(JUMP_GREATER_EQUAL, jump(high, low.len() - 1), jump(low, 0), high[0].first);
    out.push(comparison);
    search(low, verdicts, out);
    search(high, verdicts, out);
}

fn check(condition: &Condition) -> Vec<Instruction> {
    let mut out = vec![op(LOAD, 0, 0, FIRST_ARGUMENT)];
    let (values, found, otherwise) = match condition {
        Condition::Without(bits) => {
            out.extend([op(JUMP_BITS, 0, 1, *bits), give(REFUSE), give(ALLOW)]);
            return out;
        }
        Condition::OneOf(values) => (values, ALLOW, REFUSE),
        Condition::NoneOf(values) => (values, REFUSE, ALLOW),
    };
    for value in values {
        out.extend([op(JUMP_EQUAL, 0, 1, *value), give(found)]);
    }
    out.push(give(otherwise));
    out
}

#[cfg(test)]
mod tests {
    use engine_shim::caps;

    use super::*;
    use crate::seccomp::abi::Abi;
    use crate::seccomp::policy;

    fn mask(capabilities: &[&str]) -> u64 {
        caps::mask(&capabilities.iter().map(ToString::to_string).collect::<Vec<_>>())
    }

    /// Returns the filter for a kernel that supports `abi`.
    fn program(abi: Abi, capabilities: &[&str]) -> Vec<Instruction> {
        let native = if abi.compat() == Abi::Arm { Abi::Aarch64 } else { Abi::X86_64 };
        compile(&[native, native.compat()].map(|abi| policy::table(abi, mask(capabilities))))
    }

    fn call(abi: Abi, capabilities: &[&str], name: &str, argument: i32) -> u32 {
        let argument = argument.cast_unsigned().into();
        run(&program(abi, capabilities), abi.audit(), abi.number(name).unwrap(), argument)
    }

    #[test]
    fn each_refused_call_is_refused_and_its_neighbours_are_not() {
        for abi in Abi::ALL {
            let program = program(abi, &["SYS_CHROOT"]);
            let table = policy::table(abi, mask(&["SYS_CHROOT"]));
            for number in 0..=table.newest {
                let expected = if table.hidden.contains(&number) {
                    UNKNOWN
                } else if table.refused.contains(&number) {
                    REFUSE
                } else {
                    ALLOW
                };
                assert_eq!(run(&program, abi.audit(), number, 0), expected, "call {number} of {abi:?}");
            }
            assert_eq!(run(&program, abi.audit(), table.newest + 1, 0), UNKNOWN);
            assert_eq!(run(&program, abi.audit(), 0x4000_0000, 0), UNKNOWN, "x32");
            assert_eq!(run(&program, 0x1234, 0, 0), KILL_PROCESS);
        }
    }

    #[test]
    fn only_32_bit_arm_has_private_calls() {
        let answers = |abi: Abi| {
            let program = program(abi, &[]);
            Vec::from_iter((0xf_0000..=0xf_0006).map(|number| run(&program, abi.audit(), number, 0)))
        };
        assert_eq!(answers(Abi::Arm), [UNKNOWN, ALLOW, ALLOW, UNKNOWN, UNKNOWN, ALLOW, UNKNOWN]);
        for abi in [Abi::X86_64, Abi::I386, Abi::Aarch64] {
            assert_eq!(answers(abi), [UNKNOWN; 7]);
        }
    }

    #[test]
    fn arguments_decide() {
        for abi in Abi::ALL {
            for (name, argument, expected) in [
                ("clone", libc::SIGCHLD | libc::CLONE_VM, ALLOW),
                ("clone", libc::CLONE_NEWUSER, REFUSE),
                ("clone", libc::CLONE_NEWNS | libc::SIGCHLD, REFUSE),
                ("clone3", 0, UNKNOWN),
                ("socket", libc::AF_INET, ALLOW),
                ("socket", libc::AF_ALG, REFUSE),
                ("socket", libc::AF_VSOCK, REFUSE),
                ("personality", -1, ALLOW),
                ("personality", 0x4000, REFUSE),
            ] {
                assert_eq!(call(abi, &[], name, argument), expected, "{name}({argument}) of {abi:?}");
            }
        }
        assert_eq!(
            call(Abi::I386, &[], "socketcall", 1),
            ALLOW,
            "i386 programs create their sockets with it"
        );
    }

    #[test]
    fn capabilities_open_their_calls() {
        for abi in Abi::ALL {
            assert_eq!(call(abi, &[], "mount", 0), REFUSE);
            assert_eq!(call(abi, &["CAP_SYS_ADMIN"], "mount", 0), ALLOW);
            assert_eq!(call(abi, &["CAP_SYS_ADMIN"], "clone", libc::CLONE_NEWNS), ALLOW);
            assert_eq!(call(abi, &["CAP_SYS_ADMIN"], "clone3", 0), ALLOW);
            assert_eq!(call(abi, &["CAP_SYS_MODULE"], "init_module", 0), ALLOW);
            assert_eq!(call(abi, &["CAP_SYSLOG"], "syslog", 0), ALLOW);
            assert_eq!(call(abi, &["CAP_SYS_ADMIN"], "keyctl", 0), REFUSE);
        }
    }

    #[test]
    fn every_jump_fits_in_a_byte() {
        // Each call with its own verdict adds at most two runs, whichever calls the capabilities allow.
        for table in Abi::ALL.map(|abi| policy::table(abi, 0)) {
            let checks: usize =
                table.conditional.iter().map(|(_, condition)| check(condition).len() + 2).sum();
            let calls = table.refused.len() + table.hidden.len() + table.private.len();
            assert!(2 * calls + checks + 4 <= usize::from(u8::MAX));
        }
    }
}
