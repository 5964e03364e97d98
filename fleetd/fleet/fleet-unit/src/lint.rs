//! What is odd about a unit's text although a cluster takes it: lines that are skipped, settings that systemd
//! does not know, demands that demand nothing.

use unit_file::{Spelling, UnitFile, spelling};

use crate::{Metadata, UnitName};

/// What makes a service one that can be started: systemd refuses it without any of these.
const STARTS: [&str; 3] = ["ExecStart", "ExecStop", "SuccessAction"];

/// A sentence for each oddity, most with its line. Nothing for a text that is refused as a whole.
#[must_use]
pub fn lint(name: &UnitName, text: &str) -> Vec<String> {
    let Ok(file) = UnitFile::parse(text) else { return Vec::new() };
    let mut found: Vec<(usize, String)> =
        file.problems.iter().map(|it| (it.line, format!("{}, the line is ignored", it.message))).collect();
    let mut unknown_sections = Vec::new();
    for it in &file.assignments {
        let message = match spelling(&it.section, &it.key) {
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
            Spelling::Known => match without_value(&it.section, &it.key, &it.value) {
                Some(item) => format!("MachineMetadata `{item}` has no value and is ignored"),
                None => continue,
            },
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

fn without_value(section: &str, key: &str, value: &str) -> Option<String> {
    let is_metadata = section == "X-Fleet" && key.ends_with("MachineMetadata");
    is_metadata.then(|| Metadata::without_value(value)).flatten()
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
