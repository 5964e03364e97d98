//! Asks the user to confirm risky actions.

use std::io::{BufRead, IsTerminal, Write};

use crate::failure::Failure;

/// Whether flags answered the question already.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Answer {
    /// The user has confirmed with `-f` or `-y`.
    Yes,
    /// No flag has answered the question.
    Open,
}

/// Asks a question and reads the answer from standard input. Only an answer that begins with `y` confirms.
pub fn ask(question: &str) -> Result<bool, Failure> {
    Ok(prompt(&format!("{question} (y/n): "))?.to_lowercase().starts_with('y'))
}

/// Shows `text`, and returns the next line of standard input. Fails at Ctrl-C.
pub fn prompt(text: &str) -> Result<String, Failure> {
    eprint!("{text}");
    crate::interrupt::wait_for_input()?;
    let mut answer = String::new();
    let read = std::io::stderr().flush().and_then(|()| std::io::stdin().lock().read_line(&mut answer));
    read.map_err(|error| Failure::because("could not ask", &error))?;
    Ok(answer)
}

/// Succeeds if a flag or the user at the terminal confirms. Otherwise returns `refusal`, whose hint names the flag.
pub fn or_refuse(answer: Answer, refusal: Failure) -> Result<(), Failure> {
    if answer == Answer::Yes {
        eprintln!("warning: {}", refusal.message);
        return Ok(());
    }
    if std::io::stdin().is_terminal() {
        eprintln!("WARNING: {}", refusal.message);
        if ask("Are you sure?")? {
            return Ok(());
        }
    }
    Err(refusal)
}
