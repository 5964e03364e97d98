//! Reads users and groups from their files, which are the only source available to a static program.

use std::fs;
use std::process::Command;

use nix::unistd::{Gid, Uid, setgid, setgroups, setuid};
pub(crate) use passwd_file::User;

pub(crate) const PASSWD: &str = "/etc/passwd";
pub(crate) const GROUP: &str = "/etc/group";

/// Finds the line of `file` for a name or a numeric ID.
pub(crate) fn line(file: &str, key: &str) -> Option<String> {
    passwd_file::line(&fs::read_to_string(file).ok()?, key).map(str::to_owned)
}

pub(crate) fn user(key: &str) -> Option<User> {
    let user = passwd_file::user(&fs::read_to_string(PASSWD).ok()?, key)?;
    Some(User { shell: user.login_shell().to_owned(), ..user })
}

/// Permanently switches this process to the user. Requires root.
pub(crate) fn become_user(user: &User) -> nix::Result<()> {
    let groups =
        passwd_file::group_list(&fs::read_to_string(GROUP).unwrap_or_default(), &user.name, user.gid);
    let groups: Vec<Gid> = groups.into_iter().map(Gid::from_raw).collect();
    setgroups(&groups)?;
    setgid(Gid::from_raw(user.gid))?;
    setuid(Uid::from_raw(user.uid))
}

/// Sets the environment variables that identify the command's user.
pub(crate) fn name_user(command: &mut Command, user: &User) {
    command
        .env("HOME", &user.home)
        .env("SHELL", &user.shell)
        .env("USER", &user.name)
        .env("LOGNAME", &user.name);
}

/// A cache of all user and group names, for repeated lookups.
#[derive(Default)]
pub(crate) struct Names {
    pub(crate) users: Ids,
    pub(crate) groups: Ids,
}

impl Names {
    pub(crate) fn read() -> Self {
        Self { users: Ids::read(PASSWD), groups: Ids::read(GROUP) }
    }
}

#[derive(Default)]
pub(crate) struct Ids {
    entries: Vec<(String, u32)>,
}

impl Ids {
    fn read(file: &str) -> Self {
        let entry = |line: &str| {
            let mut fields = line.split(':');
            Some((fields.next()?.to_owned(), fields.nth(1)?.parse().ok()?))
        };
        Self { entries: fs::read_to_string(file).unwrap_or_default().lines().filter_map(entry).collect() }
    }

    pub(crate) fn id(&self, wanted: &str) -> Option<u32> {
        self.entries.iter().find(|(name, _)| name == wanted).map(|(_, id)| *id)
    }

    pub(crate) fn name(&self, wanted: u32) -> Option<&str> {
        self.entries.iter().find(|(_, id)| *id == wanted).map(|(name, _)| name.as_str())
    }
}
