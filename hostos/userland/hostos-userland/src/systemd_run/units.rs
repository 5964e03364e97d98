//! Generates the unit files for a `systemd-run` command line.

use units_api::TRANSIENT_KEY;

use super::{Call, scope};

impl Call {
    /// Returns the name of the service or scope.
    pub(super) fn name(&self) -> String {
        let name = self.unit.clone().unwrap_or_else(|| format!("run-p{}", std::process::id()));
        let suffix = if self.scope { ".scope" } else { ".service" };
        format!("{}{suffix}", name.trim_end_matches(suffix))
    }

    pub(super) fn unit_text(&self) -> Result<String, String> {
        let description = self.description.clone().unwrap_or_else(|| self.command.join(" "));
        let mut unit = line("Description", &description);
        // A timer needs its service again, and a caller that waits needs the result.
        if !(self.wait || self.pipe || self.times().next().is_some()) {
            unit += &line(TRANSIENT_KEY, if self.collect { "inactive failed" } else { "inactive" });
        }
        let mut service = match self.scope {
            true => format!(
                "Type=forking\nGuessMainPID=no\nExecStart=systemd-run {} {}\n",
                scope::ADOPT,
                std::process::id()
            ),
            false => self.service_lines(),
        };
        service.extend(
            self.slice
                .as_ref()
                .map(|slice| line("Slice", &format!("{}.slice", slice.trim_end_matches(".slice")))),
        );
        for property in &self.property {
            match section_of(property, &["Unit", if self.scope { "Scope" } else { "Service" }])? {
                "Unit" => unit += &format!("{property}\n"),
                _ => service += &format!("{property}\n"),
            }
        }
        Ok(format!("[Unit]\n{unit}\n[Service]\n{service}"))
    }

    fn service_lines(&self) -> String {
        let command: Vec<String> = self.command.iter().map(|word| quote(word)).collect();
        let mut text = format!("ExecStart=:{}\n", command.join(" "));
        let own = |number| self.pipe.then(|| format!("file:/proc/{}/fd/{number}", std::process::id()));
        let settings = [
            ("Type", self.service_type.clone()),
            ("User", self.uid.clone()),
            ("Group", self.gid.clone()),
            ("Nice", self.nice.map(|nice| nice.to_string())),
            ("WorkingDirectory", self.working_directory.clone()),
            ("RemainAfterExit", self.remain_after_exit.then(|| "yes".into())),
            ("StandardInput", own(0)),
            ("StandardOutput", own(1)),
            ("StandardError", own(2)),
        ];
        text.extend(settings.into_iter().filter_map(|(key, value)| Some(line(key, &value?))));
        for variable in &self.setenv {
            let whole = match variable.contains('=') {
                true => variable.clone(),
                false => format!("{variable}={}", std::env::var(variable).unwrap_or_default()),
            };
            text.push_str(&format!("Environment={}\n", quote(&whole)));
        }
        text
    }

    /// Returns the text of the timer unit, or `None` if the command runs immediately.
    pub(super) fn timer_text(&self) -> Result<Option<String>, String> {
        let mut lines: String = self.times().collect();
        for property in &self.timer_property {
            section_of(property, &["Timer"])?;
            lines += &format!("{property}\n");
        }
        Ok((!lines.is_empty()).then(|| format!("[Timer]\nAccuracySec=1s\n{lines}")))
    }

    fn times(&self) -> impl Iterator<Item = String> {
        let times = [
            ("OnActiveSec", &self.on_active),
            ("OnBootSec", &self.on_boot),
            ("OnUnitActiveSec", &self.on_unit_active),
            ("OnCalendar", &self.on_calendar),
        ];
        times.into_iter().filter_map(|(key, value)| Some(line(key, value.as_ref()?)))
    }
}

/// Returns the first of `sections` in which systemd knows the key of `property`.
fn section_of<'a>(property: &str, sections: &[&'a str]) -> Result<&'a str, String> {
    let key = match property.split_once('=') {
        Some((key, _)) if !property.contains('\n') => key,
        _ => return Err(format!("`{property}` is not a setting: write NAME=VALUE")),
    };
    let has_key = |section: &&str| {
        let mut lists = unit_file::SYSTEMD_KEYS
            .lines()
            .filter_map(|line| line.strip_prefix(*section)?.strip_prefix(": "));
        lists.any(|keys| keys.split(' ').any(|known| known == key))
    };
    sections.iter().copied().find(has_key).ok_or(format!("Unknown assignment: {property}"))
}

fn line(key: &str, value: &str) -> String {
    format!("{key}={}\n", value.replace('\n', " ").replace('%', "%%").trim_end_matches('\\'))
}

/// Quotes a word for a unit file setting in which `$` is not special.
fn quote(word: &str) -> String {
    let mut quoted = String::from("\"");
    for c in word.chars() {
        match c {
            '"' | '\\' => quoted.extend(['\\', c]),
            '\n' => quoted.push_str("\\n"),
            '%' => quoted.push_str("%%"),
            c => quoted.push(c),
        }
    }
    quoted + "\""
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    fn call(line: &str) -> Result<Call, clap::Error> {
        Call::try_parse_from(["systemd-run"].into_iter().chain(line.split(' ')))
    }

    #[test]
    fn a_call_becomes_a_service_and_perhaps_a_timer() {
        let now =
            call("--unit=x.service -p MemoryMax=1G -p After=a.service --uid core -E A=b /bin/echo -n $HOME")
                .unwrap();
        assert_eq!((now.name().as_str(), now.timer_text()), ("x.service", Ok(None)));
        assert_eq!(
            now.unit_text().unwrap(),
            "[Unit]\nDescription=/bin/echo -n $HOME\nX-RemoveWhen=inactive\nAfter=a.service\n\n[Service]\n\
             ExecStart=:\"/bin/echo\" \"-n\" \"$HOME\"\nUser=core\nEnvironment=\"A=b\"\nMemoryMax=1G\n"
        );
        let later = call("--on-active=30s --on-calendar=daily true").unwrap().timer_text();
        assert_eq!(later.unwrap().unwrap(), "[Timer]\nAccuracySec=1s\nOnActiveSec=30s\nOnCalendar=daily\n");
    }

    #[test]
    fn what_is_not_understood_is_an_error() {
        for line in
            ["--scoep true", "-Z true", "--user true", "--scope --wait true", "--pipe --on-active=1 true"]
        {
            assert!(call(line).is_err(), "{line}");
        }
        for line in ["-p Nonsense true", "-p Nonsense=1 true", "--scope -p ProtectHome=yes true"] {
            assert!(call(line).unwrap().unit_text().is_err(), "{line}");
        }
    }

    #[test]
    fn words_arrive_as_they_were_written() {
        for word in ["plain", "with blank", "a\"b\\c", "100%", "$HOME ${X}", "two\nlines", ""] {
            let line = format!("-:/bin/echo {}", quote(word));
            let parsed = unit_file::parse_exec(&line, &|text| text.replace("%%", "%")).expect("it parses");
            let arguments = unit_file::expand_arguments(&parsed[0], &|_| None);
            assert_eq!(arguments.last().map(String::as_str), Some(word), "{line}");
        }
    }
}
