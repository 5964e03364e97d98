//! From a user's profile to a BPF program for the native architecture; a call of any other kills the process.

use std::collections::BTreeMap;

use syscalls::Sysno;

use super::instruction::*;
use super::profile::{Action, Comparison, Operator, Profile, ProfileError};

/// `AUDIT_ARCH_*`
const NATIVE: u32 = if cfg!(target_arch = "aarch64") { 0xc000_00b7 } else { 0xc000_003e };
/// From here on the numbers are those of x32, which would get around the rules.
const X32: u32 = 0x4000_0000;
/// Stands for a jump past the current alternative until its length is known.
const MISMATCH: u8 = u8::MAX;

impl Profile {
    /// The filter for a process with these capabilities on this kernel release. As in Docker, `{}` means none.
    pub fn compile(&self, capabilities: &[String], kernel: &str) -> Result<Vec<u64>, ProfileError> {
        let program = self.program(capabilities, kernel);
        if program.len() > libc::BPF_MAXINSNS as usize {
            return Err(ProfileError::Invalid(
                "it needs more than the kernel's 4096 instructions; merge rules with arguments",
            ));
        }
        Ok(pack(&program))
    }

    fn program(&self, capabilities: &[String], kernel: &str) -> Vec<Instruction> {
        let Some(default_action) = self.default_action else { return Vec::new() };
        let default = verdict(default_action, self.default_errno_ret);
        let calls = self.rules_by_call(capabilities, kernel);
        // Calls newer than an allow list do not exist, so that a C library falls back to older ones.
        let permissive = matches!(default_action, Action::Allow | Action::Log | Action::Trace);
        let unknown = calls.keys().next_back().filter(|_| !permissive).map_or(X32, |last| last + 1);
        let mut program =
            vec![op(LOAD, 0, 0, ARCHITECTURE), op(JUMP_EQUAL, 1, 0, NATIVE), give(KILL_PROCESS)];
        program.extend([op(LOAD, 0, 0, NUMBER), op(JUMP_GREATER_EQUAL, 0, 1, unknown), give(UNKNOWN)]);
        for (number, mut rules) in calls {
            rules.retain(|(_, verdict)| *verdict != default);
            if let Some((_, verdict)) = rules.iter().find(|(comparisons, _)| comparisons.is_empty()) {
                program.extend([op(JUMP_EQUAL, 0, 1, number), give(*verdict)]);
                continue;
            }
            let body: Vec<_> = rules.into_iter().flat_map(alternative).chain([give(default)]).collect();
            program.extend([op(JUMP_EQUAL, 1, 0, number), op(JUMP, 0, 0, body.len() as u32)]);
            program.extend(body);
        }
        program.push(give(default));
        program
    }

    /// Names that this architecture lacks are skipped: one profile serves all of them.
    fn rules_by_call(
        &self,
        capabilities: &[String],
        kernel: &str,
    ) -> BTreeMap<u32, Vec<(&[Comparison], u32)>> {
        let mut calls: BTreeMap<u32, Vec<_>> = BTreeMap::new();
        for rule in self.syscalls.iter().flatten().filter(|rule| rule.applies(capabilities, kernel)) {
            let verdict = verdict(rule.action, rule.errno_ret);
            for call in rule.names().filter_map(|name| name.parse::<Sysno>().ok()) {
                let alternatives = rule.alternatives().into_iter().map(|comparisons| (comparisons, verdict));
                calls.entry(call.id().cast_unsigned()).or_default().extend(alternatives);
            }
        }
        calls
    }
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

/// Returns the verdict if all comparisons hold, of which there are six at most.
fn alternative((comparisons, verdict): (&[Comparison], u32)) -> Vec<Instruction> {
    let mut code: Vec<_> = comparisons.iter().flat_map(compare).chain([give(verdict)]).collect();
    for (following, instruction) in code.iter_mut().rev().enumerate() {
        for jump in [&mut instruction.jt, &mut instruction.jf].into_iter().filter(|jump| **jump == MISMATCH) {
            *jump = following as u8;
        }
    }
    code
}

/// Falls through if it holds. Arguments have 64 bits and BPF has 32, so the upper halves decide first.
fn compare(comparison: &Comparison) -> Vec<Instruction> {
    let halves = |value: u64| ((value >> 32) as u32, value as u32);
    let (high, low) = halves(comparison.value);
    let offset = FIRST_ARGUMENT + 8 * comparison.index;
    let (load_high, load_low) = (op(LOAD, 0, 0, offset + 4), op(LOAD, 0, 0, offset));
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

    /// An allow list, for a process with CAP_KILL on Linux 6.1.
    fn allowing(mut rule: Value) -> Vec<Instruction> {
        rule["names"] = json!(["no_such_call", "kill"]);
        rule["action"] = "SCMP_ACT_ALLOW".into();
        let profile = json!({ "defaultAction": "SCMP_ACT_ERRNO", "syscalls": [rule] });
        Profile::parse(&profile.to_string()).unwrap().program(&["CAP_KILL".into()], "6.1.0-9")
    }

    const KILL: u32 = libc::SYS_kill as u32;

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
                    run(&program, NATIVE, KILL, a),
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
            assert_eq!(run(&allowing(rule.clone()), NATIVE, KILL, 0), expected, "{rule}");
        }
    }

    #[test]
    fn older_calls_are_denied_newer_ones_unknown_and_foreign_ones_fatal() {
        let program = allowing(json!({}));
        assert_eq!(
            [KILL - 1, KILL + 1, X32 | KILL].map(|call| run(&program, NATIVE, call, 0)),
            [REFUSE, UNKNOWN, UNKNOWN]
        );
        assert_eq!(run(&program, 0x4000_0003, KILL, 0), KILL_PROCESS);
    }
}
