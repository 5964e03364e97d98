//! Runs a text, after the changes of [`glob_words`] and [`tree`].

use brush_core::{Error, ExecutionParameters, ExecutionResult, SourceInfo};

use crate::errors::Shell;
use crate::{glob_words, tree};

/// Whether a text is to be rewritten before it runs.
pub(crate) fn is_needed(shell: &Shell, text: &str) -> bool {
    glob_words::replace(shell, text).is_some() || tree::adapted(shell, text).is_some()
}

/// Runs a text in `shell`, rewritten if it has to be.
pub(crate) async fn run(
    shell: &mut Shell,
    text: &str,
    source: &SourceInfo,
    params: &ExecutionParameters,
) -> Result<ExecutionResult, Error> {
    let replaced = glob_words::replace(shell, text);
    let text = replaced.as_deref().unwrap_or(text);
    match tree::adapted(shell, text) {
        Some(program) => match shell.run_program(program, params).await {
            Ok(result) => Ok(result),
            Err(error) => {
                let mut stderr = shell.stderr();
                let _ = shell.display_error(&mut stderr, &error);
                Ok(error.into_result(shell))
            }
        },
        // A text that does not parse is reported by the crate.
        None => shell.run_string(text, source, params).await,
    }
}
