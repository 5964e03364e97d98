//! The one guard of the commands that stop machines, or can lose data.
//!
//! Such a command checks its arguments, describes what it would do in a [`Plan`], and calls [`Plan::approve`]. That
//! prints the plan, handles `--yes` and `--dry-run`, and asks. The [`Approval`] that it returns is an argument of the
//! functions that do the work.
//!
//! Scripts must keep working, so a plan asks only on a terminal, and only if something would be lost. The exceptions
//! are a command that has always asked, and a risk, for which a script has always needed a flag.

use std::io::IsTerminal as _;

use machine_core::driver::Cancel;
use serde::Serialize;

use crate::confirm::{Answer, ask};
use crate::failure::Failure;

/// What the flags of a command say about its plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Consent {
    pub answer: Answer,
    /// Whether the plan is only printed.
    pub is_dry_run: bool,
    /// Whether a dry run prints a [`Preview`] instead of text.
    pub is_json: bool,
}

impl Consent {
    pub fn new(is_confirmed: bool, is_dry_run: bool) -> Self {
        Self { answer: if is_confirmed { Answer::Yes } else { Answer::Open }, is_dry_run, is_json: false }
    }
}

impl From<Answer> for Consent {
    fn from(answer: Answer) -> Self {
        Self { answer, is_dry_run: false, is_json: false }
    }
}

/// A plan as `--dry-run --json` prints it. Each entry is one line of the text.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
#[non_exhaustive]
pub struct Preview {
    /// What the command would do.
    pub steps: Vec<String>,
    /// What would follow from that.
    pub effects: Vec<String>,
    pub notes: Vec<String>,
    pub warnings: Vec<String>,
}

impl Preview {
    pub fn print(&self) {
        quiet_stdout::say!("{}", serde_json::to_string_pretty(self).expect("it is plain JSON"));
    }
}

/// The proof that a plan may be performed.
#[derive(Debug)]
pub struct Approval(());

/// What a command would do.
#[derive(Debug, Default)]
pub struct Plan {
    /// What the user has asked for. These lines appear only in a dry run, and before a question.
    steps: Vec<String>,
    /// What follows from that.
    effects: Vec<String>,
    has_loss: bool,
    risks: Vec<Failure>,
    obstacles: Vec<Failure>,
    /// The question of a command that always asks, and its error if the answer is no.
    question: Option<(&'static str, Failure)>,
}

#[derive(Debug, PartialEq, Eq)]
enum Decision {
    Show,
    Perform,
    Ask,
    Refuse,
}

impl Plan {
    /// Adds a line that says what the command does.
    pub fn step(&mut self, line: impl Into<String>) {
        self.steps.push(line.into());
    }

    /// Adds a consequence that needs no question, such as a task that moves or a server that stays billed.
    pub fn effect(&mut self, line: impl Into<String>) {
        self.effects.push(line.into());
    }

    /// Adds a consequence by which data is lost.
    pub fn loss(&mut self, line: impl Into<String>) {
        self.effect(line);
        self.has_loss = true;
    }

    /// Adds a consequence that needs consent even in a script. The hint names the flag.
    pub fn risk(&mut self, refusal: Failure) {
        self.risks.push(refusal);
    }

    /// Adds a reason for which the plan cannot be performed, whatever the answer.
    pub fn obstacle(&mut self, failure: Failure) {
        self.obstacles.push(failure);
    }

    /// Makes the plan ask even without a terminal, and fail with `declined` unless the answer is yes.
    pub fn always_ask(&mut self, question: &'static str, declined: Failure) {
        self.question = Some((question, declined));
    }

    /// Prints the plan, and asks if that is needed. Returns `None` after a dry run. Fails if the user has
    /// interrupted the command, even with `--yes`.
    pub fn approve(self, consent: Consent) -> Result<Option<Approval>, Failure> {
        self.approve_unless_cancelled(consent, &crate::interrupt::watched())
    }

