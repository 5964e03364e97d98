//! Makes `ln -v` print the same output as GNU's, which shows a hard link with `=>` and names any backup file first.
//! uutils creates the links, and handles every command line that is invalid or lacks `-v`.

use std::collections::BTreeSet;
use std::error::Error;
use std::ffi::OsString;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use clap::ArgMatches;
use uu_ln::{OverwriteMode, Settings};
use uucore::backup_control::{determine_backup_mode, determine_backup_suffix, get_backup_path};
use uucore::display::Quotable as _;

pub(crate) fn run(args: std::vec::IntoIter<OsString>) -> i32 {
    let verbose = uu_ln::uu_app().try_get_matches_from(args.clone()).ok().filter(|it| it.get_flag("verbose"));
    let Some((settings, links)) = verbose.and_then(|it| settings(&it).zip(links(&it))) else {
        return uu_ln::uumain(args);
    };
    let mut created = BTreeSet::new();
    let mut code = 0;
    for (target, name) in &links {
        let outcome = match created.insert(name) {
            true => link(target, name, &settings),
            false => {
                Err(format!("will not overwrite just-created {} with {}", name.quote(), target.quote())
                    .into())
            }
        };
        if let Err(error) = outcome {
            code = 1;
            // A prompt that is declined has no message.
            if !error.to_string().is_empty() {
                eprintln!("ln: {error}");
            }
        }
    }
    code
}

fn settings(matches: &ArgMatches) -> Option<Settings> {
    Some(Settings {
        overwrite: match (matches.get_flag("force"), matches.get_flag("interactive")) {
            (true, _) => OverwriteMode::Force,
            (false, true) => OverwriteMode::Interactive,
            (false, false) => OverwriteMode::NoClobber,
        },
        backup: determine_backup_mode(std::env::var("VERSION_CONTROL").ok(), matches).ok()?,
        suffix: determine_backup_suffix(matches).into(),
        symbolic: matches.get_flag("symbolic"),
        relative: matches.get_flag("relative"),
        logical: matches.get_flag("logical"),
        target_dir: None,
        no_target_dir: true,
        no_dereference: true,
        verbose: false,
    })
}

/// Returns the target and the name of each link, or `None` if the operands fit no form of the command.
fn links(matches: &ArgMatches) -> Option<Vec<(PathBuf, PathBuf)>> {
    let operands: Vec<&Path> = matches.get_many::<OsString>("files")?.map(Path::new).collect();
    let may_enter = !matches.get_flag("no-target-directory");
    let follows = !matches.get_flag("no-dereference");
    let is_directory = |path: &Path| path.is_dir() && (follows || !path.is_symlink());
    let (targets, directory) = match (matches.get_one::<OsString>("target-directory"), &operands[..]) {
        (Some(directory), all) => (all, Path::new(directory)),
        (None, one @ [_]) if may_enter => (one, Path::new(".")),
        (None, [targets @ .., last]) if may_enter && is_directory(last) => (targets, *last),
        (None, [target, name]) => return Some(vec![(target.into(), name.into())]),
        (None, _) => return None,
    };
    let name = |target: &Path| directory.join(target.file_name().unwrap_or(target.as_os_str()));
    directory.is_dir().then(|| targets.iter().map(|target| (target.into(), name(target))).collect())
}

fn link(target: &Path, name: &Path, settings: &Settings) -> Result<(), Box<dyn Error>> {
    let backup =
        name.symlink_metadata().ok().and_then(|_| get_backup_path(settings.backup, name, &settings.suffix));
    uu_ln::link(target, name, settings)?;
    let backup = backup.map(|path| format!("{} ~ ", path.quote())).unwrap_or_default();
    let (arrow, target) =
        if settings.symbolic { ("->", name.read_link()?) } else { ("=>", target.to_owned()) };
    Ok(writeln!(io::stdout(), "{backup}{} {arrow} {}", name.quote(), target.quote())?)
}
