//! Expands patterns such as `*/` and `*/conf`, for which the crate also yields paths that do not exist.
//!
//! The crate has no hook in its expansion, so such a word is replaced by [`call`]: a command substitution runs
//! [`COMMAND`], which stores the paths under a number, and a computed array yields them. Subshells are tasks of this
//! process, so both see the same table.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

use brush_core::builtins::BoxFuture;
use brush_core::{
    CommandArg, Error, ErrorKind, ExecutionParameters, ExecutionResult, ShellState, ShellValue, ShellVariable,
};

use crate::errors::{ExecutionContext, Shell};

pub(crate) const COMMAND: &str = "__glob";
/// Stands before and behind the quoted parts of a pattern. A noncharacter of Unicode.
pub(crate) const QUOTE: char = '\u{fdd0}';

/// Has only the element 0: any other index ends the command.
const CHECK: &str = "__glob_check";
const NUMBER: &str = "__glob_number";
const PATHS: &str = "__glob_paths";

static NEXT: AtomicU64 = AtomicU64::new(1);
static RESULTS: Mutex<BTreeMap<String, Vec<String>>> = Mutex::new(BTreeMap::new());

/// Where a pattern stands.
#[derive(Clone, Copy)]
pub(crate) enum Position {
    /// It must leave `$?` as it is.
    Argument,
    /// Of an array: its status becomes that of the assignment.
    Element,
}

/// A word that expands to the matches of `pattern`.
pub(crate) fn call(pattern: &str, position: Position) -> String {
    let encoded: String = pattern.chars().map(|c| format!(".{:x}", u32::from(c))).collect();
    let status = match position {
        Position::Argument => "&&",
        Position::Element => "||",
    };
    format!("${{{CHECK}[({NUMBER}=0+$({COMMAND} {encoded} {status} :))==0]?not expanded}}\"${{{PATHS}[@]}}\"")
}

/// Sets the variables that [`call`] reads.
pub(crate) fn install(shell: &mut Shell) {
    for (name, value) in [
        (CHECK, ShellValue::indexed_array_from_strs(&[""])),
        (NUMBER, ShellValue::String("0".into())),
        (PATHS, ShellValue::Dynamic { getter: take_paths, setter: |_| () }),
    ] {
        let mut variable = ShellVariable::new(value);
        variable.hide_from_enumeration();
        let _ = shell.set_env_global(name, variable);
    }
}

fn take_paths(shell: &dyn ShellState) -> ShellValue {
    let paths = match shell.env().get(NUMBER).map(|(_, variable)| variable.value()) {
        Some(ShellValue::String(number)) => {
            RESULTS.lock().unwrap_or_else(PoisonError::into_inner).remove(number)
        }
        _ => None,
    };
    ShellValue::indexed_array_from_strings(paths.unwrap_or_default())
}

/// [`COMMAND`]: prints the number of its result, or 0.
pub(crate) fn run(
    context: ExecutionContext<'_>,
    args: Vec<CommandArg>,
) -> BoxFuture<'_, Result<ExecutionResult, Error>> {
    Box::pin(async move {
        let encoded = args.get(1).map(ToString::to_string).unwrap_or_default();
        let pattern: String = encoded
            .split('.')
            .filter_map(|code| char::from_u32(u32::from_str_radix(code, 16).ok()?))
            .collect();
        let status = context.shell.last_exit_status();
        match expand(context.shell, &context.params, &pattern).await {
            Ok(paths) => {
                let number = NEXT.fetch_add(1, Ordering::Relaxed);
                RESULTS.lock().unwrap_or_else(PoisonError::into_inner).insert(number.to_string(), paths);
                writeln!(context.stdout(), "{number}")?;
            }
            Err(error) => {
                let _ = context.shell.display_error(&mut context.stderr(), &error);
                writeln!(context.stdout(), "0")?;
            }
        }
        Ok(ExecutionResult::new(status))
    })
}

/// Changes the options and variables of `subshell`.
async fn expand(
    subshell: &mut Shell,
    params: &ExecutionParameters,
    pattern: &str,
) -> Result<Vec<String>, Error> {
    let options = subshell.options().clone();
    subshell.options_mut().disable_filename_globbing = true;
    let fields = subshell.full_expand_and_split_string(params, pattern).await?;
    subshell.options_mut().disable_filename_globbing = options.disable_filename_globbing;
    subshell.set_env_global("IFS", ShellVariable::new(""))?;
    // `"$@"` begins in one field and ends in another.
    let (mut paths, mut is_quoted) = (Vec::new(), false);
    for field in fields {
        let (word, literal) = (as_word(subshell, &field, &mut is_quoted)?, field.replace(QUOTE, ""));
        let mut found = subshell.full_expand_and_split_string(params, word).await?;
        found.retain(|path| *path == literal || subshell.working_dir().join(path).symlink_metadata().is_ok());
        if found.is_empty() && options.fail_expansion_on_globs_without_match {
            return Err(ErrorKind::NoMatch(literal).into());
        }
        if found.is_empty() && !options.expand_non_matching_patterns_to_null {
            found.push(literal);
        }
        paths.append(&mut found);
    }
    Ok(paths)
}

/// Each part of a field goes into a variable, so that it is matched and not evaluated again.
fn as_word(subshell: &mut Shell, field: &str, is_quoted: &mut bool) -> Result<String, Error> {
    let mut word = String::new();
    for (index, part) in field.split(QUOTE).enumerate() {
        *is_quoted ^= index > 0;
        if !part.is_empty() {
            let (name, quote) = (format!("{COMMAND}_{index}"), if *is_quoted { "\"" } else { "" });
            subshell.set_env_global(&name, ShellVariable::new(part))?;
            word.push_str(&format!("{quote}${name}{quote}"));
        }
    }
    Ok(word)
}
