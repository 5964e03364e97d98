//! Works around two bugs in uutils' `cp --parents`. First, uutils gives new parent directories the default mode instead
//! of the source's mode. Second, if the source is a directory with an absolute path, uutils copies that directory onto
//! itself. Command lines without `--parents` go to uutils unchanged.

use std::ffi::OsString;
use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use clap::ArgMatches;

pub(crate) fn run(args: std::vec::IntoIter<OsString>) -> i32 {
    let matches = uu_cp::uu_app().try_get_matches_from(args.clone()).ok();
    let Some(matches) = matches.filter(|matches| matches.get_flag("parents")) else {
        return uu_cp::uumain(args);
    };
    let Some((sources, target)) = operands(&matches) else { return uu_cp::uumain(args) };
    let mut dropped = matches.get_raw("no-preserve").into_iter().flatten();
    if !dropped.any(|attribute| attribute == "mode" || attribute == "all") {
        for source in sources.iter().filter(|source| source.exists()) {
            // uutils meets the same error, and reports it.
            let _ = create_parents(source, &target);
        }
    }
    let (from_root, others): (Vec<&Path>, Vec<&Path>) =
        sources.iter().partition(|source| source.is_absolute() && source.is_dir());
    if from_root.is_empty() {
        return uu_cp::uumain(args);
    }
    if matches.get_flag("symbolic-link") {
        eprintln!("cp: -s with --parents is not supported for directories");
        return 1;
    }
    let mut command = without_operands(args.collect(), &matches);
    command.extend(["-t".into(), target.into(), "--".into()]);
    let copy = |sources: Vec<&Path>| {
        let words: Vec<_> = command.iter().cloned().chain(sources.into_iter().map(OsString::from)).collect();
        uu_cp::uumain(words.into_iter())
    };
    let code = if others.is_empty() { 0 } else { copy(others) };
    if let Err(error) = std::env::set_current_dir("/") {
        eprintln!("cp: cannot change to /: {error}");
        return 1;
    }
    code.max(copy(from_root.into_iter().map(without_root).collect()))
}

/// Returns the sources, and the absolute path of the directory that they go into.
fn operands(matches: &ArgMatches) -> Option<(Vec<&Path>, PathBuf)> {
    let mut paths: Vec<&Path> = matches.get_raw("paths")?.map(Path::new).collect();
    let target = match matches.get_raw("target-directory") {
        Some(mut named) => Path::new(named.next()?),
        None => paths.pop()?,
    };
    let target = std::path::absolute(target).ok().filter(|target| target.is_dir())?;
    Some((paths, target))
}

fn without_operands(mut words: Vec<OsString>, matches: &ArgMatches) -> Vec<OsString> {
    for operand in matches.get_raw("paths").into_iter().flatten() {
        if let Some(position) = words.iter().rposition(|word| word == operand) {
            words.remove(position);
        }
    }
    words.retain(|word| word != "--");
    words
}

/// Creates the parent directories with the modes of their sources, plus write permission for the owner.
fn create_parents(source: &Path, target: &Path) -> io::Result<()> {
    let Some(parent) = source.parent() else { return Ok(()) };
    let copy = target.join(without_root(parent));
    if copy.exists() {
        return Ok(());
    }
    create_parents(parent, target)?;
    DirBuilder::new().mode(parent.metadata()?.mode() | 0o700).create(copy)
}

fn without_root(path: &Path) -> &Path {
    path.strip_prefix("/").unwrap_or(path)
}
