//! Implements `mv` across filesystems, where uutils loses modes, times and special files. All other command lines,
//! including invalid ones, go to uutils unchanged.

mod copy;

use std::collections::HashSet;
use std::ffi::OsString;
use std::fs::{self, Metadata};
use std::io::{self, IsTerminal as _};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use clap::ArgMatches;
use rustix::fs::{Access, AtFlags, CWD, StatxFlags};
use uucore::backup_control::{self, BackupMode};
use uucore::display::Quotable as _;
use uucore::update_control::{UpdateMode, determine_update_mode};

use copy::{Copier, identity};

pub(crate) fn run(args: std::vec::IntoIter<OsString>) -> i32 {
    let Ok(matches) = uu_mv::uu_app().try_get_matches_from(args.clone()) else { return uu_mv::uumain(args) };
    let pairs = pairs(&matches).unwrap_or_default();
    let crosses =
        |(from, to): &(&Path, PathBuf)| mount_of(from).zip(mount_of(to)).is_some_and(|(a, b)| a != b);
    if !pairs.iter().any(crosses) {
        return uu_mv::uumain(args);
    }
    let Some(mut mover) = Mover::new(&matches) else { return uu_mv::uumain(args) };
    let mut code = 0;
    for (from, to) in pairs {
        if let Err(error) = mover.move_one(from, &to) {
            eprintln!("mv: cannot move {} to {}: {error}", from.quote(), to.quote());
            code = 1;
        }
    }
    code
}

/// Returns each source with its new path.
fn pairs(matches: &ArgMatches) -> Option<Vec<(&Path, PathBuf)>> {
    let mut sources: Vec<&Path> = matches.get_raw("files")?.map(Path::new).collect();
    let named = matches.get_one::<OsString>("target-directory");
    let target = named.map(Path::new).or_else(|| sources.pop())?;
    if matches.get_flag("strip-trailing-slashes") {
        sources = sources.iter().map(|source| source.components().as_path()).collect();
    }
    if target.is_dir() && !matches.get_flag("no-target-directory") {
        return Some(
            sources.iter().map(|from| (*from, target.join(from.file_name().unwrap_or_default()))).collect(),
        );
    }
    (sources.len() == 1 && named.is_none()).then(|| vec![(sources[0], target.to_owned())])
}

/// Returns the mount ID and the major and minor device numbers of the directory that holds `path`. A rename works only
/// if all three are the same for the source and the target.
fn mount_of(path: &Path) -> Option<(u64, u32, u32)> {
    let stat = rustix::fs::statx(CWD, path.parent()?.join("."), AtFlags::empty(), StatxFlags::MNT_ID).ok()?;
    Some((stat.stx_mnt_id, stat.stx_dev_major, stat.stx_dev_minor))
}

struct Mover<'a> {
    matches: &'a ArgMatches,
    backup: BackupMode,
    update: UpdateMode,
    created: HashSet<PathBuf>,
    copier: Copier,
}

impl<'a> Mover<'a> {
    /// Reads the options. Returns `None` if they are invalid or forbid copying.
    fn new(matches: &'a ArgMatches) -> Option<Self> {
        let backup =
            backup_control::determine_backup_mode(std::env::var("VERSION_CONTROL").ok(), matches).ok()?;
        let update =
            if matches.get_flag("no-clobber") { UpdateMode::None } else { determine_update_mode(matches) };
        let conflicts =
            backup != BackupMode::None && matches!(update, UpdateMode::None | UpdateMode::NoneFail);
        if conflicts || matches.get_flag("exchange") {
            return None;
        }
        Some(Self { matches, backup, update, created: HashSet::new(), copier: Copier::default() })
    }

    fn move_one(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        let source = from.components().as_path().symlink_metadata()?;
        check_names(from, to, &source)?;
        let mut backup = None;
        if let Ok(target) = to.symlink_metadata() {
            if !self.replaces(to, &source, &target)? {
                return Ok(());
            }
            // Both paths can name the same file through a bind mount, or if the source is a link to the target.
            if [&source].into_iter().chain(&from.metadata()).any(|it| identity(it) == identity(&target)) {
                return Err(io::Error::other("they are the same file"));
            }
            if self.created.contains(to) && self.backup != BackupMode::Numbered {
                return Err(io::Error::other("an earlier source has just been moved there"));
            }
            let suffix = backup_control::determine_backup_suffix(self.matches);
            backup = backup_control::get_backup_path(self.backup, to.components().as_path(), suffix);
        }
        if let Some(backup) = &backup {
            if backup.symlink_metadata().is_ok_and(|existing| identity(&existing) == identity(&source)) {
                return Err(io::Error::other("the backup would destroy the source"));
            }
            fs::rename(to, backup)?;
            self.copier.forget_copies(to);
        }
        let is_copied = self.rename_or_copy(from, to, &source).or_else(|error| {
            backup.iter().try_for_each(|backup| fs::rename(backup, to))?;
            Err(error)
        })?;
        self.created.insert(to.to_owned());
        if is_copied {
            let removed = if source.is_dir() { fs::remove_dir_all(from) } else { fs::remove_file(from) };
            removed.map_err(|error| {
                io::Error::other(format!("it was copied, but cannot be removed: {error}"))
            })?;
        }
        if self.matches.get_flag("verbose") || self.matches.get_flag("debug") {
            let backup = backup.map(|path| format!(" (backup: {})", path.quote())).unwrap_or_default();
            println!("renamed {} -> {}{backup}", from.quote(), to.quote());
        }
        Ok(())
    }

    /// Renames a file, or copies it if a rename is impossible. Returns whether the file was copied.
    fn rename_or_copy(&mut self, from: &Path, to: &Path, source: &Metadata) -> io::Result<bool> {
        match fs::rename(from, to) {
            Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {
                self.copier.replace(from, to, source).map(|()| true)
            }
            renamed => renamed.map(|()| false),
        }
    }

    /// Returns whether the options, or the user, let an existing target be replaced.
    fn replaces(&self, to: &Path, source: &Metadata, target: &Metadata) -> io::Result<bool> {
        match self.update {
            UpdateMode::None => return Ok(false),
            UpdateMode::NoneFail => return Err(io::ErrorKind::AlreadyExists.into()),
            UpdateMode::IfOlder if !source.is_dir() && source.modified()? <= target.modified()? => {
                return Ok(false);
            }
            UpdateMode::IfOlder | UpdateMode::All => {}
        }
        let is_protected = !target.is_symlink() && rustix::fs::access(to, Access::WRITE_OK).is_err();
        let may_prompt = !self.matches.get_flag("force") && io::stdin().is_terminal();
        if self.matches.get_flag("interactive") || is_protected && may_prompt {
            eprint!("mv: overwrite {}? ", to.quote());
            if !uucore::read_yes() {
                return Err(io::Error::other("it was not confirmed"));
            }
        }
        Ok(true)
    }
}

/// Rejects the paths that a rename within one filesystem would also reject, such as `.` and `..`.
fn check_names(from: &Path, to: &Path, source: &Metadata) -> io::Result<()> {
    let last = from.as_os_str().as_bytes().rsplit(|byte| *byte == b'/').find(|part| !part.is_empty());
    if matches!(last, None | Some(b"." | b"..")) {
        return Err(io::ErrorKind::ResourceBusy.into());
    }
    if !source.is_dir() && [from, to].iter().any(|path| path.as_os_str().as_bytes().ends_with(b"/")) {
        return Err(io::ErrorKind::NotADirectory.into());
    }
    Ok(())
}
