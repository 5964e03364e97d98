//! The shell's error messages. The crate takes their formatter as a type parameter, hence the names for its types here.

use brush_core::extensions::{ErrorFormatter, ShellExtensions, ShellExtensionsImpl};
use brush_core::{Error, ErrorKind};

pub(crate) type Extensions = ShellExtensionsImpl<Formatter>;
pub(crate) type Shell = brush_core::Shell<Extensions>;
pub(crate) type ExecutionContext<'a> = brush_core::ExecutionContext<'a, Extensions>;

/// The crate's messages, except that a program is not called missing when its loader is.
#[derive(Clone, Default)]
pub(crate) struct Formatter;

impl ErrorFormatter for Formatter {
    fn format_error(&self, error: &Error, shell: &brush_core::Shell<impl ShellExtensions>) -> String {
        if let ErrorKind::CommandNotFound(name) = error.kind()
            && let Some(path) = match name.contains('/') {
                true => Some(shell.working_dir().join(name)),
                false => shell.find_first_executable_in_path(name),
            }
            && let Some(reason) = missing_loader::explain(&path)
        {
            return format!("error: {name}: {reason}\n");
        }
        format!("error: {error:#}\n")
    }
}
