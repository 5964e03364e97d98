//! Redirections to `/dev/tcp/HOST/PORT` and `/dev/udp/HOST/PORT`, which the crate takes for files.
//!
//! `COMMAND > /dev/tcp/…` becomes `{ __connect 240 /dev/tcp/… && COMMAND > /dev/fd/240; __release 240; }`.

use std::io::{self, Write as _};

use brush_core::builtins::BoxFuture;
use brush_core::openfiles::OpenFile;
use brush_core::{CommandArg, Error, ExecutionResult};
use serde_json::{Value, json};

use crate::errors::{ExecutionContext, Shell};
use crate::tree;

/// Opens a socket as a descriptor of the shell.
pub(crate) const CONNECT: &str = "__connect";
/// Closes such descriptors, and keeps `$?`.
pub(crate) const RELEASE: &str = "__release";

const FIRST_DESCRIPTOR: usize = 240;
const PATH: &str = "/File/2/Filename/value";

type Outcome<'a> = BoxFuture<'a, Result<ExecutionResult, Error>>;

/// Whether a simple command has such a redirection.
pub(crate) fn is_used_by(command: &Value) -> bool {
    let items =
        ["prefix", "suffix"].into_iter().filter_map(|side| command["Simple"][side].as_array()).flatten();
    items.map(|item| &item["IoRedirect"]).any(is_socket)
}

fn is_socket(redirect: &Value) -> bool {
    let path =
        redirect.pointer(PATH).and_then(Value::as_str).unwrap_or_default().trim_start_matches(['"', '\'']);
    path.starts_with("/dev/tcp/") || path.starts_with("/dev/udp/")
}

/// Rewrites a node of the tree, if it is a command with such redirections.
pub(crate) fn adapt(shell: &Shell, node: &mut Value) -> Option<()> {
    let (kind, command) = node.as_object_mut()?.iter_mut().next()?;
    let redirects: Vec<&mut Value> = match kind.as_str() {
        "Compound" => command.get_mut(1)?.as_array_mut()?.iter_mut().collect(),
        // The keys are sorted, so the prefix comes first.
        "Simple" => (command.as_object_mut()?.values_mut().filter_map(Value::as_array_mut).flatten())
            .filter_map(|item| item.get_mut("IoRedirect"))
            .collect(),
        _ => return None,
    };
    let (mut steps, mut descriptors, mut of_errors) = (Vec::new(), String::new(), Vec::new());
    for redirect in redirects {
        if is_socket(redirect) {
            let (descriptor, path) = (FIRST_DESCRIPTOR + steps.len(), redirect.pointer_mut(PATH)?);
            let mut connect = tree::command(shell, &format!("{CONNECT} {descriptor} {}", path.as_str()?))?;
            tree::add_redirects(&mut connect, &of_errors.clone().into())?;
            steps.push(json!({ "seq": [connect] }));
            descriptors.push_str(&format!(" {descriptor}"));
            *path = format!("/dev/fd/{descriptor}").into();
        } else if steps.is_empty() && (redirect["File"][0] == 2 || redirect.get("OutputAndError").is_some()) {
            of_errors.push(redirect.clone());
        }
    }
    let first = (!steps.is_empty()).then(|| steps.remove(0))?;
    let mut group = tree::command(shell, &format!("{{ :; {RELEASE}{descriptors}; }}"))?;
    let list = group.pointer_mut("/Compound/0/BraceGroup/list/0/0")?;
    steps.push(json!({ "seq": [node.take()] }));
    *list = json!({ "first": first, "additional": steps.iter().map(|it| json!({ "And": it })).collect::<Value>() });
    *node = group;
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
