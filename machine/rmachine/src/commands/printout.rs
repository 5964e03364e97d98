//! Prints a plan that a command finds piece by piece: as text at once, or with `--json` as one object at the end.

use std::fmt::Display;
use std::sync::{Mutex, PoisonError};

use machine_control::failure::Failure;
use machine_control::planner::Preview;

use crate::commands::force::DryRun;

pub(super) struct Printout {
    /// The lines so far, or `None` if they are printed as text.
    json: Option<Mutex<Preview>>,
}

impl Printout {
    pub(super) fn new(flags: DryRun) -> Self {
        Self { json: flags.consent(false).is_json.then(Mutex::default) }
    }

    pub(super) fn is_json(&self) -> bool {
        self.json.is_some()
    }

    /// Prints a line that only the text needs.
    pub(super) fn heading(&self, line: impl Display) {
        if !self.is_json() {
            say!("{line}");
        }
    }

    /// Adds a step below a heading.
    pub(super) fn step(&self, line: impl Display) {
        self.add("  ", line, |it| &mut it.steps);
    }

    /// Adds a step of a plan that has no heading.
    pub(super) fn item(&self, line: impl Display) {
        self.add("", line, |it| &mut it.steps);
    }

    pub(super) fn effect(&self, line: impl Display) {
        self.add("", line, |it| &mut it.effects);
    }

    pub(super) fn note(&self, line: impl Display) {
        self.add("note: ", line, |it| &mut it.notes);
    }

    pub(super) fn warning(&self, line: impl Display) {
        self.add("warning: ", line, |it| &mut it.warnings);
    }

    /// Prints the object, and passes `outcome` on. A command that failed before it had any plan prints none, because an
    /// empty plan means that there is nothing to do.
    pub(super) fn finish<T>(&self, outcome: Result<T, Failure>) -> Result<T, Failure> {
        if let Some(json) = &self.json {
            let preview = json.lock().unwrap_or_else(PoisonError::into_inner);
            if outcome.is_ok() || *preview != Preview::default() {
                preview.print();
            }
        }
        outcome
    }

    fn add(&self, prefix: &str, line: impl Display, list: fn(&mut Preview) -> &mut Vec<String>) {
        match &self.json {
            Some(json) => {
                list(&mut json.lock().unwrap_or_else(PoisonError::into_inner)).push(line.to_string())
            }
            None => say!("{prefix}{line}"),
        }
    }
}
