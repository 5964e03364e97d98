//! `rmachine completion`: prints a shell script that completes commands, flags and names. This module also has the
//! hidden command that the script calls when Tab is pressed.

mod names;

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use clap_complete::Shell;
use machine_control::failure::Failure;

/// Flags of `completion`.
#[derive(Debug, Args)]
pub(crate) struct Completion {
    /// Shell to generate the completion script for
    #[arg(value_enum)]
    shell: Shell,
}

/// Words of a command line that is being typed; the last one may be empty.
#[derive(Debug, Args)]
pub(crate) struct Words {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, hide = true)]
    words: Vec<String>,
}

/// The time limit for all lookups of one completion, while the user waits.
const LIMIT: Duration = Duration::from_secs(1);

pub(crate) fn run(args: &Completion) -> Result<ExitCode, Failure> {
    match args.shell {
        Shell::Bash => put!("{}", include_str!("completion/rmachine.bash")),
        Shell::Zsh => put!("{}", include_str!("completion/rmachine.zsh")),
        Shell::Fish => put!("{}", include_str!("completion/rmachine.fish")),
        // For other shells, only commands and flags are completed.
        other => {
            let mut script = Vec::new();
            clap_complete::generate(other, &mut crate::command(), "rmachine", &mut script);
            put!("{}", String::from_utf8_lossy(&script));
        }
    }
    Ok(ExitCode::SUCCESS)
}

pub(crate) fn words(args: &Words) -> ExitCode {
    command_guide::complete::end_after(LIMIT);
    let answer = command_guide::complete::answer(crate::command(), &args.words, names::at);
    put!("{}", answer.text());
    ExitCode::from(answer.code())
}
