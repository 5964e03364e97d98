//! The `-f` and `-y` flags of commands that ask for confirmation.

use machine_control::confirm::Answer;

/// The flags that skip confirmation prompts.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct Force {
    /// Do not prompt for confirmation, even if a cluster would lose quorum
    #[arg(long, short)]
    force: bool,
    /// Same as --force
    #[arg(short)]
    yes: bool,
}

impl Force {
    pub(crate) fn answer(self) -> Answer {
        if self.force || self.yes { Answer::Yes } else { Answer::Open }
    }
}
