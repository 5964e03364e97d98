//! The `cd` and `pwd` builtins.

use std::env::set_current_dir;

use shell_core::options::Flag;
use shell_core::{Bytes, Error, Host as _, assign};

use super::Flags;
use crate::flow::Outcome;
use crate::shell::Shell;
use crate::sys;

fn is_physical(shell: &Shell, flags: &Flags) -> bool {
    flags.last_of(b"LP").map_or(shell.is_on(Flag::Physical), |letter| letter == b'P')
}

pub(super) fn cd(shell: &mut Shell, words: &[Bytes]) -> Outcome {
    let (flags, operands) = Flags::parse(words, "LP")?;
    let variable =
        |name| shell.variable(name).map(<[u8]>::to_vec).ok_or_else(|| Error::new(format!("{name} not set")));
    let (target, goes_back) = match operands {
        [] => (variable("HOME")?, false),
        [dash] if dash == b"-" => (variable("OLDPWD")?, true),
        [path] => (path.clone(), false),
        _ => return Err(Error::new("too many arguments").into()),
    };
    let was_searched = shell.change_directory(&target, is_physical(shell, &flags))?;
    if goes_back || was_searched { shell.print_line(&shell.directory) } else { Ok(0) }
}

pub(super) fn pwd(shell: &mut Shell, words: &[Bytes]) -> Outcome {
    let (flags, _) = Flags::parse(words, "LP")?;
    if is_physical(shell, &flags) || shell.directory.is_empty() {
        return shell.print_line(sys::working_directory().map_err(|error| sys::error("getcwd", error))?);
    }
    shell.print_line(&shell.directory)
}

impl Shell {
    /// Changes the working directory. Returns whether the directory was found through `CDPATH`.
    pub(crate) fn change_directory(&mut self, target: &[u8], is_physical: bool) -> Outcome<bool> {
        let found = self.search_directory(target);
        let path = found.as_deref().unwrap_or(if target.is_empty() { b"." } else { target });
        let logical = if is_physical { None } else { logical_path(&self.directory, path) };
        self.directory = match logical.map(|logical| set_current_dir(sys::path(&logical)).map(|()| logical)) {
            Some(Ok(logical)) => logical,
            _ => {
                set_current_dir(sys::path(path)).map_err(|error| sys::error(target, error))?;
                sys::working_directory().unwrap_or_else(|_| [&self.directory, path].join(&b'/'))
            }
        };
        let previous = self.variable("PWD").unwrap_or_default().to_vec();
        let current = self.directory.clone();
        assign::text(self, b"OLDPWD", previous)?;
        assign::text(self, b"PWD", current)?;
        Ok(found.is_some())
    }

    fn search_directory(&self, target: &[u8]) -> Option<Bytes> {
        if matches!(target.split(|&byte| byte == b'/').next()?, b"" | b"." | b"..") {
            return None;
        }
        let bases = self.variable("CDPATH")?.split(|&byte| byte == b':');
        let mut paths =
            bases.map(|base| if base.is_empty() { target.to_vec() } else { [base, target].join(&b'/') });
        paths.find(|path| self.test_file(b'd', path)).filter(|path| path != target)
    }

    /// Abbreviates the home directory in a path to `~`.
    pub(crate) fn abbreviated(&self, path: &[u8]) -> Bytes {
        match self.variable("HOME").filter(|home| home.len() > 1).and_then(|home| path.strip_prefix(home)) {
            Some(rest @ ([] | [b'/', ..])) => [b"~", rest].concat(),
            _ => path.to_vec(),
        }
    }
}

/// Resolves `path` against `base` textually: `..` removes the preceding name, even if that name is a symlink.
fn logical_path(base: &[u8], path: &[u8]) -> Option<Bytes> {
    let base = if path.starts_with(b"/") { &[] } else { base.strip_prefix(b"/")? };
    let mut result = Bytes::new();
    for name in [base, path].into_iter().flat_map(|part| part.split(|&byte| byte == b'/')) {
        match name {
            b"" | b"." => {}
            b".." if !result.is_empty() && !sys::path(&result).is_dir() => return None,
            b".." => result.truncate(result.iter().rposition(|&byte| byte == b'/').unwrap_or(0)),
            _ => result.extend([b"/", name].concat()),
        }
    }
    Some(if result.is_empty() { "/".into() } else { result })
}
