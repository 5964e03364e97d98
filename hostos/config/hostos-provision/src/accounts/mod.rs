//! Edits the users and groups of the target root, as `useradd`, `usermod` and `groupadd` would.
//!
//! This module edits the text of the four account files, and [`homes`](crate::homes) creates the home directories. NSS
//! is not used, so only the target's own files matter.

mod defaults;
mod groups;
mod table;
mod users;

use std::io;

pub(crate) use defaults::Defaults;
use table::{Table, column};
pub(crate) use users::NewHome;

use crate::root::{Access, Root};

const FILES: [&str; 4] = ["/etc/passwd", "/etc/group", "/etc/shadow", "/etc/gshadow"];

/// The account files of a target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Accounts {
    passwd: Table,
    group: Table,
    shadow: Table,
    gshadow: Table,
    pub(crate) defaults: Defaults,
    /// Today's date in days since 1970, which is recorded when a password changes.
    today: u64,
}

/// A user's entry in `/etc/passwd`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct User {
    pub(crate) name: String,
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    pub(crate) home: String,
}

/// Why a user or group could not be created, changed or deleted.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum AccountError {
    /// A name that the account files cannot hold.
    #[error("`{0}` cannot be the name of a user or group: use letters, digits, `-`, `_` and `.`")]
    BadName(String),
    /// A field with a colon or a line break.
    #[error("{what} of `{name}` holds a colon or a line break, which the account files cannot hold")]
    BadField {
        /// The name of the user or group.
        name: String,
        /// The field that is invalid.
        what: &'static str,
    },
    /// An id is outside the range 0 to 2^32 - 2.
    #[error("{id} cannot be the number of `{name}`")]
    BadId {
        /// The name of the user or group.
        name: String,
        /// The invalid id.
        id: i64,
    },
    /// An id is already in use.
    #[error("the number {id} wanted for `{name}` belongs to `{other}`")]
    IdTaken {
        /// The user or group that requests the id.
        name: String,
        /// The requested id.
        id: u32,
        /// The user or group that already has the id.
        other: String,
    },
    /// No free id is left for this user or group.
    #[error("no number is left for `{0}` in the range of the target's /etc/login.defs")]
    NoIdLeft(String),
    /// A referenced group does not exist.
    #[error("there is no group `{group}`, which `{name}` wants")]
    NoGroup {
        /// The user that refers to the group.
        name: String,
        /// The missing group.
        group: String,
    },
    /// A group cannot be deleted while it is a user's primary group.
    #[error("group `{group}` cannot be removed: it is the primary group of user `{user}`")]
    GroupInUse {
        /// The group to be deleted.
        group: String,
        /// The user who has it as the primary group.
        user: String,
    },
    /// The named user does not exist.
    #[error("there is no user `{0}` in the target")]
    NoUser(String),
    /// A home that is not an absolute path.
    #[error("the home directory `{home}` of `{name}` is not an absolute path")]
    BadHome {
        /// The user's name.
        name: String,
        /// The invalid home directory.
        home: String,
    },
}

impl Accounts {
    /// Reads the target's account files. A missing file counts as empty.
    pub(crate) fn read(root: &Root, today: u64) -> io::Result<Self> {
        let text = |path: &str| Ok::<_, io::Error>(root.read(path)?.unwrap_or_default());
        let string = |path: &str| Ok::<_, io::Error>(String::from_utf8_lossy(&text(path)?).into_owned());
        Ok(Self {
            passwd: Table::parse(&text(FILES[0])?),
            group: Table::parse(&text(FILES[1])?),
            shadow: Table::parse(&text(FILES[2])?),
            gshadow: Table::parse(&text(FILES[3])?),
            defaults: Defaults::parse(&string("/etc/login.defs")?, &string("/etc/default/useradd")?),
            today,
        })
    }

    /// Writes the files that differ from what the target holds, keeping owner and mode.
    pub(crate) fn write(&self, root: &Root) -> io::Result<()> {
        let tables = [&self.passwd, &self.group, &self.shadow, &self.gshadow];
        for (path, table) in FILES.into_iter().zip(tables) {
            let text = table.render();
            if root.read(path)?.unwrap_or_default() == text.as_bytes() {
                continue;
            }
            let secret = path.ends_with("shadow");
            let fresh = Access { uid: 0, gid: 0, mode: if secret { 0o600 } else { 0o644 } };
            let opened_path = root.open_parent(path)?;
            let access = opened_path.access()?.unwrap_or(fresh);
            opened_path.write(access, |file| io::Write::write_all(file, text.as_bytes()))?;
        }
        Ok(())
    }

    /// Looks up a user by name.
    pub(crate) fn user(&self, name: &str) -> Option<User> {
        let line = self.passwd.line(name)?;
        Some(User {
            name: name.into(),
            uid: line.number(column::UID)?,
            gid: line.number(column::PRIMARY_GID)?,
            home: line.field(column::HOME).into(),
        })
    }

    /// Returns a user's shell, which is empty if the user has the default or does not exist.
    pub(crate) fn shell(&self, name: &str) -> &str {
        self.passwd.line(name).map_or("", |line| line.field(column::SHELL))
    }

    /// Returns the names of all of a user's groups.
    pub(crate) fn groups_of(&self, user: &User) -> Vec<String> {
        let groups = self.group.lines().filter(|line| {
            line.number(column::GID) == Some(user.gid)
                || line.field(column::MEMBERS).split(',').any(|it| it == user.name)
        });
        groups.map(|line| line.name().to_owned()).collect()
    }

    /// Looks up a group's id by name.
    pub(crate) fn group_id(&self, name: &str) -> Option<u32> {
        self.group.line(name)?.number(column::GID)
    }
}

fn check_name(name: &str) -> Result<(), AccountError> {
    let good =
        |character: char| character.is_ascii_alphanumeric() || matches!(character, '-' | '_' | '.' | '$');
    let fits = !name.is_empty() && name.len() <= 32 && !name.starts_with('-') && name.chars().all(good);
    if fits && !name.bytes().all(|byte| byte.is_ascii_digit()) {
        Ok(())
    } else {
        Err(AccountError::BadName(name.into()))
    }
}

fn check_field(name: &str, what: &'static str, value: Option<&str>) -> Result<(), AccountError> {
    match value {
        Some(value) if value.contains([':', '\n']) => Err(AccountError::BadField { name: name.into(), what }),
        _ => Ok(()),
    }
}

fn check_id(name: &str, id: i64) -> Result<u32, AccountError> {
    u32::try_from(id)
        .ok()
        .filter(|id| *id != u32::MAX)
        .ok_or_else(|| AccountError::BadId { name: name.into(), id })
}

/// Picks a free id in a range. A system account gets the highest free id. Any other account gets the id after the
/// highest one in use, or else the lowest free id.
fn next_id(
    range: &std::ops::RangeInclusive<u32>,
    system: bool,
    taken: &std::collections::BTreeSet<u32>,
) -> Option<u32> {
    if system {
        return range.clone().rev().find(|id| !taken.contains(id));
    }
    let highest = taken.range(range.clone()).next_back().copied();
    match highest {
        None if range.is_empty() => None,
        None => Some(*range.start()),
        Some(highest) if highest < *range.end() => Some(highest + 1),
        Some(_) => range.clone().find(|id| !taken.contains(id)),
    }
}
