//! Compiles a user's profile into a BPF program for the native architecture, and for 32-bit Arm if the profile lists
//! it.
//!
//! A call of any other architecture kills the process. That includes i386, whose `socketcall` and `ipc` multiplex other
//! system calls and would bypass the rules for those calls.

use std::collections::BTreeMap;

use super::abi::{Abi, FIRST_PRIVATE};
use super::instruction::*;
use super::profile::{Action, Comparison, Operator, Profile, ProfileError, Rule};

/// The first system call number of the x32 ABI. x32 calls have different numbers from the native calls that the rules
/// name, so they would bypass the rules unless handled separately.
const X32: u32 = 0x4000_0000;
/// A placeholder for a jump past the current alternative, used until the alternative's length is known.
const MISMATCH: u8 = u8::MAX;

impl Profile {
    /// Compiles the filter for a process with these capabilities on this kernel release. As in Docker, the profile `{}`
    /// means no filter.
    pub fn compile(&self, capabilities: &[String], kernel: &str) -> Result<Vec<u64>, ProfileError> {
        let program = self.program(Abi::NATIVE, capabilities, kernel);
        if program.len() > libc::BPF_MAXINSNS as usize {
            return Err(ProfileError::Invalid(
                "it needs more than the kernel's 4096 instructions; merge rules with arguments",
            ));
        }
        Ok(pack(&program))
    }

    fn program(&self, native: Abi, capabilities: &[String], kernel: &str) -> Vec<Instruction> {
        let Some(default_action) = self.default_action else { return Vec::new() };
        let rules = self.syscalls.iter().flatten().filter(|rule| rule.applies(native, capabilities, kernel));
        let rules: Vec<_> = rules.collect();
        let arm = (native == Abi::Aarch64 && self.lists_arm()).then_some(Abi::Arm);
        let mut program = vec![op(LOAD, 0, 0, ARCHITECTURE)];
        for abi in std::iter::once(native).chain(arm) {
            let section = self.section(abi, default_action, &rules);
            program.extend([op(JUMP_EQUAL, 1, 0, abi.audit()), op(JUMP, 0, 0, section.len() as u32)]);
            program.extend(section);
        }
        program.push(give(KILL_PROCESS));
        program
    }

    fn section(&self, abi: Abi, default_action: Action, rules: &[&Rule]) -> Vec<Instruction> {
        let default = verdict(default_action, self.default_errno_ret);
        let mut calls = rules_by_call(abi, rules);
        let private = calls.split_off(&FIRST_PRIVATE);
        // Calls newer than any in an allow list are reported as not implemented, so that a C library falls back to
        // older calls.
        let permissive = matches!(default_action, Action::Allow | Action::Log | Action::Trace);
        let unknown = match calls.keys().next_back() {
            Some(last) if !permissive => last + 1,
            _ => X32,
        };
        let argument_bits = if abi == Abi::Arm { u32::MAX.into() } else { u64::MAX };
        let mut section = vec![op(LOAD, 0, 0, NUMBER)];
        section.extend(decide(private, default, argument_bits));
        section.extend([op(JUMP_GREATER_EQUAL, 0, 1, unknown), give(UNKNOWN)]);
        section.extend(decide(calls, default, argument_bits));
        section.push(give(default));
        section
    }
}

/// For each system call number, a list of alternatives. Each alternative has conditions on the arguments, and the
/// verdict that applies if they hold.
type Calls<'a> = BTreeMap<u32, Vec<(&'a [Comparison], u32)>>;

/// Groups rules by call number. Skips calls that this architecture lacks, because one profile serves all architectures.
fn rules_by_call<'a>(abi: Abi, rules: &[&'a Rule]) -> Calls<'a> {
    let mut calls = Calls::new();
    for &rule in rules {
        let verdict = verdict(rule.action, rule.errno_ret);
        for number in rule.names().filter_map(|name| abi.number(name)) {
            let alternatives = rule.alternatives().into_iter().map(|comparisons| (comparisons, verdict));
            calls.entry(number).or_default().extend(alternatives);
        }
    }
    calls
}

