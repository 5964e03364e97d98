//! Finds the intended program when this executable was started under a name that the user chose, as with `ln -s /bin/sh
//! dash` or `exec -a worker sleep`.
#![allow(unsafe_code, reason = "only the C library has the path that was given to execve")]

use std::ffi::{CStr, OsStr, c_char};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

/// The maximum number of symlinks to follow, as in the kernel.
const MAX_LINKS: usize = 40;

/// Returns the chain of symlinks through which this executable was started. The links are in the order in which they
/// were followed, and the last entry is the executable itself. `own` is `argv[0]`.
pub(crate) fn links(own: &Path) -> Vec<PathBuf> {
    let Ok(executable) = std::env::current_exe() else { return Vec::new() };
    // If a script was executed, the first argument is the path of its interpreter.
    let mut paths = executed_path().into_iter().chain([own.to_owned()]);
    let first = paths.find(|path| path.canonicalize().is_ok_and(|real| real == executable));
    let follow = |link: &PathBuf| Some(link.parent()?.join(link.read_link().ok()?));
    std::iter::successors(first, follow).take(MAX_LINKS).collect()
}

fn executed_path() -> Option<PathBuf> {
    // SAFETY: the call takes a number and returns one.
    let address = unsafe { libc::getauxval(libc::AT_EXECFN) } as *const c_char;
    if address.is_null() {
        return None;
    }
    // SAFETY: the kernel has put a terminated string there, which lasts as long as the process.
    let path = unsafe { CStr::from_ptr(address) };
    Some(OsStr::from_bytes(path.to_bytes()).into())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;
    use std::os::unix::process::CommandExt as _;

    /// The test starts itself again, through two links and under a third name.
    #[test]
    fn links_are_found_whatever_the_first_argument() {
        if std::env::args().next().as_deref() == Some("worker") {
            let links = super::links("worker".as_ref());
            return println!("{:?}", links.iter().filter_map(|link| link.file_name()).collect::<Vec<_>>());
        }
        let directory = tempfile::tempdir().unwrap();
        symlink(std::env::current_exe().unwrap(), directory.path().join("sh")).unwrap();
        symlink("sh", directory.path().join("dash")).unwrap();
        let mut command = std::process::Command::new(directory.path().join("dash"));
        let output = command.arg0("worker").args(["links_are_found", "--nocapture"]).output().unwrap();
        assert!(String::from_utf8_lossy(&output.stdout).contains(r#"["dash", "sh", "#), "{output:?}");
    }
}
