//! From a policy to a classic BPF program.

use super::instruction::*;
use super::policy::{Condition, Table};

/// A foreign architecture kills the process: nothing is known about its calls.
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

/// A binary search for the call's number, then each verdict once. Loading a filter runs it for every number, so a
/// start pays for the length of the average path.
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
    runs.dedup_by_key(|run| run.verdict);

    let mut out = vec![op(LOAD, 0, 0, NUMBER)];
    search(&runs, runs.len(), &mut out);
    out.extend(verdicts);
    out
}

/// The calls from a number up to the next run, and the offset of their verdict.
struct Run {
    first: u32,
    verdict: usize,
}

/// Appends one comparison for each boundary between `runs`. The verdicts will begin at index `verdicts` of `out`.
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

#[cfg(all(test, target_arch = "x86_64"))]
mod tests {
    use engine_shim::caps;

    use super::*;
    use crate::seccomp::policy;

    const X86_64: u32 = 0xc000_003e;
    const I386: u32 = 0x4000_0003;

    fn program(capabilities: &[&str]) -> Vec<Instruction> {
        let names: Vec<String> = capabilities.iter().map(ToString::to_string).collect();
        compile(&policy::tables(caps::mask(&names)))
    }

    #[test]
    fn each_refused_call_is_refused_and_its_neighbours_are_not() {
        let program = program(&["SYS_CHROOT"]);
        let tables = policy::tables(caps::mask(&["SYS_CHROOT".to_owned()]));
        for table in &tables {
            for number in 0..=table.newest {
                let answer = run(&program, table.architecture, number, 0);
                let expected = if table.hidden.contains(&number) {
                    UNKNOWN
                } else if table.refused.contains(&number) {
                    REFUSE
                } else {
                    ALLOW
                };
                assert_eq!(answer, expected, "call {number} of {:#x}", table.architecture);
            }
            assert_eq!(run(&program, table.architecture, table.newest + 1, 0), UNKNOWN);
            assert_eq!(run(&program, table.architecture, 0x4000_0000, 0), UNKNOWN, "x32");
        }
        assert_eq!(run(&program, 0x1234, 0, 0), KILL_PROCESS);
    }

    #[test]
    fn arguments_decide() {
        let program = program(&[]);
        let clone = |flags: i32| run(&program, X86_64, 56, flags as u64);
        assert_eq!(clone(libc::SIGCHLD | libc::CLONE_VM), ALLOW);
        assert_eq!(clone(libc::CLONE_NEWUSER), REFUSE);
        assert_eq!(clone(libc::CLONE_NEWNS | libc::SIGCHLD), REFUSE);
        let socket = |family: i32| run(&program, X86_64, 41, family as u64);
        assert_eq!(socket(libc::AF_INET), ALLOW);
        assert_eq!(socket(libc::AF_ALG), REFUSE);
        assert_eq!(socket(libc::AF_VSOCK), REFUSE);
        assert_eq!(run(&program, I386, 359, 40), REFUSE);
        assert_eq!(run(&program, I386, 102, 1), ALLOW, "32-bit programs make their sockets by socketcall");
        assert_eq!(run(&program, X86_64, 135, 0xffff_ffff), ALLOW);
        assert_eq!(run(&program, X86_64, 135, 0x4000), REFUSE);
        assert_eq!(run(&program, X86_64, 435, 0), UNKNOWN);
    }

    #[test]
    fn capabilities_open_their_calls() {
        let mount = libc::SYS_mount as u32;
        assert_eq!(run(&program(&[]), X86_64, mount, 0), REFUSE);
        assert_eq!(run(&program(&["CAP_SYS_ADMIN"]), X86_64, mount, 0), ALLOW);
        assert_eq!(run(&program(&["CAP_SYS_ADMIN"]), X86_64, 56, libc::CLONE_NEWNS as u64), ALLOW);
        assert_eq!(run(&program(&["CAP_SYS_ADMIN"]), X86_64, 435, 0), ALLOW);
        assert_eq!(run(&program(&["CAP_SYS_MODULE"]), X86_64, libc::SYS_init_module as u32, 0), ALLOW);
        assert_eq!(run(&program(&["CAP_SYSLOG"]), X86_64, libc::SYS_syslog as u32, 0), ALLOW);
        assert_eq!(run(&program(&["CAP_SYS_ADMIN"]), X86_64, libc::SYS_keyctl as u32, 0), REFUSE);
    }

    #[test]
    fn every_jump_fits_in_a_byte() {
        // Whichever capabilities open some of them, each refused call adds two runs at most.
        for table in policy::tables(0) {
            let checks: usize =
                table.conditional.iter().map(|(_, condition)| check(condition).len() + 2).sum();
            assert!(2 * (table.refused.len() + table.hidden.len()) + checks + 4 <= usize::from(u8::MAX));
        }
    }
}