/// Emits code that returns a verdict for each of `calls`, and falls through for other calls.
fn decide(calls: Calls<'_>, default: u32, argument_bits: u64) -> Vec<Instruction> {
    let mut code = Vec::new();
    for (number, mut rules) in calls {
        rules.retain(|(_, verdict)| *verdict != default);
        if let Some((_, verdict)) = rules.iter().find(|(comparisons, _)| comparisons.is_empty()) {
            code.extend([op(JUMP_EQUAL, 0, 1, number), give(*verdict)]);
            continue;
        }
        let alternatives = rules.into_iter().flat_map(|rule| alternative(rule, argument_bits));
        let body: Vec<_> = alternatives.chain([give(default)]).collect();
        code.extend([op(JUMP_EQUAL, 1, 0, number), op(JUMP, 0, 0, body.len() as u32)]);
        code.extend(body);
    }
    code
}

fn verdict(action: Action, errno: Option<u16>) -> u32 {
    let errno = errno.map_or(libc::EPERM.cast_unsigned(), u32::from);
    match action {
        Action::Allow => ALLOW,
        Action::Log => libc::SECCOMP_RET_LOG,
        Action::Trace => libc::SECCOMP_RET_TRACE | errno,
        Action::Errno => libc::SECCOMP_RET_ERRNO | errno,
        Action::Trap => libc::SECCOMP_RET_TRAP,
        Action::KillThread => libc::SECCOMP_RET_KILL_THREAD,
        Action::KillProcess => KILL_PROCESS,
    }
}

/// Emits code that returns the verdict if all comparisons hold. There are at most six comparisons.
fn alternative((comparisons, verdict): (&[Comparison], u32), argument_bits: u64) -> Vec<Instruction> {
    let mut code: Vec<_> =
        comparisons.iter().flat_map(|it| compare(it, argument_bits)).chain([give(verdict)]).collect();
    for (following, instruction) in code.iter_mut().rev().enumerate() {
        for jump in [&mut instruction.jt, &mut instruction.jf].into_iter().filter(|jump| **jump == MISMATCH) {
            *jump = following as u8;
        }
    }
    code
}

