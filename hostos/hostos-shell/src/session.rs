//! Commands as they come on standard input: typed at a terminal, with an [`Editor`], or from a pipe.

use std::io::{IsTerminal as _, Write as _, stderr, stdin};
use std::path::Path;
use std::process::ExitCode;

use brush_core::escape::{QuoteMode, quote_if_needed};
use brush_core::parser::ParseError;
use brush_core::terminal::TerminalControl;
use brush_core::{Error, ExecutionControlFlow, ExecutionResult, ShellVariable, SourceInfo};
use tokio::runtime::Handle;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::block_in_place;

use crate::call::Call;
use crate::editor::{Completions, Editor, UserInput, read_byte};
use crate::errors::Shell;
use crate::{rewrite, script};

/// `core@host ~ $`.
const PROMPT: &str = r"\u@\h \w \$ ";
pub(crate) const INTERRUPTED: u8 = 130;

pub(crate) fn run(call: Call) -> ExitCode {
    let name = call.name.clone();
    script::in_runtime(&name, async move {
        match start(&call).await {
            Ok(mut shell) => match serve(&mut shell).await {
                Ok(()) => shell.last_exit_status(),
                Err(error) => {
                    eprintln!("{}: {error}", call.name);
                    1
                }
            },
            Err(error) => {
                eprintln!("{}: {error}", call.name);
                1
            }
        }
    })
}

async fn start(call: &Call) -> Result<Shell, Error> {
    let interactive = call.interactive || (stdin().is_terminal() && stderr().is_terminal());
    let mut shell = script::build(call, interactive).await?;
    // The crate has a prompt of its own, which names the shell instead of the machine.
    if interactive && std::env::var_os("PS1").is_none() {
        shell.set_env_global("PS1", ShellVariable::new(PROMPT))?;
    }
    script::load_settings(&mut shell, call).await?;
    Ok(shell)
}

async fn serve(shell: &mut Shell) -> Result<(), Error> {
    let interactive = shell.options().interactive;
    let is_typed = interactive && stdin().is_terminal();
    let control = stdin().is_terminal().then(TerminalControl::acquire);
    if let Some(Err(error)) = &control {
        eprintln!("no job control in this shell: {error}");
    }
    shell.start_interactive_session()?;
    let mut editor = Editor::default();
    loop {
        let message = if is_typed { prompt_user(shell, &mut editor).await? } else { read_command(shell) };
        let text = match message {
            UserInput::Line(text) => text,
            UserInput::Interrupted => {
                shell.set_last_exit_status(INTERRUPTED);
                continue;
            }
            UserInput::End => {
                if interactive {
                    let _ = writeln!(shell.stderr(), "exit");
                }
                break;
            }
        };
        if interactive {
            shell.add_to_history(text.trim_end())?;
        }
        let lines = text.lines().count().max(1);
        let result = execute(shell, &text, interactive).await;
        shell.increment_interactive_line_offset(lines);
        match result {
            Ok(result) if matches!(result.next_control_flow, ExecutionControlFlow::ExitShell) => break,
            Ok(_) => {}
            Err(error) => {
                let mut stderr = shell.stderr();
                let _ = shell.display_error(&mut stderr, &error);
            }
        }
    }
    shell.end_interactive_session()?;
    shell.on_exit().await?;
    drop(control);
    Ok(())
}

/// Runs a command; Control-C ends what the shell does itself. A program in the foreground gets it directly.
async fn execute(shell: &mut Shell, text: &str, interactive: bool) -> Result<ExecutionResult, Error> {
    let params = shell.default_exec_params();
    let source = SourceInfo::from("main");
    let Some(mut interrupt) = interactive.then(|| signal(SignalKind::interrupt()).ok()).flatten() else {
        return rewrite::run(shell, text, &source, &params).await;
    };
    let interrupted = tokio::select! {
        result = rewrite::run(shell, text, &source, &params) => return result,
        _ = interrupt.recv() => ExecutionResult::new(INTERRUPTED),
    };
    eprintln!();
    shell.set_last_exit_status(INTERRUPTED);
    Ok(interrupted)
}

/// One whole command from the terminal.
async fn prompt_user(shell: &mut Shell, editor: &mut Editor) -> Result<UserInput, Error> {
    shell.check_for_completed_jobs()?;
    if let Some(command) = shell.env_str("PROMPT_COMMAND").map(|command| command.into_owned()) {
        let status = shell.last_exit_status();
        let params = shell.default_exec_params();
        shell.run_string(command, &SourceInfo::from("PROMPT_COMMAND"), &params).await?;
        shell.set_last_exit_status(status);
    }
    let mut prompt = shell.compose_prompt().await?;
    let mut text = String::new();
    loop {
        let message = block_in_place(|| editor.read(&prompt, |before| completions(shell, before)))?;
        match message {
            UserInput::Line(line) => text.push_str(&format!("{line}\n")),
            UserInput::End if !text.is_empty() => return Ok(UserInput::Line(text)),
            other => return Ok(other),
        }
        if is_whole(shell, &text) {
            return Ok(UserInput::Line(text));
        }
        prompt = shell.compose_continuation_prompt().await?;
    }
}

/// One whole command from a pipe or a file, and not a byte more: the rest may be for the command.
fn read_command(shell: &Shell) -> UserInput {
    let mut text = Vec::new();
    while let Ok(Some(byte)) = read_byte() {
        text.push(byte);
        if byte == b'\n' && is_whole(shell, &String::from_utf8_lossy(&text)) {
            break;
        }
    }
    if text.is_empty() {
        UserInput::End
    } else {
        UserInput::Line(String::from_utf8_lossy(&text).into_owned())
    }
}

/// Whether nothing that was begun is still open.
fn is_whole(shell: &Shell, text: &str) -> bool {
    let line = text.strip_suffix('\n').unwrap_or(text);
    if line.len() < text.len() && (line.len() - line.trim_end_matches('\\').len()) % 2 == 1 {
        return false;
    }
    match shell.parse_string(text) {
        Err(ParseError::ParsingAtEndOfInput) => false,
        Err(ParseError::Tokenizing { inner, .. }) => !inner.is_incomplete(),
        _ => true,
    }
}

/// How what is typed may go on.
fn completions(shell: &mut Shell, before: &str) -> Completions {
    let found = Handle::current().block_on(shell.complete(before, before.len()));
    let Ok(found) = found else { return Completions::new() };
    let Some(kept) = before.get(..found.insertion_index) else { return Completions::new() };
    let mut completions = Completions::new();
    for mut candidate in found.candidates {
        let mut end = " ";
        if found.options.treat_as_filenames {
            if shell.working_dir().join(Path::new(&candidate)).is_dir() && !candidate.ends_with('/') {
                candidate.push('/');
            }
            if candidate.ends_with('/') {
                end = "";
            }
            if !found.options.no_autoquote_filenames {
                candidate = quote_if_needed(&candidate, QuoteMode::BackslashEscape).into_owned();
            }
        }
        if found.options.no_trailing_space_at_end_of_line {
            end = "";
        }
        let completion = format!("{kept}{candidate}{end}");
        if !completions.contains(&completion) {
            completions.push(completion);
        }
    }
    completions
}
