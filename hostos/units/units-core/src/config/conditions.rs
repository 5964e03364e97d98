//! Parses `Condition*=` and `Assert*=`, and combines their results. The host evaluates the individual conditions.

use super::Section;

/// One condition.
#[derive(Clone, Debug)]
pub(crate) struct Condition {
    kind: ConditionKind,
    /// Whether this is an assertion, whose failure makes the start fail.
    pub(crate) assert: bool,
    /// Whether the condition has the prefix `|`. Only one condition with this prefix needs to hold.
    trigger: bool,
    /// Whether the condition is negated with `!`.
    negate: bool,
    parameter: String,
}

macro_rules! kinds {
    ($($kind:ident),* $(,)?) => {
        /// The kind of test, named after its key without the prefix `Condition` or `Assert`.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum ConditionKind { $($kind),* }
        pub(super) const KEYS: &str = concat!($("Condition", stringify!($kind), " Assert", stringify!($kind), " "),*);
        const KINDS: &[(&str, ConditionKind)] = &[$((stringify!($kind), ConditionKind::$kind)),*];
    };
}

kinds!(
    PathExists,
    PathExistsGlob,
    PathIsDirectory,
    PathIsSymbolicLink,
    PathIsMountPoint,
    PathIsReadWrite,
    DirectoryNotEmpty,
    FileNotEmpty,
    FileIsExecutable,
    KernelCommandLine,
    KernelVersion,
    Architecture,
    Virtualization,
    Host,
    ACPower,
    NeedsUpdate,
    FirstBoot,
    Environment,
    User,
    Group,
    Memory,
    CPUs,
    Capability,
    Security,
    ControlGroupController,
    OSRelease,
);

impl Condition {
    pub(crate) fn parse_all(section: &Section<'_>) -> Vec<Self> {
        let mut found: Vec<Self> = Vec::new();
        for assignment in section.file.assignments.iter().filter(|a| a.section == section.name) {
            let (assert, name) = match assignment.key.strip_prefix("Condition") {
                Some(name) => (false, name),
                None => match assignment.key.strip_prefix("Assert") {
                    Some(name) => (true, name),
                    None => continue,
                },
            };
            let Some((_, kind)) = KINDS.iter().find(|(known, _)| *known == name) else { continue };
            if assignment.value.is_empty() {
                // An empty value resets all conditions (or asserts), of every kind.
                found.retain(|condition| condition.assert != assert);
                continue;
            }
            let value = assignment.value.as_str();
            let (trigger, value) = value.strip_prefix('|').map_or((false, value), |rest| (true, rest));
            let (negate, value) = value.strip_prefix('!').map_or((false, value), |rest| (true, rest));
            found.push(Self {
                kind: *kind,
                assert,
                trigger,
                negate,
                parameter: section.expand(value.trim()),
            });
        }
        found
    }

    /// Formats the condition as it appears in the unit file, for messages.
    pub(crate) fn describe(&self) -> String {
        let word = if self.assert { "Assert" } else { "Condition" };
        let negate = if self.negate { "!" } else { "" };
        format!("{word}{:?}={negate}{}", self.kind, self.parameter)
    }
}

/// Returns the first condition or assertion that prevents the start, or `None` if all hold.
pub(crate) fn first_failed(
    conditions: &[Condition],
    assert: bool,
    test: impl Fn(ConditionKind, &str) -> bool,
) -> Option<&Condition> {
    let holds = |condition: &Condition| test(condition.kind, &condition.parameter) != condition.negate;
    let all = || conditions.iter().filter(|condition| condition.assert == assert);
    if let Some(failed) = all().find(|condition| !condition.trigger && !holds(condition)) {
        return Some(failed);
    }
    let any_trigger_holds = all().filter(|c| c.trigger).any(holds);
    if any_trigger_holds {
        return None;
    }
    all().find(|condition| condition.trigger)
}
