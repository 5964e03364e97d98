//! Warnings about a unit file that a cluster accepts: skipped lines, settings unknown to systemd, and requirements
//! without effect.

use unit_file::{Spelling, UnitFile, spelling};

use crate::placement::SECTION;
use crate::{Metadata, UnitName};

/// A service must have at least one of these settings, or systemd refuses to start it.
const STARTS: [&str; 3] = ["ExecStart", "ExecStop", "SuccessAction"];

/// Returns the warnings for a unit file, most with a line number. A file that is rejected entirely has no warnings.
#[must_use]
pub fn lint(name: &UnitName, text: &str) -> Vec<String> {
    let Ok(file) = UnitFile::parse(text) else { return Vec::new() };
    let mut found: Vec<(usize, String)> =
        file.problems.iter().map(|it| (it.line, format!("{}, the line is ignored", it.message))).collect();
    let mut unknown_sections = Vec::new();
    for it in &file.assignments {
        let is_miscased = it.section != SECTION && it.section.eq_ignore_ascii_case(SECTION);
        let spelt = if is_miscased {
            Spelling::UnknownSection(Some(SECTION))
        } else {
            spelling(&it.section, &it.key)
        };
        let message = match spelt {
            Spelling::Known
                if it.key == "RefuseManualStop" && unit_file::parse_bool(&it.value) == Some(true) =>
            {
                "RefuseManualStop= is left out on the machines: fleet must be able to stop and move the unit"
                    .to_owned()
            }
            Spelling::Known if it.key == "Accept" && unit_file::parse_bool(&it.value) == Some(true) => {
                "Accept= needs the service's template among each machine's own unit files: fleet loads no templates"
                    .to_owned()
            }
            Spelling::Known if it.section == SECTION => match odd_placement(name, &it.key, &it.value) {
                Some(message) => message,
                None => continue,
            },
            Spelling::Known => continue,
            Spelling::UnknownSection(_) if unknown_sections.contains(&&it.section) => continue,
            Spelling::UnknownSection(meant) => {
                unknown_sections.push(&it.section);
                format!("unknown section [{}]{}", it.section, question(meant.map(|it| format!("[{it}]"))))
            }
            Spelling::UnknownKey(meant) => {
                format!("unknown setting {}{}", it.key, question(meant.map(str::to_owned)))
            }
        };
        found.push((it.line, message));
    }
    found.sort_by_key(|(line, _)| *line);
    let mut sentences: Vec<String> =
        found.into_iter().map(|(line, message)| format!("line {line}: {message}")).collect();
    let starts = |section, key| file.last(section, key).is_some_and(|value| !value.is_empty());
    if name.unit_type() == "service"
        && !STARTS.iter().any(|key| starts("Service", key) || starts("Unit", key))
    {
        sentences.push("there is no ExecStart= in [Service]: the unit cannot be started".to_owned());
    }
    sentences
}

fn odd_placement(name: &UnitName, key: &str, value: &str) -> Option<String> {
    match key {
        "MachineMetadata" | "X-ConditionMachineMetadata" => Metadata::without_value(value)
            .map(|item| format!("MachineMetadata `{item}` has no value and is ignored")),
        "MachineOf" | "X-ConditionMachineOf" | "Conflicts" | "X-Conflicts" | "Replaces" => {
            let mut words = value.split_whitespace().map(|word| word.trim_matches('"'));
            let word = words.find(|word| !can_match(name, word))?;
            Some(format!(
                "{key} `{word}` matches no unit: write whole names such as web.service, with blanks between them"
            ))
        }
        _ => None,
    }
}

/// Returns whether `word` could match some unit name. The specifiers in `word` are expanded for the unit `name`. A word
/// with a comma never matches. Otherwise, a word with a wildcard or a leading `%i` is assumed to match.
fn can_match(name: &UnitName, word: &str) -> bool {
    // The instance name (`%i`) may itself be the name of a unit.
    let is_open = word.contains(['*', '?', '[']) || word.starts_with("%i");
    !word.contains(',') && (is_open || name.expand(word).parse::<UnitName>().is_ok())
}

