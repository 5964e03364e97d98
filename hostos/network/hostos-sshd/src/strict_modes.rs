//! `StrictModes`: a file of keys counts only if no other user can change or replace it.
//!
//! Unlike OpenSSH, this accepts a sticky directory, where users cannot replace each other's files. Like Debian's
//! OpenSSH, it accepts write permission for a group that has no other member.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use etc_files::sshd::Settings;
use tracing::warn;

use crate::accounts::Account;

/// Returns whether the file at `path` may decide who logs in to `account`.
pub(crate) fn allows(settings: &Settings, account: &Account, path: &Path) -> bool {
    if settings.word("StrictModes") == Some("no") {
        return true;
    }
    let Ok(real) = path.canonicalize() else { return false };
    let real_home = account.home.canonicalize().unwrap_or_else(|_| account.home.clone());
    for start in [path, real.as_path()] {
        for part in start.ancestors() {
            if !is_protected(account, part) {
                warn!(path = %path.display(), writable = %part.display(), "keys skipped: another user can change them");
                return false;
            }
            if part == account.home || part == real_home {
                break;
            }
        }
    }
    true
}

fn is_protected(account: &Account, path: &Path) -> bool {
    let Ok(metadata) = path.symlink_metadata() else { return false };
    let mode = metadata.mode();
    let is_sticky = metadata.is_dir() && mode & 0o1000 != 0;
    let has_own_group = metadata.gid() == 0 || (metadata.gid() == account.gid && account.has_private_group);
    let foreign_bits = if has_own_group { 0o002 } else { 0o022 };
    let has_safe_mode = metadata.is_symlink() || is_sticky || mode & foreign_bits == 0;
    has_safe_mode && [0, account.uid].contains(&metadata.uid())
}
