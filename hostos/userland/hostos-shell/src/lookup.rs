//! Resolves command names.

use std::collections::BTreeMap;

use shell_core::options::Flag;
use shell_core::{Bytes, Host as _};

use crate::builtins::{self, Builtin};
use crate::execute::Function;
use crate::file_tests;
use crate::shell::Shell;

/// The search path of `command -p`.
pub(crate) const STANDARD_PATH: &[u8] = b"/bin:/usr/bin";

pub(crate) enum Target {
    Function(Function),
    Builtin(&'static Builtin),
    Program,
}

/// The cache of program paths that `hash` shows.
#[derive(Default)]
pub(crate) struct Programs {
    /// The value of `PATH` for which the cache is valid.
    search_path: Bytes,
    known: BTreeMap<Bytes, KnownProgram>,
}

pub(crate) struct KnownProgram {
    pub(crate) path: Bytes,
    pub(crate) hits: usize,
}

/// Returns the files called `name` in `directories`, a colon-separated list. An empty entry in the list stands for the
/// working directory.
pub(crate) fn files_in(directories: &[u8], name: &[u8]) -> impl Iterator<Item = Bytes> {
    let path = move |directory: &[u8]| match directory {
        [] => [b"./", name].concat(),
        [.., b'/'] => [directory, name].concat(),
        _ => [directory, name].join(&b'/'),
    };
    let is_file = |path: &Bytes| crate::sys::path(path).metadata().is_ok_and(|file| !file.is_dir());
    directories.split(|&byte| byte == b':').map(path).filter(is_file)
}

/// Finds the first executable file with this name in `directories`. If there is none, returns the first file with this
/// name, so that running it fails with "Permission denied" instead of "not found".
pub(crate) fn program_in(directories: &[u8], name: &[u8]) -> Option<Bytes> {
    if name.contains(&b'/') {
        return Some(name.to_vec());
    }
    files_in(directories, name)
        .find(|path| file_tests::test(b'x', path))
        .or_else(|| files_in(directories, name).next())
}

impl Shell {
    pub(crate) fn target(&self, name: &[u8]) -> Target {
        match (self.functions.get(name), self.builtin(name)) {
            (_, Some(builtin)) if self.is_special(builtin) => Target::Builtin(builtin),
            (Some(function), _) => Target::Function(function.clone()),
            (None, Some(builtin)) => Target::Builtin(builtin),
            (None, None) => Target::Program,
        }
    }

    pub(crate) fn builtin(&self, name: &[u8]) -> Option<&'static Builtin> {
        builtins::find(name).filter(|builtin| !self.disabled_builtins.contains(builtin.name))
    }

    /// Returns whether POSIX's rules for special builtins apply to `builtin`.
    pub(crate) fn is_special(&self, builtin: &Builtin) -> bool {
        builtin.is_special && self.is_on(Flag::Posix)
    }

    pub(crate) fn search_path(&self) -> &[u8] {
        self.variable("PATH").unwrap_or_default()
    }

    pub(crate) fn known_programs(&mut self) -> &mut BTreeMap<Bytes, KnownProgram> {
        if self.programs.search_path != self.search_path() {
            self.programs = Programs { search_path: self.search_path().to_vec(), known: BTreeMap::new() };
        }
        &mut self.programs.known
    }

    /// Finds a program to run, and caches its path.
    pub(crate) fn find_program(&mut self, name: &[u8]) -> Option<Bytes> {
        let checks = self.is_on(Flag::CheckHash) || self.is_on(Flag::Posix);
        let remembers = self.is_on(Flag::HashAll) && !name.contains(&b'/');
        let is_usable = |path: &[u8]| remembers && (!checks || file_tests::test(b'x', path));
        if let Some(known) = self.known_programs().get_mut(name).filter(|known| is_usable(&known.path)) {
            known.hits += 1;
            return Some(known.path.clone());
        }
        let path = program_in(self.search_path(), name)?;
        if remembers && !path.starts_with(b"./") {
            self.known_programs().insert(name.to_vec(), KnownProgram { path: path.clone(), hits: 1 });
        }
        Some(path)
    }
}
