//! Uses the recorded results to decide which tests still have to run, in which order, and whether the run has passed.
//! This module does no I/O.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::catalog::Test;

/// How many long tests share one call of nextest in a run with a time limit. The size is a compromise: the limit takes
/// effect only between calls, but a core sits idle at the end of each call.
const BATCH: usize = 8;

/// One line of the file of results.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Record {
    /// The digest of the source.
    pub(super) code: String,
    pub(super) test: String,
    pub(super) passed: bool,
    pub(super) seconds: f64,
}

/// All results by test, oldest first.
#[derive(Default)]
pub(super) struct Results {
    /// The results of this run and of the runs that it resumes.
    valid: BTreeMap<String, Vec<Record>>,
    others: BTreeMap<String, Vec<Record>>,
}

impl Results {
    /// Parses the results file. Only results for the source digests in `codes` count. A line truncated by a crash is
    /// skipped, so its test runs again.
    pub(super) fn parse(text: &str, codes: &[String]) -> Self {
        let mut results = Self::default();
        for record in text.lines().filter_map(|line| serde_json::from_str::<Record>(line).ok()) {
            if codes.contains(&record.code) {
                results.add(record);
            } else {
                results.others.entry(record.test.clone()).or_default().push(record);
            }
        }
        results
    }

    pub(super) fn add(&mut self, record: Record) {
        self.valid.entry(record.test.clone()).or_default().push(record);
    }

    pub(super) fn has_code(&self, code: &str) -> bool {
        self.valid.values().flatten().any(|record| record.code == code)
    }

    pub(super) fn has_passed(&self, test: &Test) -> bool {
        self.latest(test).is_some_and(|record| record.passed)
    }

    fn latest(&self, test: &Test) -> Option<&Record> {
        self.valid.get(&test.id)?.last()
    }

    fn latest_of_others(&self, test: &Test) -> Option<&Record> {
        self.others.get(&test.id)?.last()
    }

