//! Loads kernel modules from a list that `images` has already ordered by dependency.
//!
//! This loader supports no module parameters, unlike the userland's `modprobe`.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::kmod::{ModuleInitFlags, finit_module};

/// Why a list of modules could not be loaded.
#[derive(Debug, thiserror::Error)]
pub enum LoadModulesError {
    /// The list of modules could not be read.
    #[error("cannot read the module list {}", path.display())]
    ReadList {
        /// The path of the list.
        path: PathBuf,
        /// The error from reading the list.
        source: std::io::Error,
    },
    /// A module could not be loaded.
    #[error("cannot load the kernel module {}", path.display())]
    Load {
        /// The path of the module.
        path: PathBuf,
        /// The error from loading the module.
        source: std::io::Error,
    },
}

/// Loads the modules in `list`, in order. Each line is a path below `tree`.
///
/// Modules that are already loaded are skipped. Returns the number of newly loaded modules.
pub fn load_list(tree: &Path, list: &Path) -> Result<usize, LoadModulesError> {
    let text = fs::read_to_string(list)
        .map_err(|source| LoadModulesError::ReadList { path: list.to_owned(), source })?;
    let mut loaded = 0;
    for name in text.lines().map(str::trim).filter(|line| !line.is_empty()) {
        loaded += usize::from(load(&tree.join(name))?);
    }
    Ok(loaded)
}

/// Loads one module file. Returns false if the module was already loaded.
pub fn load(path: &Path) -> Result<bool, LoadModulesError> {
    let fail = |source| LoadModulesError::Load { path: path.to_owned(), source };
    // Check first whether the module is loaded. The kernel would detect that too, but only after the file was unpacked
    // and read.
    let name = path.file_stem().unwrap_or_default().to_string_lossy().replace('-', "_");
    if fs::read(format!("/sys/module/{name}/initstate")).is_ok_and(|state| state == b"live\n") {
        return Ok(false);
    }
    let file = File::open(path).map_err(fail)?;
    match finit_module(&file, c"", ModuleInitFlags::empty()) {
        Ok(()) => Ok(true),
        Err(Errno::EEXIST) => Ok(false),
        Err(errno) => Err(fail(errno.into())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_list_is_named() {
        let error = load_list(Path::new("/nonexistent"), Path::new("/nonexistent/load.early")).unwrap_err();
        assert_eq!(error.to_string(), "cannot read the module list /nonexistent/load.early");
    }
}
