//! Keeps the administrators' keys in `authorized_keys`, so that they can log in by ssh even when fleetd or the store is
//! down.

use std::fs::{self, DirBuilder};
use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, fchown, lchown};
use std::path::{Path, PathBuf};

use access_core::ssh;
use access_core::users::Users;
use anyhow::{Context as _, Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use passwd_file::User as Account;
use replace_file::{Durability, replace_via, unique_temporary};

/// The store prefix of the ssh accounts. Each key maps a machine's id to the account that rmachine uses on that
/// machine.
pub(crate) const ACCOUNTS: &str = swarm_node::restore::keys::SSH_ACCOUNTS;

/// Updates `authorized_keys` for the accounts root, `core` and `account`, skipping any account that does not exist. If
/// one update fails, the other accounts are still updated.
pub(super) fn authorize(users: &Users, roots: &[String], account: Option<&str>) -> Result<()> {
    let passwd = fs::read_to_string("/etc/passwd").context("could not read /etc/passwd")?;
    let is_chosen = |it: &Account| [Some("root"), Some("core"), account].contains(&Some(it.name.as_str()));
    let mut outcome = Ok(());
    for account in passwd_file::users(&passwd).filter(is_chosen) {
        let updated = update(&account, users, roots);
        outcome = outcome
            .and(updated.with_context(|| format!("could not update the ssh keys of {}", account.name)));
    }
    outcome
}

/// Removes the administrators' keys from a machine that has left its cluster, and so no longer learns of removed users.
/// The keys stay if the machine has no others, because nobody could log in to it otherwise.
pub(crate) fn revoke_all() -> Result<()> {
    let passwd = fs::read_to_string("/etc/passwd").context("could not read /etc/passwd")?;
    if !has_other_login()? {
        tracing::warn!("the administrators' ssh keys stay until they expire, because there are no others");
        return Ok(());
    }
    let failed = |account: &Account| format!("could not update the ssh keys of {}", account.name);
    let revoke =
        |account: Account| update(&account, &Users::default(), &[]).with_context(|| failed(&account));
    let has_keys = |account: &Account| Path::new(&account.home).join(".ssh/authorized_keys").is_file();
    let outcomes: Vec<_> = passwd_file::users(&passwd).filter(has_keys).map(revoke).collect();
    outcomes.into_iter().collect()
}

/// Returns whether any account authorises a key that is not a cluster user's.
pub(super) fn has_other_login() -> Result<bool> {
    let passwd = fs::read_to_string("/etc/passwd").context("could not read /etc/passwd")?;
    Ok(passwd_file::users(&passwd).any(|account| has_other_key(Path::new(&account.home))))
}

/// Returns whether a home directory authorises a key that is not a cluster user's.
fn has_other_key(home: &Path) -> bool {
    let further = fs::read_dir(home.join(".ssh/authorized_keys.d")).into_iter().flatten().flatten();
    let files = further.map(|entry| entry.path()).chain([home.join(".ssh/authorized_keys")]);
    files.filter_map(|file| fs::read_to_string(file).ok()).any(|text| {
        let others = ssh::authorized_keys(&text, &Users::default(), &[], 0);
        others.lines().map(str::trim).any(|line| !line.is_empty() && !line.starts_with('#'))
    })
}

fn update(account: &Account, users: &Users, roots: &[String]) -> Result<()> {
    let directory = Path::new(&account.home).join(".ssh");
    let file = directory.join("authorized_keys");
    let present = match fs::read_to_string(&file) {
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        read => read?,
    };
    let desired = ssh::authorized_keys(&present, users, roots, super::now());
    if desired == present {
        return Ok(());
    }
    ensure!(!directory.is_symlink() && !file.is_symlink(), "{} is behind a link", file.display());
    if !directory.exists() {
        DirBuilder::new().recursive(true).mode(0o700).create(&directory)?;
        lchown(&directory, Some(account.uid), Some(account.gid))?;
    }
    replace_via(&unique_temporary(&file), &file, 0o600, Durability::Synced, |new| {
        fchown(&*new, Some(account.uid), Some(account.gid))?;
        new.write_all(desired.as_bytes())
    })?;
    if ssh::has_removed_user(&present, users) {
        end_openssh_sessions(&account.name)?;
    }
    Ok(())
}

/// Ends all OpenSSH connections of an account. This is the only way to cut off a removed key, because OpenSSH neither
/// rechecks a key nor shows which key opened a connection. OpenSSH servers in containers are left alone.
fn end_openssh_sessions(account: &str) -> Result<()> {
    let own = namespaces(Path::new("/proc/self"));
    for process in fs::read_dir("/proc")?.flatten() {
        let Ok(pid) = process.file_name().to_string_lossy().parse::<i32>() else { continue };
        let title = fs::read_to_string(process.path().join("cmdline")).unwrap_or_default();
        if ssh::is_openssh_session(&title, account) && namespaces(&process.path()) == own {
            tracing::info!(account, pid, "ending an ssh connection, because an administrator was removed");
            // The process may have exited already.
            let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
        }
    }
    Ok(())
}

fn namespaces(process: &Path) -> [Option<PathBuf>; 2] {
    ["ns/pid", "ns/net"].map(|name| fs::read_link(process.join(name)).ok())
}

#[test]
fn an_administrators_key_is_no_other_way_in() {
    let home = tempfile::tempdir().unwrap();
    let write = |file: &str, text: &str| fs::write(home.path().join(".ssh").join(file), text).unwrap();
    fs::create_dir_all(home.path().join(".ssh/authorized_keys.d")).unwrap();
    write("authorized_keys", "# a comment\n\nssh-ed25519 A 01 rmachine-user=ops\n");
    assert!(!has_other_key(home.path()));
    write("authorized_keys.d/ignition", "ssh-ed25519 B rmachine web\n");
    assert!(has_other_key(home.path()));
}
