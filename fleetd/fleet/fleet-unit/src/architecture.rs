//! The CPU architecture of a machine, and the architecture that a unit's conditions require.
//!
//! The architecture is published as the metadata key `arch`. Only arm64 machines publish it. A missing key means amd64,
//! which is also correct for machines of earlier releases: they are all amd64 and never publish the key.

use crate::UnitOptions;

/// The key of a machine's metadata that names its architecture. Without it a machine is `amd64`.
pub const ARCH_KEY: &str = "arch";
pub(crate) const DEFAULT: &str = "amd64";
/// Pairs of our name and systemd's name for each architecture.
const NAMES: [(&str, &str); 2] = [(DEFAULT, "x86-64"), ("arm64", "arm64")];

/// Normalises a value of the `arch` metadata. `arm64` and `aarch64` become `arm64`, and any other value becomes
/// `amd64`.
pub(crate) fn of_machine(value: &str) -> &'static str {
    if ["arm64", "aarch64"].contains(&value) { "arm64" } else { DEFAULT }
}

/// Returns the only architecture that the unit's conditions and assertions allow, or `None` if they allow every
/// architecture. If they allow no architecture, returns the conditions as written.
pub(crate) fn required(options: &UnitOptions) -> Option<String> {
    let starts = |systemd: &str| ["Condition", "Assert"].iter().all(|kind| may_hold(options, kind, systemd));
    match NAMES.map(|(own, systemd)| starts(systemd).then_some(own)) {
        [Some(_), Some(_)] => None,
        [Some(only), None] | [None, Some(only)] => Some(only.to_owned()),
        [None, None] => {
            let written = options.section("Unit").filter(|option| option.name.ends_with("Architecture"));
            Some(written.map(|option| option.value.as_str()).collect::<Vec<_>>().join(","))
        }
    }
}

/// Returns whether the unit's conditions can hold on `architecture`. All plain conditions must hold, and so must at
/// least one of the conditions prefixed with `|`, if there are any. An empty condition resets the list.
fn may_hold(options: &UnitOptions, kind: &str, architecture: &str) -> bool {
    let mut all = true;
    let mut any = None;
    for option in options.section("Unit") {
        let Some(subject) = option.name.strip_prefix(kind) else { continue };
        let value = option.value.trim();
        let plain = value.trim_start_matches('|').trim_start();
        let name = plain.trim_start_matches('!').trim_start();
        // Other conditions, and specifiers, are for the machine to decide.
        let holds = subject != "Architecture"
            || name.contains('%')
            || [architecture, "native"].contains(&name) != plain.starts_with('!');
        if value.is_empty() {
            all = true;
            any = None;
        } else if value.starts_with('|') {
            any = Some(holds || any == Some(true));
        } else {
            all &= holds;
        }
    }
    all && any != Some(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_are_combined_as_systemd_does() {
        for (lines, expected) in [
            ("ConditionArchitecture=arm64", Some("arm64")),
            ("AssertArchitecture=x86-64", Some("amd64")),
            ("ConditionArchitecture=!x86-64", Some("arm64")),
            ("ConditionArchitecture=|s390x\nConditionArchitecture=|arm64", Some("arm64")),
            ("ConditionArchitecture=aarch64", Some("aarch64")),
            ("ConditionArchitecture=|x86-64\nConditionArchitecture=|arm64", None),
            ("ConditionArchitecture=|arm64\nConditionPathExists=|/opt/emulator", None),
            ("ConditionArchitecture=arm64\nConditionHost=", None),
            ("ConditionArchitecture=native", None),
            ("Description=any", None),
        ] {
            let options = UnitOptions::parse(&format!("[Unit]\n{lines}\n")).expect("parses");
            assert_eq!(required(&options).as_deref(), expected, "{lines}");
        }
    }
}