    fn approve_unless_cancelled(
        mut self,
        consent: Consent,
        cancel: &Cancel,
    ) -> Result<Option<Approval>, Failure> {
        let decision = self.decide(consent, std::io::stdin().is_terminal());
        if decision == Decision::Show && consent.is_json {
            let warnings = self.risks.iter().map(|risk| risk.message.clone()).collect();
            Preview { steps: self.steps.clone(), effects: self.effects.clone(), notes: Vec::new(), warnings }
                .print();
        } else if decision == Decision::Show {
            let risks = self.risks.iter().map(|risk| format!("warning: {}", risk.message));
            for line in self.steps.iter().chain(&self.effects).cloned().chain(risks) {
                quiet_stdout::say!("{line}");
            }
        } else {
            if decision == Decision::Ask && self.obstacles.is_empty() {
                self.steps.iter().for_each(|line| eprintln!("{line}"));
            }
            self.effects.iter().for_each(|line| eprintln!("{line}"));
        }
        if let Some(failure) = Failure::join(std::mem::take(&mut self.obstacles)) {
            return Err(failure);
        }
        match decision {
            Decision::Show if self.steps.is_empty() => return Ok(None),
            Decision::Show => {
                eprintln!("note: this was a dry run, so nothing was changed");
                return Ok(None);
            }
            Decision::Perform => self.risks.iter().for_each(|risk| eprintln!("warning: {}", risk.message)),
            Decision::Ask => self.ask()?,
            Decision::Refuse => return Err(self.risks.remove(0)),
        }
        cancel.check()?;
        Ok(Some(Approval(())))
    }

    fn decide(&self, consent: Consent, is_terminal: bool) -> Decision {
        let has_risk = !self.risks.is_empty();
        if consent.is_dry_run {
            Decision::Show
        } else if consent.answer == Answer::Yes {
            Decision::Perform
        } else if has_risk && !is_terminal {
            Decision::Refuse
        } else if self.question.is_some() || is_terminal && (has_risk || self.has_loss) {
            Decision::Ask
        } else {
            Decision::Perform
        }
    }

    fn ask(self) -> Result<(), Failure> {
        self.risks.iter().for_each(|risk| eprintln!("WARNING: {}", risk.message));
        let (question, declined) = self.question.unzip();
        if ask(question.unwrap_or("Are you sure?"))? {
            return Ok(());
        }
        // The risks have just been shown, and would read as if they had happened.
        let unchanged = || Failure::new("nothing was changed").hint("`--yes` skips the question");
        Err(declined.filter(|it| self.risks.is_empty() || !it.message.is_empty()).unwrap_or_else(unchanged))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_script_is_stopped_only_where_it_always_was() {
        use Decision::{Ask, Perform, Refuse, Show};
        let plan = |describe: fn(&mut Plan)| {
            let mut plan = Plan::default();
            describe(&mut plan);
            plan
        };
        for (plan, in_script, on_terminal) in [
            (plan(|it| it.effect("a task moves")), Perform, Perform),
            (plan(|it| it.loss("a volume is lost")), Perform, Ask),
            (plan(|it| it.risk(Failure::new("no majority"))), Refuse, Ask),
            (plan(|it| it.always_ask("Sure?", Failure::new("declined"))), Ask, Ask),
        ] {
            for (is_terminal, expected) in [(false, in_script), (true, on_terminal)] {
                assert_eq!(plan.decide(Consent::new(false, false), is_terminal), expected, "{plan:?}");
                assert_eq!(plan.decide(Consent::new(true, false), is_terminal), Perform);
                assert_eq!(plan.decide(Consent::new(true, true), is_terminal), Show);
            }
        }
    }

    #[test]
    fn an_interrupted_command_gets_no_approval() {
        let cancel = Cancel::default();
        let approve = || Plan::default().approve_unless_cancelled(Consent::new(true, false), &cancel);
        assert!(approve().is_ok_and(|approval| approval.is_some()));
        cancel.cancel();
        assert_eq!(approve().expect_err("it was interrupted").code, Failure::INTERRUPTED);
    }

    #[test]
    fn no_flag_gets_past_an_obstacle() {
        for is_dry_run in [false, true] {
            let mut plan = Plan::default();
            plan.obstacle(Failure::new("a volume needs its name"));
            let failure = plan.approve(Consent::new(true, is_dry_run)).expect_err("it is refused");
            assert_eq!(failure.message, "a volume needs its name");
        }
    }
}