/// Emits code that falls through if the comparison holds. Arguments have 64 bits and BPF has 32, so the upper halves
/// are compared first.
fn compare(comparison: &Comparison, argument_bits: u64) -> Vec<Instruction> {
    let halves = |value: u64| (((value & argument_bits) >> 32) as u32, value as u32);
    let (high, low) = halves(comparison.value);
    let offset = FIRST_ARGUMENT + 8 * comparison.index;
    let load_high = op(LOAD, 0, 0, offset + 4);
    let load_low = op(LOAD, 0, 0, offset);
    let equal = |value| op(JUMP_EQUAL, 0, MISMATCH, value);
    let above = |test| {
        vec![load_high, op(JUMP_GREATER, 3, 0, high), equal(high), load_low, op(test, 0, MISMATCH, low)]
    };
    let not_above = |test| {
        vec![load_high, op(JUMP_GREATER_EQUAL, 0, 3, high), equal(high), load_low, op(test, MISMATCH, 0, low)]
    };
    match comparison.op {
        Operator::Eq => vec![load_high, equal(high), load_low, equal(low)],
        Operator::Ne => {
            vec![load_high, op(JUMP_EQUAL, 0, 2, high), load_low, op(JUMP_EQUAL, MISMATCH, 0, low)]
        }
        Operator::Gt => above(JUMP_GREATER),
        Operator::Ge => above(JUMP_GREATER_EQUAL),
        Operator::Le => not_above(JUMP_GREATER),
        Operator::Lt => not_above(JUMP_GREATER_EQUAL),
        Operator::MaskedEq => {
            let expected = halves(comparison.value_two & comparison.value);
            vec![
                load_high,
                op(AND, 0, 0, high),
                equal(expected.0),
                load_low,
                op(AND, 0, 0, low),
                equal(expected.1),
            ]
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    use serde_json::{Value, json};

    /// Compiles a profile that allows `kill` only as `rule` specifies, for a process with CAP_KILL on Linux 6.1.
    fn allowing(mut rule: Value) -> Vec<Instruction> {
        rule["names"] = json!(["no_such_call", "kill"]);
        rule["action"] = "SCMP_ACT_ALLOW".into();
        let profile = json!({ "defaultAction": "SCMP_ACT_ERRNO", "syscalls": [rule] });
        Profile::parse(&profile.to_string()).unwrap().program(Abi::X86_64, &["CAP_KILL".into()], "6.1.0-9")
    }

    const X86_64: u32 = 0xc000_003e;
    const KILL: u32 = 62;

    #[test]
    fn comparisons_use_all_64_bits() {
        let values = [0, 1, 5, 1 << 32, 1 << 32 | 1, 1 << 32 | 5, 2 << 32, u64::MAX];
        for (a, b) in values.into_iter().flat_map(|a| values.map(|b| (a, b))) {
            for (name, holds) in [
                ("EQ", a == b),
                ("NE", a != b),
                ("LT", a < b),
                ("LE", a <= b),
                ("GT", a > b),
                ("GE", a >= b),
                ("MASKED_EQ", a & b == 0),
            ] {
                let program = allowing(json!({ "args": [{ "value": b, "op": format!("SCMP_CMP_{name}") }] }));
                assert_eq!(
                    run(&program, X86_64, KILL, a),
                    if holds { ALLOW } else { REFUSE },
                    "{a:#x} {name} {b:#x}"
                );
            }
        }
    }

    #[test]
    fn rules_depend_on_capabilities_kernel_and_architecture() {
        for (rule, expected) in [
            (json!({ "args": null, "includes": {}, "excludes": {} }), ALLOW),
            (json!({ "includes": { "caps": ["CAP_KILL"], "minKernel": "4.8" } }), ALLOW),
            (json!({ "includes": { "caps": ["CAP_KILL", "CAP_BPF"] } }), REFUSE),
            (json!({ "includes": { "minKernel": "6.10" } }), REFUSE),
            (json!({ "includes": { "arches": ["s390x"] } }), REFUSE),
            (json!({ "excludes": { "caps": ["CAP_KILL", "CAP_BPF"] } }), REFUSE),
            (
                json!({ "args": [{ "value": 1, "op": "SCMP_CMP_EQ" }, { "value": 0, "op": "SCMP_CMP_EQ" }] }),
                ALLOW,
            ),
        ] {
            assert_eq!(run(&allowing(rule.clone()), X86_64, KILL, 0), expected, "{rule}");
        }
    }

    #[test]
    fn older_calls_are_denied_newer_ones_unknown_and_foreign_ones_fatal() {
        let program = allowing(json!({}));
        assert_eq!(
            [KILL - 1, KILL + 1, X32 | KILL].map(|call| run(&program, X86_64, call, 0)),
            [REFUSE, UNKNOWN, UNKNOWN]
        );
        assert_eq!(run(&program, 0x4000_0003, KILL, 0), KILL_PROCESS);
    }

    #[test]
    fn arm_programs_run_where_the_profile_lists_their_architecture() {
        let answer = |key: &str, listed: Value, abi: Abi, name: &str, argument: u64| {
            let query = json!([{ "value": u64::MAX, "op": "SCMP_CMP_EQ" }]);
            let profile = json!({ "defaultAction": "SCMP_ACT_ERRNO", key: listed, "syscalls": [
                { "names": ["newfstatat", "fstatat64"], "action": "SCMP_ACT_ALLOW" },
                { "name": "personality", "action": "SCMP_ACT_ALLOW", "args": query },
                { "name": "set_tls", "action": "SCMP_ACT_ALLOW", "includes": { "arches": ["arm", "arm64"] } },
            ] });
            let program = Profile::parse(&profile.to_string()).unwrap().program(Abi::Aarch64, &[], "6.1");
            run(&program, abi.audit(), abi.number(name).unwrap(), argument)
        };
        let map = json!([{ "architecture": "SCMP_ARCH_AARCH64", "subArchitectures": ["SCMP_ARCH_ARM"] }]);
        for (key, listed) in [("archMap", map), ("architectures", json!(["SCMP_ARCH_ARM"]))] {
            for (abi, name, argument, expected) in [
                (Abi::Aarch64, "newfstatat", 0, ALLOW),
                (Abi::Aarch64, "read", 0, REFUSE),
                (Abi::Arm, "fstatat64", 0, ALLOW),
                (Abi::Arm, "set_tls", 0, ALLOW),
                (Abi::Arm, "personality", u32::MAX.into(), ALLOW),
                (Abi::Arm, "personality", 0, REFUSE),
                (Abi::Arm, "read", 0, REFUSE),
                (Abi::Arm, "clone3", 0, UNKNOWN),
                (Abi::X86_64, "read", 0, KILL_PROCESS),
            ] {
                assert_eq!(answer(key, listed.clone(), abi, name, argument), expected, "{name} of {abi:?}");
            }
        }
        assert_eq!(answer("architectures", json!([]), Abi::Arm, "set_tls", 0), KILL_PROCESS);
    }
}
