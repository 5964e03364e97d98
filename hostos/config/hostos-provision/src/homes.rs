//! Creates and moves home directories, and installs the config's ssh keys.

use std::io;

use hostos_config::PasswdUser;

use crate::accounts::{Accounts, NewHome, User};
use crate::root::{Access, Kind, OpenedPath, Root};

/// The file for the config's ssh keys. Keys from other sources have their own files.
pub(crate) const KEYS: &str = ".ssh/authorized_keys.d/ignition";

/// The key files that a template inherited from its builder, one per line. `hostos template` writes this list.
const BUILDER_KEYS: &str = "/var/lib/hostos/template-keys";

/// Creates, moves or removes a home directory, or changes the ownership of its files. A home is created or moved either
/// completely or not at all.
pub(crate) fn settle(root: &Root, accounts: &Accounts, home: &NewHome) -> io::Result<()> {
    match home {
        NewHome::Make { user } => match accounts.user(user) {
            Some(user) => make(root, accounts, &user),
            None => Ok(()),
        },
        NewHome::Move { from, user } => match accounts.user(user) {
            Some(user) => move_tree(root, from, &user.home),
            None => Ok(()),
        },
        NewHome::Own { user, old } => match accounts.user(user) {
            Some(user) => match root.find(&user.home)?.filter(is_directory) {
                Some(home) => hand_over(&home, *old, (user.uid, user.gid)),
                None => Ok(()),
            },
            None => Ok(()),
        },
        NewHome::Remove { home, uid } => match root.find(home)?.filter(is_directory) {
            Some(opened_path)
                if home != "/" && opened_path.access()?.is_some_and(|access| access.uid == *uid) =>
            {
                opened_path.remove()
            }
            _ => Ok(()),
        },
    }
}

fn make(root: &Root, accounts: &Accounts, user: &User) -> io::Result<()> {
    let home = root.open_parent(&user.home)?;
    if home.kind()?.is_some() {
        return Ok(());
    }
    let unfinished = root.open_parent(&format!("{}.provision", user.home.trim_end_matches('/')))?;
    unfinished.remove()?;
    unfinished.make_directory()?;
    if let Some(skeleton) = root.find(&accounts.defaults.skeleton)?.filter(is_directory) {
        copy_below(&skeleton, &unfinished, user)?;
    }
    unfinished.set_access(Access { uid: user.uid, gid: user.gid, mode: accounts.defaults.home_mode })?;
    unfinished.rename_to(&home)
}

fn is_directory(opened_path: &OpenedPath) -> bool {
    matches!(opened_path.kind(), Ok(Some(Kind::Directory)))
}

/// Recursively copies a directory's contents, and makes `user` the owner of the copies.
fn copy_below(from: &OpenedPath, to: &OpenedPath, user: &User) -> io::Result<()> {
    for name in from.names()? {
        let from = from.child(&name)?;
        let to = to.child(&name)?;
        let mode = from.access()?.map_or(0o600, |access| access.mode);
        let access = Access { uid: user.uid, gid: user.gid, mode };
        match from.kind()? {
            Some(Kind::File) => {
                let content = from.read()?;
                to.write(access, |file| io::Write::write_all(file, &content))?;
            }
            Some(Kind::Directory) => {
                to.make_directory()?;
                copy_below(&from, &to, user)?;
                to.set_access(access)?;
            }
            Some(Kind::Symlink) => {
                to.symlink(&from.link_target()?.to_string_lossy(), user.uid, user.gid)?;
            }
            Some(Kind::Other) | None => {}
        }
    }
    Ok(())
}

