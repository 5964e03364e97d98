//! Fuzzes unit files, and parses each value as every value type that PID 1 supports.
#![no_main]

use std::time::Duration;

use unit_file::{Calendar, Specifiers, UnitFile, UnitName};
use units_core::config::Section;
use units_core::config::general::InstallConfig;

libfuzzer_sys::fuzz_target!(|text: &str| {
    let Ok(file) = UnitFile::parse(text) else { return };
    let name: UnitName = "a@b.service".parse().expect("a name");
    let host = Specifiers::default();
    let _ = UnitFile::parse_strict(&file.serialize());
    let _ = InstallConfig::parse(&Section::new(&file, "Install", &name, &host));
    for value in file.assignments.iter().map(|assignment| assignment.value.as_str()) {
        let expand = |text: &str| unit_file::expand(text, &name, &host);
        for command in unit_file::parse_exec(value, &expand).into_iter().flatten() {
            let _ = unit_file::expand_arguments(&command, &|name| Some(name.to_owned()));
        }
        let _ =
            value.parse::<Calendar>().map(|calendar| (calendar.next_after(1 << 30), calendar.to_string()));
        let _ = value
            .parse::<UnitName>()
            .map(|name| (name.template(), unit_file::expand("%I%f%p", &name, &host)));
        let _ = (unit_file::parse_span(value, Duration::from_secs(1)), unit_file::parse_size(value));
        let _ = (unit_file::parse_environment(value), unit_file::unescape_path(value));
        let _ = (
            unit_file::parse_percent(value),
            unit_file::glob::matches(value, "aaaaaaaaaaaaaaaaaaaaé.service"),
        );
    }
    let _ = unit_file::parse_environment_file(text);
});
