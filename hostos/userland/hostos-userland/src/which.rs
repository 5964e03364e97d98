//! `which`: prints the path at which a program would be found.

use std::ffi::OsString;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Parser;

/// Show where programs are found
#[derive(Debug, Parser)]
#[command(name = "which", args_override_self = true)]
struct Call {
    /// Print all matches, not only the first
    #[arg(short, long)]
    all: bool,
    /// Only set the exit code
    #[arg(short)]
    silent: bool,
    names: Vec<OsString>,
}

pub(crate) fn run(args: Vec<OsString>) -> ExitCode {
    let Call { all, silent, names } = match Call::try_parse_from(args) {
        Ok(call) => call,
        Err(usage) => return crate::misused(&usage),
    };
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut code = ExitCode::from(u8::from(names.is_empty()));
    for name in &names {
        let found = find(Path::new(name), &path);
        if found.is_empty() {
            code = ExitCode::FAILURE;
        }
        if !silent {
            for program in found.iter().take(if all { usize::MAX } else { 1 }) {
                println!("{}", program.display());
            }
        }
    }
    code
}

pub(crate) fn find(name: &Path, path: &std::ffi::OsStr) -> Vec<PathBuf> {
    let places: Vec<PathBuf> = if name.components().count() > 1 {
        vec![name.to_owned()]
    } else {
        std::env::split_paths(path).map(|dir| dir.join(name)).collect()
    };
    places.into_iter().filter(|place| is_program(place)).collect()
}

fn is_program(path: &Path) -> bool {
    path.metadata().is_ok_and(|meta| meta.is_file() && meta.permissions().mode() & 0o111 != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_programs_are_found() {
        let path = OsString::from("/nonexistent:/bin:/usr/bin");
        assert!(!find(Path::new("sh"), &path).is_empty());
        assert!(find(Path::new("no-such-program"), &path).is_empty());
        assert!(find(Path::new("/etc/passwd"), &path).is_empty());
    }
}