/// Recursively changes the ownership of files from the uid and gid in `old` to those in `new`. Other owners and groups
/// are kept.
fn hand_over(opened_path: &OpenedPath, old: (u32, u32), new: (u32, u32)) -> io::Result<()> {
    if opened_path.kind()? == Some(Kind::Directory) {
        for name in opened_path.names()? {
            hand_over(&opened_path.child(&name)?, old, new)?;
        }
    }
    let Some(access) = opened_path.access()? else { return Ok(()) };
    let (old_uid, old_gid) = old;
    let (new_uid, new_gid) = new;
    let uid = if access.uid == old_uid { new_uid } else { access.uid };
    let gid = if access.gid == old_gid { new_gid } else { access.gid };
    if (uid, gid) == (access.uid, access.gid) { Ok(()) } else { opened_path.own(uid, gid) }
}

fn move_tree(root: &Root, from: &str, to: &str) -> io::Result<()> {
    let to = root.open_parent(to)?;
    match root.find(from)? {
        Some(from) if is_directory(&from) && to.kind()?.is_none() => from.rename_to(&to),
        _ => Ok(()),
    }
}

/// Removes the keys of a template's builder if any of `users` has keys. Otherwise they stay, since they may be the only
/// way to log in.
pub(crate) fn remove_builder_keys(root: &Root, users: &[PasswdUser]) -> io::Result<()> {
    let Some(list) = root.read(BUILDER_KEYS)? else { return Ok(()) };
    let list = String::from_utf8_lossy(&list);
    let has_keys = users.iter().any(|user| !user.ssh_authorized_keys.is_empty());
    let files = if has_keys { list.as_ref() } else { "" };
    for path in files.lines().chain([BUILDER_KEYS]) {
        if let Some(file) = root.find(path)? {
            file.remove()?;
        }
    }
    Ok(())
}

/// Writes the ssh keys of the config into the user's home.
pub(crate) fn authorize(root: &Root, accounts: &Accounts, wanted: &PasswdUser) -> io::Result<()> {
    let Some(user) = accounts.user(&wanted.name) else { return Ok(()) };
    if wanted.ssh_authorized_keys.is_empty() {
        return Ok(());
    }
    let mut keys = wanted.ssh_authorized_keys.join("\n").replace("\r\n", "\n");
    if !keys.ends_with('\n') {
        keys.push('\n');
    }
    let access = |mode| Access { uid: user.uid, gid: user.gid, mode };
    let home = user.home.trim_end_matches('/');
    let mut directory = String::from(home);
    for component in KEYS.split('/').rev().skip(1).collect::<Vec<_>>().into_iter().rev() {
        directory = format!("{directory}/{component}");
        let opened_path = root.open_parent(&directory)?;
        if opened_path.kind()?.is_none() {
            opened_path.make_directory()?;
            opened_path.set_access(access(0o700))?;
        }
    }
    let opened_path = root.open_parent(&format!("{home}/{KEYS}"))?;
    opened_path.write(access(0o600), |file| io::Write::write_all(file, keys.as_bytes()))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn a_home_gets_all_of_the_skeleton() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let at = |path: &str| directory.path().join(path);
        std::fs::create_dir_all(at("etc/skel/.config/deep")).expect("it is made");
        std::fs::write(at("etc/skel/.config/deep/file"), "x").expect("it is written");
        std::os::unix::fs::symlink("deep/file", at("etc/skel/.config/link")).expect("it is made");
        let root = Root::open(directory.path()).expect("it is there");
        let mut accounts = Accounts::read(&root, 1).expect("they are empty");
        let owner = nix::unistd::geteuid().as_raw();
        let wanted = PasswdUser { name: "core".into(), uid: Some(i64::from(owner)), ..PasswdUser::default() };
        let homes = accounts.ensure_user(&wanted).expect("it is fine");
        homes.iter().try_for_each(|home| settle(&root, &accounts, home)).expect("it is made");
        assert_eq!(std::fs::read_to_string(at("home/core/.config/link")).expect("it leads there"), "x");
        let mode = at("home/core").metadata().expect("it is there").permissions().mode();
        assert_eq!(mode & 0o777, 0o755);
        assert!(!at("home/core.provision").exists());
    }
}
