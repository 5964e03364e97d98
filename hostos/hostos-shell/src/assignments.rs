//! Assignments that compute: to `SECONDS`, which the crate ignores, and to variables of `declare -i`, whose arithmetic it
//! does not evaluate. An assignment to such a name is replaced by [`COMMAND`], which decides when it runs.

use brush_core::builtins::{BoxFuture, Registration};
use brush_core::{CommandArg, Error, ExecutionResult, ShellState, ShellValue, ShellVariable, SourceInfo};
use brush_parser::ast::{
    Assignment, AssignmentName, AssignmentValue, CommandPrefixOrSuffixItem, SimpleCommand,
};

use crate::errors::{ExecutionContext, Shell};
use crate::words;

const COMMAND: &str = "__assign";
const SECONDS: &str = "SECONDS";
/// What `SECONDS` adds to the age of the shell.
const OFFSET: &str = "__seconds_offset";

pub(crate) fn install(shell: &mut Shell) {
    if let Some(like) = shell.builtins().get("declare").cloned() {
        shell.register_builtin(COMMAND, Registration { execute_func: run, ..like });
    }
    if shell.env_var(SECONDS).is_some_and(is_computed) {
        let getter = |shell: &dyn ShellState| {
            let offset = match shell.env().get(OFFSET).map(|(_, variable)| variable.value()) {
                Some(ShellValue::String(offset)) => offset.parse().unwrap_or(0),
                _ => 0,
            };
            ShellValue::String(age(shell).saturating_add(offset).to_string())
        };
        let _ =
            shell.set_env_global(SECONDS, ShellVariable::new(ShellValue::Dynamic { getter, setter: |_| () }));
    }
    // The crate prints a float. Scripts drop the point to get microseconds, so there must be six decimals.
    let getter = |_: &dyn ShellState| {
        let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
        ShellValue::String(format!("{}.{:06}", now.as_secs(), now.subsec_micros()))
    };
    let _ = shell
        .set_env_global("EPOCHREALTIME", ShellVariable::new(ShellValue::Dynamic { getter, setter: |_| () }));
}

fn is_computed(variable: &ShellVariable) -> bool {
    matches!(variable.value(), ShellValue::Dynamic { .. })
}

fn age(shell: &dyn ShellState) -> i64 {
    shell.last_stopwatch_time().elapsed().map_or(0, |age| age.as_secs() as i64)
}

/// The names whose assignments in `text` may compute. It errs towards more.
pub(crate) fn names(shell: &Shell, text: &str) -> Vec<String> {
    let is_option = |word: &&str| word.starts_with('-') && word.contains('i');
    let declarations =
        ["declare -", "local -", "typeset -"].into_iter().flat_map(|start| text.match_indices(start));
    let declared = declarations.flat_map(|(at, _)| {
        let words = text[at..].split(['\n', ';']).next().unwrap_or_default().split_whitespace();
        words.skip_while(|word| !is_option(word)).filter_map(|word| word.split('=').next())
    });
    let known = shell.env().iter().filter(|(_, variable)| variable.is_treated_as_integer());
    let names = declared.chain(known.map(|(name, _)| name.as_str())).chain([SECONDS]);
    let is_assigned = |name: &&str| ["=", "+="].iter().any(|sign| text.contains(&format!("{name}{sign}")));
    names.filter(is_assigned).map(str::to_owned).collect()
}

/// The command that replaces this one, if that is only an assignment to one of `names`.
pub(crate) fn call(command: &SimpleCommand, names: &[String]) -> Option<String> {
    let prefix = command.prefix.as_ref().filter(|_| command.word_or_name.is_none())?;
    let [CommandPrefixOrSuffixItem::AssignmentWord(assignment, _)] = prefix.0.as_slice() else { return None };
    let (name, value) = scalar(assignment)?;
    // The status of a command substitution must stay that of the assignment.
    let runs_command = value.replace("$((", "").contains("$(") || value.contains('`');
    (names.iter().any(|known| known == name) && !runs_command).then(|| format!("{COMMAND} {assignment}"))
}

fn scalar(assignment: &Assignment) -> Option<(&str, &str)> {
    match (&assignment.name, &assignment.value) {
        (AssignmentName::VariableName(name), AssignmentValue::Scalar(word)) => Some((name, &word.value)),
        _ => None,
    }
}

/// Replaces the expanded value of an assignment by its result as arithmetic.
pub(crate) fn evaluate(context: &mut ExecutionContext<'_>, assignment: &mut Assignment) -> Result<(), Error> {
    if let AssignmentValue::Scalar(word) = &mut assignment.value {
        let expression = brush_parser::arithmetic::parse(word.value.trim())?;
        word.value = context.shell.eval_arithmetic(&expression)?.to_string();
    }
    Ok(())
}

fn run(
    mut context: ExecutionContext<'_>,
    mut args: Vec<CommandArg>,
) -> BoxFuture<'_, Result<ExecutionResult, Error>> {
    Box::pin(async move {
        let Some(CommandArg::Assignment(mut assignment)) = args.pop() else {
            return Ok(ExecutionResult::new(1));
        };
        let name = assignment.name.to_string();
        let variable = context.shell.env_var(&name);
        let is_clock = name == SECONDS && variable.is_some_and(is_computed);
        if is_clock || variable.is_some_and(ShellVariable::is_treated_as_integer) {
            evaluate(&mut context, &mut assignment)?;
        }
        let value = scalar(&assignment).map_or("", |(_, value)| value);
        let text = match (is_clock, assignment.append) {
            (true, true) => format!("{OFFSET}=$(({OFFSET} + {value}))"),
            (true, false) => format!("{OFFSET}=$(({value} - {}))", age(context.shell)),
            (false, append) => format!("{name}{}={}", if append { "+" } else { "" }, words::quoted(value)),
        };
        context.shell.run_string(text, &SourceInfo::from("="), &context.params).await
    })
}
