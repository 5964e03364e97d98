//! The flags `-f`, `-y`, `--dry-run` and `--json` of commands that ask for confirmation.

use machine_control::confirm::Answer;
use machine_control::planner::Consent;

/// The flags that skip confirmation prompts.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct Force {
    /// Do not prompt for confirmation, even if a cluster would lose quorum
    #[arg(long, short)]
    force: bool,
    /// Do not prompt for confirmation
    #[arg(long, short)]
    yes: bool,
}

impl Force {
    pub(crate) fn answer(self) -> Answer {
        if self.force || self.yes { Answer::Yes } else { Answer::Open }
    }

    pub(crate) fn is_forced(self) -> bool {
        self.force
    }
}

/// The flags of a command that has a [plan](machine_control::planner).
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct Planned {
    #[command(flatten)]
    force: Force,
    #[command(flatten)]
    dry_run: DryRun,
}

impl Planned {
    pub(crate) fn consent(self) -> Consent {
        self.dry_run.consent(self.force.answer() == Answer::Yes)
    }

    pub(crate) fn is_forced(self) -> bool {
        self.force.is_forced()
    }
}

/// The flags of a command that has a plan, but no `-f` or one with a meaning of its own.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct Confirmed {
    /// Do not prompt for confirmation
    #[arg(long, short)]
    pub(crate) yes: bool,
    #[command(flatten)]
    dry_run: DryRun,
}

impl Confirmed {
    pub(crate) fn consent(self) -> Consent {
        self.consent_or(false)
    }

    /// Returns the consent of a command whose own flag may imply `--yes`.
    pub(crate) fn consent_or(self, is_implied: bool) -> Consent {
        self.dry_run.consent(self.yes || is_implied)
    }
}

/// The flags of a command that replaces a cluster's data or keys. Its `-f` is a former spelling of `-y`.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct Replacing {
    #[arg(long, short, hide = true)]
    force: bool,
    #[command(flatten)]
    confirmed: Confirmed,
}

impl Replacing {
    pub(crate) fn consent(self) -> Consent {
        self.confirmed.consent_or(self.force)
    }
}

/// The flags that only print a plan.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct DryRun {
    /// Print the plan, and change nothing
    #[arg(long, short_alias = 'n')]
    dry_run: bool,
    /// With --dry-run, print the plan as JSON
    #[arg(long, requires = "dry_run")]
    json: bool,
}

impl DryRun {
    pub(crate) fn is_set(self) -> bool {
        self.dry_run
    }

    pub(crate) fn consent(self, is_confirmed: bool) -> Consent {
        let mut consent = Consent::new(is_confirmed, self.dry_run);
        consent.is_json = self.json;
        consent
    }
}
