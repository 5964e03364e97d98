//! Files whose text is changed before it runs. `.` gets a copy in memory, and `BASH_SOURCE` still names the original.

use std::fs::File;
use std::io::Write as _;
use std::os::fd::AsRawFd as _;
use std::sync::{Mutex, OnceLock, PoisonError};

use brush_core::builtins::{BoxFuture, CommandExecuteFunc};
use brush_core::{CommandArg, Error, ExecutionResult, ShellState, ShellValue, ShellVariable};
use nix::sys::memfd::{MFdFlags, memfd_create};

use crate::errors::{ExecutionContext, Extensions, Shell};
use crate::{glob_words, tree, words};

/// The script, if it runs as a command text.
pub(crate) static SCRIPT: OnceLock<String> = OnceLock::new();

/// The crate's own `.` and `BASH_SOURCE`.
static DOT: OnceLock<CommandExecuteFunc<Extensions>> = OnceLock::new();
static NAMES: OnceLock<fn(&dyn ShellState) -> ShellValue> = OnceLock::new();

/// They stay open, because functions remember the path that they came from.
static COPIES: Mutex<Vec<Rewritten>> = Mutex::new(Vec::new());

struct Rewritten {
    original: String,
    text: String,
    file: File,
}

impl Rewritten {
    fn path(&self) -> String {
        format!("/proc/self/fd/{}", self.file.as_raw_fd())
    }
}

pub(crate) fn replace(shell: &mut Shell) {
    for name in [".", "source"] {
        if let Some(builtin) = shell.builtin_mut(name) {
            let _ = DOT.set(std::mem::replace(&mut builtin.execute_func, dot));
        }
    }
    if let Some(&ShellValue::Dynamic { getter, setter }) =
        shell.env_var("BASH_SOURCE").map(ShellVariable::value)
    {
        let _ = NAMES.set(getter);
        let variable = ShellVariable::new(ShellValue::Dynamic { getter: original_names, setter });
        let _ = shell.set_env_global("BASH_SOURCE", variable);
    }
}

/// The text of a regular file. A pipe could not be read again.
fn read(shell: &Shell, path: &str) -> Option<Vec<u8>> {
    let path =
        Some(shell.working_dir().join(path)).filter(|path| !path.starts_with("/dev") && path.is_file())?;
    std::fs::read(path).ok()
}

fn dot(
    context: ExecutionContext<'_>,
    mut args: Vec<CommandArg>,
) -> BoxFuture<'_, Result<ExecutionResult, Error>> {
    let other =
        |path: String| words::descriptor_path(&path).map(str::to_owned).or_else(|| copy(context.shell, path));
    if let Some(copy) = args.get(1).map(ToString::to_string).and_then(other) {
        args[1] = CommandArg::String(copy);
    }
    DOT.get().expect("it was set before")(context, args)
}

fn copy(shell: &Shell, original: String) -> Option<String> {
    let bytes = read(shell, &original)?;
    let text = String::from_utf8_lossy(&bytes).into_owned();
    let text = match tree::adapted(shell, &text) {
        // Only our own `eval` takes a tree.
        Some(_) => format!("eval {}", words::quoted(&text)),
        None => glob_words::replace(shell, &text).unwrap_or(text),
    };
    if text.as_bytes() == bytes {
        return None;
    }
    let mut copies = COPIES.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(copy) = copies.iter().find(|copy| copy.original == original && copy.text == text) {
        return Some(copy.path());
    }
    let mut file = File::from(memfd_create(c"script", MFdFlags::MFD_CLOEXEC).ok()?);
    file.write_all(text.as_bytes()).ok()?;
    copies.push(Rewritten { original, text, file });
    copies.last().map(Rewritten::path)
}

fn original_names(shell: &dyn ShellState) -> ShellValue {
    let value = NAMES.get().expect("it was set before")(shell);
    let ShellValue::IndexedArray(names) = value else { return value };
    let copies = COPIES.lock().unwrap_or_else(PoisonError::into_inner);
    let original = |name: String| match (copies.iter().find(|copy| copy.path() == name), SCRIPT.get()) {
        (Some(copy), _) => copy.original.clone(),
        (None, Some(script)) if name == "environment" => script.clone(),
        _ => name,
    };
    ShellValue::indexed_array_from_strings(names.into_values().map(original).chain(SCRIPT.get().cloned()))
}