    /// Groups the tests that have not passed into batches, one per call of nextest.
    ///
    /// Long tests that passed on another version of the code come late, since they are least likely to find a fault.
    /// Long tests that failed on this version come last, because runs with a time limit would otherwise never get past
    /// them.
    pub(super) fn batches<'a>(&self, tests: &'a [Test], has_time_limit: bool) -> Vec<Vec<&'a Test>> {
        let remaining = tests.iter().filter(|test| !self.has_passed(test));
        let (mut long, short): (Vec<_>, Vec<_>) = remaining.partition(|test| test.is_long);
        let rank = |test: &Test| {
            let has_failed = self.latest(test).is_some();
            let passed_before = self.latest_of_others(test).is_some_and(|record| record.passed);
            // System tests get their own batches, because a machine that boots beside five contract tests would be
            // short of CPU.
            (has_failed, passed_before, test.runs_alone, test.package == "system-tests")
        };
        long.sort_by_key(|test| rank(test));
        let mut batches = if short.is_empty() { Vec::new() } else { vec![short] };
        for group in long.chunk_by(|a, b| rank(a) == rank(b)) {
            let size = if group[0].runs_alone {
                1
            } else if has_time_limit {
                BATCH
            } else {
                group.len()
            };
            batches.extend(group.chunks(size).map(<[_]>::to_vec));
        }
        batches
    }

    /// Formats a table with a row for each long or failed test, and the totals.
    pub(super) fn table(&self, tests: &[Test]) -> String {
        let mut lines = Vec::new();
        let mut totals = BTreeMap::from([("passed", 0), ("FAILED", 0), ("not run", 0)]);
        for test in tests {
            let latest = self.latest(test);
            let status = latest.map_or("not run", |record| if record.passed { "passed" } else { "FAILED" });
            *totals.entry(status).or_default() += 1;
            let has_failed = self.valid.get(&test.id).into_iter().flatten().any(|record| !record.passed);
            if !test.is_long && !has_failed {
                continue;
            }
            let note = match (latest, self.latest_of_others(test)) {
                (Some(record), _) if record.passed && has_failed => " (after a failure)".to_owned(),
                (None, Some(other)) if other.passed => format!(" (passed before on {})", other.code),
                _ => String::new(),
            };
            let seconds = latest.map(|record| format!("{:.0}", record.seconds)).unwrap_or_default();
            let code = latest.map_or("", |record| &record.code);
            lines.push(format!("{status:7}  {seconds:>7}  {code:12}  {}{note}", test.id));
        }
        if !lines.is_empty() {
            lines.insert(0, "RESULT   SECONDS  CODE          TEST".to_owned());
        }
        lines.push(format!(
            "{} passed, {} failed, {} not run",
            totals["passed"], totals["FAILED"], totals["not run"]
        ));
        lines.join("\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(code: &str, test: &str, passed: bool) -> String {
        serde_json::to_string(&Record { code: code.into(), test: test.into(), passed, seconds: 2.0 }).unwrap()
    }

    fn resumed(lines: &[String]) -> Results {
        Results::parse(&lines.join("\n"), &["new".to_owned()])
    }

    /// Creates one test for each character of `ids`. A digit is a CI test, a letter is a long test, and a capital
    /// letter is a long test that runs alone.
    fn tests(ids: &str) -> Vec<Test> {
        let test = |id: char| Test {
            id: id.into(),
            is_long: id.is_alphabetic(),
            runs_alone: id.is_uppercase(),
            ..Test::default()
        };
        ids.chars().map(test).collect()
    }

    fn plan(results: &Results, ids: &str) -> Vec<String> {
        let tests = tests(ids);
        let batches = results.batches(&tests, true);
        batches.iter().map(|batch| batch.iter().map(|test| &*test.id).collect()).collect()
    }

    #[test]
    fn only_a_whole_and_latest_pass_on_this_code_spares_a_test() {
        let lines = [
            line("old", "1", true),
            line("new", "2", true),
            line("new", "2", false),
            line("new", "3", true).replace('}', ""),
            line("new", "4", true),
            line("old", "4", false),
        ];
        assert_eq!(plan(&resumed(&lines), "12345"), ["1235"]);
        assert!(plan(&resumed(&lines), "4").is_empty());
        assert_eq!(plan(&Results::parse(&lines.join("\n"), &[]), "4"), ["4"]);
    }

    #[test]
    fn long_tests_run_in_small_batches_or_alone() {
        assert_eq!(plan(&Results::default(), "ABabcdefghi12"), ["12", "abcdefgh", "i", "A", "B"]);
    }

    #[test]
    fn without_a_time_limit_long_tests_do_not_wait_for_the_end_of_a_batch() {
        let tests = tests("ABabcdefghi12");
        let sizes: Vec<usize> = Results::default().batches(&tests, false).iter().map(Vec::len).collect();
        assert_eq!(sizes, [2, 9, 1, 1]);
    }

    #[test]
    fn a_failure_does_not_hold_up_the_tests_that_have_not_run() {
        let results = resumed(&[line("new", "a", false), line("old", "b", true), line("old", "c", false)]);
        assert_eq!(plan(&results, "abcdE"), ["cd", "E", "b", "a"]);
    }

    #[test]
    fn the_table_has_every_long_test_and_hides_no_failure() {
        let results = resumed(&[
            line("new", "1", true),
            line("new", "2", false),
            line("new", "2", true),
            line("new", "a", false),
            line("old", "b", true),
        ]);
        let expected = "RESULT   SECONDS  CODE          TEST\n\
                        passed         2  new           2 (after a failure)\n\
                        FAILED         2  new           a\n\
                        not run                         b (passed before on old)\n\
                        2 passed, 1 failed, 2 not run";
        assert_eq!(results.table(&tests("123ab")), expected);
    }
}