fn question(meant: Option<String>) -> String {
    meant.map(|meant| format!(", is it {meant}?")).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(name: &str, text: &str) -> Vec<String> {
        lint(&name.parse().expect("a valid name"), text)
    }

    #[test]
    fn typing_errors_are_named_with_their_line() {
        assert_eq!(
            of("bad.service", "[Service]\nExecStrat=/bin/true\n"),
            [
                "line 2: unknown setting ExecStrat, is it ExecStart?",
                "there is no ExecStart= in [Service]: the unit cannot be started"
            ]
        );
        let text = "[Unti]\nAfter=a\nWants=b\n[Service]\nExecStart=/bin/true\nNonsense\nBananas=1\n";
        assert_eq!(
            of("a.service", text),
            [
                "line 2: unknown section [Unti], is it [Unit]?",
                "line 6: missing `=`, the line is ignored",
                "line 7: unknown setting Bananas"
            ]
        );
    }

    #[test]
    fn a_demand_without_a_value_is_named() {
        let text = "[Service]\nExecStart=/bin/true\n[X-Fleet]\nMachineMetadata=\"ip=\" \"zone=a\"\n\
                    X-ConditionMachineMetadata=disk=\n";
        assert_eq!(
            of("a.service", text),
            [
                "line 4: MachineMetadata `ip=` has no value and is ignored",
                "line 5: MachineMetadata `disk=` has no value and is ignored"
            ]
        );
    }

    #[test]
    fn a_placement_section_in_other_letter_case_is_named() {
        for section in ["X-fleet", "X-FLEET", "x-fleet"] {
            let text = format!("[Timer]\nOnCalendar=daily\n[{section}]\nGlobal=yes\nX-Conflicts=b.timer\n");
            assert_eq!(
                of("a.timer", &text),
                [format!("line 4: unknown section [{section}], is it [X-Fleet]?")]
            );
        }
    }

    #[test]
    fn a_name_that_no_unit_can_have_is_named() {
        let of_line = |line| of("a@.timer", &format!("[X-Fleet]\n{line}\n"));
        for (line, start) in [
            ("Conflicts=db", "Conflicts `db`"),
            ("Conflicts=db.service,web@*.service", "Conflicts `db.service,web@*.service`"),
            ("MachineOf=db.service web@%i", "MachineOf `web@%i`"),
            ("Replaces=db.servcie", "Replaces `db.servcie`"),
        ] {
            let warnings = of_line(line);
            let start = format!("line 2: {start} matches no unit");
            assert!(matches!(&warnings[..], [only] if only.starts_with(&start)), "{warnings:?}");
        }
        for line in
            ["Conflicts=db* %p@?.timer", "MachineOf=\"web@%i.service\" %i", "Conflicts=%n", "Replaces="]
        {
            assert_eq!(of_line(line), [""; 0], "{line}");
        }
    }

    #[test]
    fn a_socket_that_needs_a_template_is_named() {
        let warnings = of("a.socket", "[Socket]\nListenStream=873\nAccept=yes\n");
        assert!(matches!(&warnings[..], [only] if only.starts_with("line 3: Accept= needs")), "{warnings:?}");
        assert_eq!(of("a.socket", "[Socket]\nListenStream=873\nAccept=no\n"), [""; 0]);
    }

    #[test]
    fn what_users_write_is_not_odd() {
        let text = "[Unit]\nDescription=a\nAfter=docker.service\n[Service]\nTimeoutStartSec=0\n\
                    ExecStartPre=-/usr/bin/docker rm a\nExecStart=/usr/bin/docker run a\n\
                    [Install]\nWantedBy=multi-user.target\n[X-Fleet]\nX-Conflicts=a@*.service\nGlobal=no\n";
        assert_eq!(of("a@.service", text), [""; 0]);
        assert_eq!(of("a.timer", "[Timer]\nOnCalendar=daily\n"), [""; 0]);
    }
}
