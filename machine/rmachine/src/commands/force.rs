//! The flags `-f`, `-y` and `--dry-run` of commands that ask for confirmation.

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
    /// Print the plan, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

impl Planned {
    pub(crate) fn consent(self) -> Consent {
        Consent::new(self.force.answer() == Answer::Yes, self.dry_run)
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
    /// Print the plan, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

impl Confirmed {
    pub(crate) fn consent(self) -> Consent {
        Consent::new(self.yes, self.dry_run)
    }
}
