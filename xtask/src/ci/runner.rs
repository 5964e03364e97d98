//! Runs the tests that have not passed yet, as determined by `results`, and appends each result to
//! `target/test-results.jsonl`.
//!
//! A time limit never interrupts a running test, because a killed test would leave its machines running.

use std::fs::File;
use std::io::{Read, Write};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::Args;
use super::catalog::Test;
use super::needs::Preparations;
use super::nextest::Suite;
use super::results::{Record, Results};
use super::source::Source;
use crate::cargo;
use crate::progress::Progress;

const SLOWEST_SHOWN: usize = 12;

pub(super) struct Runner {
    pub(super) progress: Progress,
    pub(super) preparations: Preparations,
    pub(super) results: Results,
    /// The errors that will fail the run when it ends.
    pub(super) errors: Vec<String>,
    /// The source under test. It is `None` for `--fast`, which does not test the programs that ship.
    source: Option<Source>,
    code: String,
    file: File,
    deadline: Option<Instant>,
    selected: Vec<Test>,
}

impl Runner {
    pub(super) fn new(args: &Args) -> Result<Self> {
        let source = (!args.fast || args.arch.is_some()).then(Source::list).transpose()?;
        let code = source.as_ref().map_or(Ok("unoptimised".to_owned()), Source::digest)?;
        let path = cargo::target_dir().join("test-results.jsonl");
        let failed = || format!("could not open {}", path.display());
        let mut file =
            File::options().read(true).append(true).create(true).open(&path).with_context(failed)?;
        let mut recorded = Vec::new();
        file.read_to_end(&mut recorded).with_context(failed)?;
        if recorded.last().is_some_and(|last| *last != b'\n') {
            file.write_all(b"\n").with_context(failed)?;
        }
        let mut codes = args.accept.clone();
        codes.extend(args.resume.then(|| code.clone()));
        let results = Results::parse(&String::from_utf8_lossy(&recorded), &codes);
        for code in &args.accept {
            ensure!(results.has_code(code), "--accept: {} has no result for code `{code}`", path.display());
        }
        eprintln!("testing code {code}; results go to {}", path.display());
        Ok(Self {
            progress: Progress::new(),
            preparations: Preparations::default(),
            results,
            errors: Vec::new(),
            source,
            code,
            file,
            deadline: args.minutes.map(|minutes| Instant::now() + Duration::from_mins(minutes.into())),
            selected: Vec::new(),
        })
    }

    pub(super) fn has_time(&self) -> bool {
        self.deadline.is_none_or(|deadline| Instant::now() < deadline)
    }

    /// Runs those of `tests` that have not passed, while there is time.
    pub(super) fn run(&mut self, stage: &str, suite: &Suite, tests: &[Test]) {
        self.selected.extend_from_slice(tests);
        let batches = self.results.batches(tests, self.deadline.is_some());
        let count = batches.len();
        for (number, batch) in (1..).zip(batches) {
            if !self.has_time() {
                return;
            }
            let stage = if count == 1 { stage.to_owned() } else { format!("{stage}, {number} of {count}") };
            if let Err(error) = self.run_batch(&stage, suite, batch) {
                self.errors.push(format!("{stage}: {error:#}"));
            }
        }
    }

    /// Runs a stage whose failure does not stop later stages.
    pub(super) fn check(&mut self, stage: &str, work: impl FnOnce() -> Result<()>) {
        if let Err(error) = self.progress.stage(stage, work) {
            self.errors.push(format!("{stage}: {error:#}"));
        }
    }

    fn run_batch(&mut self, stage: &str, suite: &Suite, mut batch: Vec<&Test>) -> Result<()> {
        batch.retain(|test| {
            test.needs.iter().all(|need| self.preparations.provide(*need, &mut self.progress))
        });
        if batch.is_empty() {
            return Ok(());
        }
        self.notice_edits()?;
        self.progress.stage(stage, || {
            let mut times = Vec::new();
            let outcome = suite.run(&batch, &self.code, |record| {
                if let Err(error) = append(&self.file, &record) {
                    self.errors.push(format!("could not record {}: {error:#}", record.test));
                }
                times.push((record.seconds, record.test.clone()));
                self.results.add(record);
            });
            print_slowest(times);
            outcome
        })
    }

    /// Detects whether the checkout was edited during the run. After an edit, the built programs may not match the
    /// scripts, so later results are recorded for neither the old nor the new source.
    fn notice_edits(&mut self) -> Result<()> {
        if let Some(source) = &self.source
            && source.digest()? != self.code
        {
            self.source = None;
            self.code += "-edited";
            eprintln!(
                "warning: the source changed during the run; further results are for code {}",
                self.code
            );
        }
        Ok(())
    }

    /// Prints the tables of results. Fails unless every selected test and every other step of the run has passed.
    pub(super) fn finish(mut self) -> Result<()> {
        self.progress.print_table();
        println!("\n{}", self.results.table(&self.selected));
        self.errors.append(&mut self.preparations.errors);
        if !self.selected.iter().all(|test| self.results.has_passed(test)) {
            let hint = if self.has_time() { "" } else { "; the time is up, and `--resume` continues" };
            self.errors.push(format!("not all tests have passed{hint}"));
        }
        ensure!(self.errors.is_empty(), "{}", self.errors.join("\nerror: "));
        Ok(())
    }
}

/// Appends a result with one unbuffered write, so that a kill loses nothing.
fn append(mut file: &File, record: &Record) -> Result<()> {
    Ok(file.write_all((serde_json::to_string(record)? + "\n").as_bytes())?)
}

fn print_slowest(mut times: Vec<(f64, String)>) {
    if times.len() <= SLOWEST_SHOWN {
        return;
    }
    times.sort_by(|a, b| b.0.total_cmp(&a.0));
    let total: f64 = times.iter().map(|(seconds, _)| seconds).sum();
    eprintln!("    {} tests took {total:.0} s together; the slowest:", times.len());
    for (seconds, name) in &times[..SLOWEST_SHOWN] {
        eprintln!("    {seconds:7.1} s  {name}");
    }
}
