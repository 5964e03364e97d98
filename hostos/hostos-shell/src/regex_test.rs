//! `[[ … =~ … ]]` with POSIX's regular expressions. The crate reads them as Perl's, and one that starts with a quote as
//! plain text, so such a condition is replaced by [`COMMAND`] with its text as the argument.

use std::io::Write as _;

use brush_core::builtins::BoxFuture;
use brush_core::{CommandArg, Error, ExecutionResult, ShellValue, ShellVariable, SourceInfo};
use brush_parser::ast::{BinaryPredicate, Command, ExtendedTestExpr};
use brush_parser::word::{self, WordPiece};
use posix_regex::{Encoding, Options, Regex, Syntax};

use crate::errors::ExecutionContext;
use crate::script::MISUSED;
use crate::{syntax, words};

pub(crate) const COMMAND: &str = "__test";

/// The command that replaces `[[ … ]]` with this condition; none if it has no `=~`.
pub(crate) fn call(condition: &ExtendedTestExpr) -> Option<String> {
    let text = condition.to_string();
    text.contains(" =~ ").then(|| format!("{COMMAND} {}", words::quoted(&format!("[[ {text} ]]"))))
}

/// [`COMMAND`].
pub(crate) fn run(
    mut context: ExecutionContext<'_>,
    args: Vec<CommandArg>,
) -> BoxFuture<'_, Result<ExecutionResult, Error>> {
    Box::pin(async move {
        let text = args.get(1).map(ToString::to_string).unwrap_or_default();
        let Some(Command::ExtendedTest(test, _)) = syntax::command(context.shell, &text) else {
            writeln!(context.stderr(), "{text}: not a valid condition")?;
            return Ok(ExecutionResult::new(MISUSED));
        };
        evaluate(&mut context, &test.expr).await.or_else(|error| {
            // Returned as an error, an unset variable under `set -u` would not end the shell.
            let _ = context.shell.display_error(&mut context.stderr(), &error);
            Ok(error.into_result(context.shell))
        })
    })
}

fn evaluate<'a>(
    context: &'a mut ExecutionContext<'_>,
    condition: &'a ExtendedTestExpr,
) -> BoxFuture<'a, Result<ExecutionResult, Error>> {
    use BinaryPredicate::{StringContainsSubstring, StringMatchesRegex};
    Box::pin(async move {
        match condition {
            ExtendedTestExpr::And(left, right) | ExtendedTestExpr::Or(left, right) => {
                let first = evaluate(context, left).await?;
                let goes_on = first.is_success() == matches!(condition, ExtendedTestExpr::And(..));
                if goes_on && first.is_normal_flow() { evaluate(context, right).await } else { Ok(first) }
            }
            ExtendedTestExpr::Not(inner) => evaluate(context, inner).await.map(negated),
            ExtendedTestExpr::Parenthesized(inner) => evaluate(context, inner).await,
            ExtendedTestExpr::BinaryTest(StringMatchesRegex | StringContainsSubstring, left, right) => {
                matches(context, &left.value, &right.value).await.map(ExecutionResult::new)
            }
            other => {
                // Behind a `!`, a false one is not a failure for `set -e`.
                let (status, text) = (context.shell.last_exit_status(), format!("! [[ {other} ]]"));
                let result = context.shell.run_string(text, &SourceInfo::from("[["), &context.params).await;
                context.shell.set_last_exit_status(status);
                result.map(negated)
            }
        }
    })
}

fn negated(result: ExecutionResult) -> ExecutionResult {
    if result.is_normal_flow() { ExecutionResult::new(result.is_success().into()) } else { result }
}

/// Sets `BASH_REMATCH`, and returns the status.
async fn matches(context: &mut ExecutionContext<'_>, left: &str, right: &str) -> Result<u8, Error> {
    let text = context.shell.basic_expand_string(&context.params, left).await?;
    let pattern = pattern(context, right).await?;
    let mut options = Options::new(Syntax::Extended, Encoding::Utf8);
    options.ignore_case = context.shell.options().case_insensitive_conditionals;
    match groups(&pattern, options, text.as_bytes()) {
        Ok(groups) => {
            let status = u8::from(groups.is_empty());
            let groups = ShellVariable::new(ShellValue::indexed_array_from_strings(groups));
            context.shell.set_env_global("BASH_REMATCH", groups).map(|()| status)
        }
        Err(problem) => {
            writeln!(context.stderr(), "[[: in `{}`: {problem}", String::from_utf8_lossy(&pattern))?;
            Ok(MISUSED)
        }
    }
}

/// None without a match.
fn groups(pattern: &[u8], options: Options, text: &[u8]) -> Result<Vec<String>, String> {
    let regex = Regex::new(pattern, options).map_err(|error| error.to_string())?;
    let Some(found) = regex.captures_at(text, 0).map_err(|error| error.to_string())? else {
        return Ok(Vec::new());
    };
    let group = |number| String::from_utf8_lossy(&text[found.get(number).unwrap_or(0..0)]).into_owned();
    Ok((0..=regex.groups()).map(group).collect())
}

/// Expands the word. Its quoted parts stand for themselves.
async fn pattern(context: &mut ExecutionContext<'_>, word: &str) -> Result<Vec<u8>, Error> {
    let (mut bytes, mut is_quoted) = (Vec::new(), Vec::new());
    for piece in word::parse(word, &context.shell.parser_options())? {
        let source = word.get(piece.start_index..piece.end_index).unwrap_or_default();
        match piece.piece {
            WordPiece::Text(_) => bytes.extend(source.bytes()),
            _ => bytes.extend(context.shell.basic_expand_string(&context.params, source).await?.bytes()),
        }
        is_quoted.resize(bytes.len(), words::is_quoted(&piece.piece));
    }
    let (mut pattern, mut at) = (Vec::new(), 0);
    while let Some(&byte) = bytes.get(at) {
        let more = match byte {
            _ if is_quoted[at] => {
                pattern.extend(br"\.[](){}*+?|^$".contains(&byte).then_some(b'\\'));
                0
            }
            b'[' => posix_regex::brackets_length(&bytes[at + 1..]).unwrap_or(0),
            b'\\' => usize::from(at + 1 < bytes.len()),
            _ => 0,
        };
        pattern.extend_from_slice(&bytes[at..=at + more]);
        at += 1 + more;
    }
    Ok(pattern)
}
