//! Small corrections around commands of the crate's: declarations, `exit` in traps, output that has no reader.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::sync::OnceLock;

use brush_core::builtins::{BoxFuture, CommandExecuteFunc};
use brush_core::traps::TrapSignal;
use brush_core::variables::ShellValueUnsetType;
use brush_core::{CommandArg, Error, ExecutionControlFlow, ExecutionResult, ShellValue, ShellVariable};
use brush_parser::SourceSpan;
use brush_parser::ast::{Assignment, AssignmentName, AssignmentValue};

use crate::assignments;
use crate::errors::{ExecutionContext, Extensions, Shell};
use crate::script::MISUSED;
use crate::session::INTERRUPTED;

type Builtin = CommandExecuteFunc<Extensions>;
type Outcome<'a> = BoxFuture<'a, Result<ExecutionResult, Error>>;

/// The command that leaves all loops if SIGINT has ended the command before it, and otherwise keeps `$?`.
pub(crate) const INTERRUPT: &str = "__end_if_interrupted";

/// The code of a process that SIGPIPE has ended.
const BROKEN_PIPE: u8 = 141;

const WRAPPERS: [(&str, Builtin); 8] = [
    ("declare", declare),
    ("echo", write),
    ("exit", exit),
    ("export", declare),
    ("local", declare),
    ("printf", write),
    ("readonly", declare),
    ("typeset", declare),
];

static WRAPPED: OnceLock<BTreeMap<&str, Builtin>> = OnceLock::new();

pub(crate) fn wrap(shell: &mut Shell) {
    let replace = |(name, wrapper)| {
        Some((name, std::mem::replace(&mut shell.builtin_mut(name)?.execute_func, wrapper)))
    };
    let _ = WRAPPED.set(WRAPPERS.into_iter().filter_map(replace).collect());
}

fn wrapped(context: ExecutionContext<'_>, args: Vec<CommandArg>) -> Outcome<'_> {
    let builtin = WRAPPED.get().and_then(|all| all.get(context.command_name.as_str()));
    builtin.expect("a wrapper runs under the name that it replaced")(context, args)
}

/// The crate takes `export "A=1"` and `export $(cat .env)` for names, forgets `export A` before `A=1`, accepts `-n`
/// without making a reference, and `-i` without evaluating.
fn declare(mut context: ExecutionContext<'_>, mut args: Vec<CommandArg>) -> Outcome<'_> {
    Box::pin(async move {
        let options: String =
            args.iter().map(ToString::to_string).filter(|word| word.starts_with('-')).collect();
        let is_export = context.command_name == "export";
        if options.contains('n') && !is_export {
            writeln!(context.stderr(), "{}: -n: name references are not supported", context.command_name)?;
            return Ok(ExecutionResult::new(MISUSED));
        }
        for arg in args.iter_mut().skip(1).filter(|_| !options.contains(['f', 'F', 'p'])) {
            let CommandArg::String(word) = &*arg else { continue };
            if let Some(assignment) = assignment(word) {
                *arg = CommandArg::Assignment(assignment);
            } else if is_export && is_name(word) && context.shell.env_var(word).is_none() {
                let unset = ShellVariable::new(ShellValue::Unset(ShellValueUnsetType::Untyped));
                context.shell.set_env_global(word, unset)?;
            }
        }
        for arg in args.iter_mut().filter(|_| options.contains('i')) {
            if let CommandArg::Assignment(assignment) = arg {
                assignments::evaluate(&mut context, assignment)?;
            }
        }
        wrapped(context, args).await
    })
}

fn assignment(word: &str) -> Option<Assignment> {
    let (name, value) = word.split_once('=').filter(|(name, _)| is_name(name))?;
    Some(Assignment {
        name: AssignmentName::VariableName(name.to_owned()),
        value: AssignmentValue::Scalar(value.to_owned().into()),
        append: false,
        loc: SourceSpan::default(),
    })
}

fn is_name(word: &str) -> bool {
    brush_core::env::valid_variable_name(word)
}

/// The crate drops the result of the traps ERR and EXIT.
fn exit(context: ExecutionContext<'_>, args: Vec<CommandArg>) -> Outcome<'_> {
    Box::pin(async move {
        let ExecutionContext { shell, command_name, params } = context;
        let is_in = |trap| !shell.is_subshell() && shell.call_stack().is_trap_signal_active(trap);
        let is_final = is_in(TrapSignal::Err) || is_in(TrapSignal::Exit) && args.len() > 1;
        let result = wrapped(ExecutionContext { shell, command_name, params }, args).await?;
        if is_final {
            let code = u8::from(result.exit_code);
            shell.set_last_exit_status(code);
            let _ = shell.on_exit().await;
            std::process::exit(code.into());
        }
        Ok(result)
    })
}

/// The command [`INTERRUPT`].
pub(crate) fn end_if_interrupted(context: ExecutionContext<'_>, _args: Vec<CommandArg>) -> Outcome<'_> {
    let code = context.shell.last_exit_status();
    let next_control_flow = match code {
        INTERRUPTED if context.shell.in_function() => ExecutionControlFlow::ReturnFromFunctionOrScript,
        INTERRUPTED => ExecutionControlFlow::BreakLoop { levels: usize::MAX },
        _ => ExecutionControlFlow::Normal,
    };
    Box::pin(async move { Ok(ExecutionResult { next_control_flow, exit_code: code.into() }) })
}

/// A shell whose reader has gone ends, as by SIGPIPE.
fn write(context: ExecutionContext<'_>, args: Vec<CommandArg>) -> Outcome<'_> {
    Box::pin(async move {
        let is_trapped = "PIPE".parse().is_ok_and(|signal| context.shell.traps().handles(signal));
        let result = wrapped(context, args).await;
        let is_broken = match &result {
            Ok(result) => u8::from(result.exit_code) == BROKEN_PIPE,
            Err(error) => error.as_io_error().is_some_and(|it| it.kind() == std::io::ErrorKind::BrokenPipe),
        };
        if is_broken && !is_trapped {
            return Ok(ExecutionResult {
                next_control_flow: ExecutionControlFlow::ExitShell,
                exit_code: BROKEN_PIPE.into(),
            });
        }
        result
    })
}
