//! Redirections to `/dev/tcp/HOST/PORT` and `/dev/udp/HOST/PORT`, which the crate takes for files.
//!
//! `COMMAND > /dev/tcp/…` becomes `{ __connect 240 /dev/tcp/… && COMMAND > /dev/fd/240; __release 240; }`.

use std::io::{self, Write as _};

use brush_core::builtins::BoxFuture;
use brush_core::openfiles::OpenFile;
use brush_core::{CommandArg, Error, ExecutionResult};
use brush_parser::ast::{
    AndOr, AndOrList, Command, CommandPrefixOrSuffixItem, CompoundCommand, IoFileRedirectTarget, IoRedirect,
};

use crate::errors::{ExecutionContext, Shell};
use crate::syntax;

/// Opens a socket as a descriptor of the shell.
pub(crate) const CONNECT: &str = "__connect";
/// Closes such descriptors, and keeps `$?`.
pub(crate) const RELEASE: &str = "__release";

const FIRST_DESCRIPTOR: usize = 240;

type Outcome<'a> = BoxFuture<'a, Result<ExecutionResult, Error>>;

/// Whether a command has such a redirection.
pub(crate) fn is_used_by(command: &mut Command) -> bool {
    redirects(command).into_iter().any(|redirect| socket_path(redirect).is_some())
}

/// Those of a simple or compound command, in the order in which they are written.
fn redirects(command: &mut Command) -> Vec<&mut IoRedirect> {
    match command {
        Command::Simple(simple) => {
            let prefix = simple.prefix.iter_mut().flat_map(|prefix| &mut prefix.0);
            let items = prefix.chain(simple.suffix.iter_mut().flat_map(|suffix| &mut suffix.0));
            let redirects = items.filter_map(|item| match item {
                CommandPrefixOrSuffixItem::IoRedirect(redirect) => Some(redirect),
                _ => None,
            });
            redirects.collect()
        }
        Command::Compound(_, list) => list.iter_mut().flat_map(|list| &mut list.0).collect(),
        Command::Function(_) | Command::ExtendedTest(..) => Vec::new(),
    }
}

fn socket_path(redirect: &mut IoRedirect) -> Option<&mut String> {
    let IoRedirect::File(_, _, IoFileRedirectTarget::Filename(word)) = redirect else { return None };
    let path = word.value.trim_start_matches(['"', '\'']);
    let is_socket = path.starts_with("/dev/tcp/") || path.starts_with("/dev/udp/");
    is_socket.then_some(&mut word.value)
}

/// Rewrites a command, if it has such redirections.
pub(crate) fn adapt(shell: &Shell, command: &mut Command) -> Option<()> {
    let (mut steps, mut descriptors, mut of_errors) = (Vec::new(), String::new(), Vec::new());
    for redirect in redirects(command) {
        if let Some(path) = socket_path(redirect) {
            let descriptor = FIRST_DESCRIPTOR + steps.len();
            steps.push(syntax::redirected(shell, &format!("{CONNECT} {descriptor} {path}"), &of_errors)?);
            descriptors.push_str(&format!(" {descriptor}"));
            *path = format!("/dev/fd/{descriptor}");
        } else if steps.is_empty()
            && matches!(redirect, IoRedirect::File(Some(2), ..) | IoRedirect::OutputAndError(..))
        {
            of_errors.push(redirect.clone());
        }
    }
    let mut steps = steps.into_iter().map(syntax::pipeline_of);
    let first = steps.next()?;
    let additional = steps.chain([syntax::pipeline_of(command.clone())]).map(AndOr::And).collect();
    let mut whole = syntax::command(shell, &format!("{{ :; {RELEASE}{descriptors}; }}"))?;
    let Command::Compound(CompoundCommand::BraceGroup(group), _) = &mut whole else { return None };
    group.list.0.first_mut()?.0 = AndOrList { first, additional };
    *command = whole;
    Some(())
}

/// The command [`CONNECT`].
pub(crate) fn connect(context: ExecutionContext<'_>, args: Vec<CommandArg>) -> Outcome<'_> {
    Box::pin(async move {
        let [descriptor, path] = [1, 2].map(|at| args.get(at).map(ToString::to_string).unwrap_or_default());
        let address = path.clone();
        let opened = tokio::task::spawn_blocking(move || match address.split('/').collect::<Vec<_>>()[..] {
            ["", "dev", protocol, host, port] => {
                let port =
                    port.parse().map_err(|_| io::Error::other("the port is not a number up to 65535"))?;
                hostos_userland::dial(host, port, protocol == "udp", None, |_| true)
            }
            _ => Err(io::Error::other("expected /dev/tcp/HOST/PORT")),
        });
        match (opened.await.unwrap_or_else(|error| Err(io::Error::other(error))), descriptor.parse()) {
            (Ok(socket), Ok(descriptor)) => {
                context.shell.open_files_mut().set_fd(descriptor, OpenFile::File(socket.into()));
                return Ok(ExecutionResult::success());
            }
            (Err(error), _) => writeln!(context.stderr(), "error: {path}: {error}")?,
            (Ok(_), Err(_)) => writeln!(context.stderr(), "error: {descriptor}: not a descriptor")?,
        }
        Ok(ExecutionResult::new(1))
    })
}

/// The command [`RELEASE`].
pub(crate) fn release(context: ExecutionContext<'_>, args: Vec<CommandArg>) -> Outcome<'_> {
    for descriptor in args.iter().filter_map(|word| word.to_string().parse().ok()) {
        context.shell.open_files_mut().remove_fd(descriptor);
    }
    let code = context.shell.last_exit_status();
    Box::pin(async move { Ok(ExecutionResult::new(code)) })
}
