//! Lists and runs tests with nextest, and reads each result as its test ends.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use serde::Deserialize;

use super::catalog::Test;
use super::results::Record;
use crate::{arm64, cargo, image, previous_release, release, setup, site};

/// A set of test programs.
pub(super) enum Suite {
    /// The path of nextest's list of compiled test programs. With this list, the tests run without taking cargo's lock,
    /// which a background build may hold.
    Compiled(PathBuf),
    Arm64Units,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Listing {
    rust_suites: BTreeMap<String, Binary>,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Binary {
    package_name: String,
    binary_name: String,
    testcases: BTreeMap<String, Case>,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Case {
    ignored: bool,
    filter_match: FilterMatch,
}

#[derive(Deserialize)]
struct FilterMatch {
    status: String,
}

/// nextest's event for a finished test. No other event has all these fields.
#[derive(Deserialize)]
struct TestEnd {
    event: String,
    /// The test's name as `PACKAGE::BINARY$TEST`, followed by `#ATTEMPTS` after a retry.
    name: String,
    exec_time: f64,
}

impl Suite {
    /// The tests that a filterset selects, including ignored ones.
    pub(super) fn list(&self, filterset: &str) -> Result<Vec<Test>> {
        let json = cargo::output(self.nextest("list")?.args(["--message-format=json", "-E", filterset]))?;
        let listing: Listing = serde_json::from_str(&json).context("nextest's list does not parse")?;
        let mut tests = Vec::new();
        for (binary_id, binary) in listing.rust_suites {
            let program = format!("{}::{}", binary.package_name, binary.binary_name);
            let cases =
                binary.testcases.into_iter().filter(|(_, case)| case.filter_match.status == "matches");
            tests.extend(cases.map(|(name, case)| Test {
                id: self.id(&program, &name),
                package: binary.package_name.clone(),
                binary_id: binary_id.clone(),
                name,
                is_ignored: case.ignored,
                ..Test::default()
            }));
        }
        Ok(tests)
    }

    /// Marks the tests to which nextest's configuration gives all threads.
    pub(super) fn mark_exclusive(&self, tests: &mut [Test]) -> Result<()> {
        let config = std::fs::read_to_string(cargo::root().join(".config/nextest.toml"))?;
        let config: serde_json::Value = toml::from_str(&config).context("nextest.toml does not parse")?;
        let overrides = config["profile"]["default"]["overrides"].as_array().into_iter().flatten();
        let exclusive = overrides.filter(|entry| entry["threads-required"] == "num-test-threads");
        let filters: Vec<&str> = exclusive.filter_map(|entry| entry["filter"].as_str()).collect();
        let ids: BTreeSet<String> =
            self.list(&filters.join(" | "))?.into_iter().map(|test| test.id).collect();
        for test in tests {
            test.runs_alone = ids.contains(&test.id);
        }
        Ok(())
    }

    /// Runs exactly these tests. The list must not be empty.
    pub(super) fn run(&self, tests: &[&Test], code: &str, mut on_end: impl FnMut(Record)) -> Result<()> {
        let mut command = self.nextest("run")?;
        // Use the experimental JSON output, because the stable JUnit report is written only when all tests have ended.
        command.env("NEXTEST_EXPERIMENTAL_LIBTEST_JSON", "1");
        command.args([
            "--no-fail-fast",
            "--message-format=libtest-json-plus",
            "--message-format-version=0.1",
        ]);
        if tests.iter().any(|test| test.is_long) {
            command.arg("--profile=long");
        }
        for of_binary in tests.chunk_by(|a, b| a.binary_id == b.binary_id) {
            let names: Vec<&str> = of_binary.iter().map(|test| test.name.as_str()).collect();
            let binary = &of_binary[0].binary_id;
            command.args(["-E", &format!("binary_id(={binary}) & test(/^({})$/)", names.join("|"))]);
        }
        let mut child = command.stdout(Stdio::piped()).spawn().context("could not start nextest")?;
        let events = BufReader::new(child.stdout.take().expect("it is piped"));
        for line in events.split(b'\n').map_while(Result::ok) {
            if let Some(record) = self.parse_event(&String::from_utf8_lossy(&line), code) {
                on_end(record);
            }
        }
        let status = child.wait().context("could not wait for nextest")?;
        ensure!(status.success(), "nextest ended with {status}");
        Ok(())
    }

    /// Parses one of nextest's events into a result. A test that needed a retry counts as failed.
    fn parse_event(&self, line: &str, code: &str) -> Option<Record> {
        let end: TestEnd = serde_json::from_str(line).ok()?;
        let (program, name) = end.name.split_once('$')?;
        let retried = name.rsplit_once('#').filter(|(_, attempts)| attempts.parse::<u32>().is_ok());
        Some(Record {
            code: code.to_owned(),
            test: self.id(program, retried.map_or(name, |(name, _)| name)),
            passed: end.event == "ok" && retried.is_none(),
            seconds: end.exec_time,
        })
    }

    fn id(&self, program: &str, name: &str) -> String {
        match self {
            Self::Compiled(_) => format!("{program} {name}"),
            Self::Arm64Units => format!("{program} {name} on arm64"),
        }
    }

    fn nextest(&self, verb: &str) -> Result<Command> {
        let mut command = match self {
            Self::Compiled(binaries) => {
                let mut command = cargo::cargo(["nextest", verb, "--binaries-metadata"]);
                command.arg(binaries).env("RMACHINE_BIN", image::rmachine());
                command.env("PREVIOUS_RELEASE", previous_release::programs());
                command.env("RMACHINE_PACKAGES", release::default_dir());
                command
            }
            Self::Arm64Units => arm64::nextest(verb)?,
        };
        command.arg("--run-ignored=all").env("PATH", setup::path_with_references());
        command.env("MANUAL_SITE", site::default_dir());
        Ok(command)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_test_passes_only_at_its_first_attempt() {
        let parse = |fields: &str| {
            let record = Suite::Compiled(PathBuf::new()).parse_event(&format!("{{{fields}}}"), "code")?;
            assert_eq!((record.test.as_str(), record.seconds), ("kvd::it a::b", 1.5));
            Some(record.passed)
        };
        assert_eq!(parse(r#""event":"ok","name":"kvd::it$a::b","exec_time":1.5"#), Some(true));
        assert_eq!(parse(r#""event":"ok","name":"kvd::it$a::b#2","exec_time":1.5"#), Some(false));
        assert_eq!(parse(r#""event":"failed","name":"kvd::it$a::b","exec_time":1.5"#), Some(false));
        assert_eq!(parse(r#""event":"started","name":"kvd::it$a::b""#), None);
        assert_eq!(parse(r#""type":"suite","event":"ok","exec_time":1.5"#), None);
    }
}
