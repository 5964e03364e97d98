//! Adds, changes and removes groups, as `groupadd`, `groupmod` and `groupdel` do.

use std::collections::BTreeSet;

use hostos_config::PasswdGroup;

use super::table::column;
use super::{AccountError, Accounts, check_field, check_id, check_name, next_id};

impl Accounts {
    /// Creates, changes or deletes a group to match the config.
    pub(crate) fn ensure_group(&mut self, wanted: &PasswdGroup) -> Result<(), AccountError> {
        let name = &wanted.name;
        if wanted.should_exist == Some(false) {
            return self.remove_group(name);
        }
        check_field(name, "the password hash", wanted.password_hash.as_deref())?;
        let gid = wanted.gid.map(|gid| check_id(name, gid)).transpose()?;
        if let Some(gid) = gid {
            self.refuse_taken_gid(name, gid)?;
        }
        if self.group_id(name).is_some() {
            if let Some(gid) = gid {
                self.group.set(name, column::GID, gid.to_string());
            }
            if let Some(hash) = &wanted.password_hash {
                self.gshadow.set(name, column::PASSWORD, locked_if_empty(hash));
            }
            return Ok(());
        }
        check_name(name)?;
        let gid = match gid {
            Some(gid) => gid,
            None => self.free_gid(name, wanted.system.unwrap_or_default())?,
        };
        self.add_group(name, gid, &locked_if_empty(wanted.password_hash.as_deref().unwrap_or_default()));
        Ok(())
    }

    /// Changes every user's primary group id from `old` to `new`.
    pub(crate) fn move_members(&mut self, old: u32, new: u32) {
        let members = self.passwd.lines().filter(|line| line.number(column::PRIMARY_GID) == Some(old));
        for name in members.map(|line| line.name().to_owned()).collect::<Vec<_>>() {
            self.passwd.set(&name, column::PRIMARY_GID, new.to_string());
        }
    }

    pub(super) fn add_group(&mut self, name: &str, gid: u32, password: &str) {
        self.group.add([name.into(), "x".into(), gid.to_string(), String::new()]);
        self.gshadow.remove(name);
        self.gshadow.add([name.into(), password.into(), String::new(), String::new()]);
    }

    fn remove_group(&mut self, name: &str) -> Result<(), AccountError> {
        let Some(gid) = self.group_id(name) else { return Ok(()) };
        if let Some(user) = self.passwd.lines().find(|line| line.number(column::PRIMARY_GID) == Some(gid)) {
            return Err(AccountError::GroupInUse { group: name.into(), user: user.name().into() });
        }
        self.group.remove(name);
        self.gshadow.remove(name);
        Ok(())
    }

    fn refuse_taken_gid(&self, name: &str, gid: u32) -> Result<(), AccountError> {
        match self.group.lines().find(|line| line.number(column::GID) == Some(gid) && line.name() != name) {
            Some(other) => {
                Err(AccountError::IdTaken { name: name.into(), id: gid, other: other.name().into() })
            }
            None => Ok(()),
        }
    }

    pub(super) fn free_gid(&self, name: &str, system: bool) -> Result<u32, AccountError> {
        let range = if system { &self.defaults.system_gids } else { &self.defaults.gids };
        next_id(range, system, &self.gids()).ok_or_else(|| AccountError::NoIdLeft(name.into()))
    }

    pub(super) fn gids(&self) -> BTreeSet<u32> {
        self.group.lines().filter_map(|line| line.number(column::GID)).collect()
    }

    /// Returns the id of an existing group. `group` is the group's name or id. `name` is the user who refers to the
    /// group, and appears in the error.
    pub(super) fn known_group(&self, name: &str, group: &str) -> Result<u32, AccountError> {
        let by_number = || group.parse().ok().filter(|gid| self.gids().contains(gid));
        self.group_id(group)
            .or_else(by_number)
            .ok_or_else(|| AccountError::NoGroup { name: name.into(), group: group.into() })
    }
}

/// Returns the hash, or `*` to lock an entry that has no password.
fn locked_if_empty(hash: &str) -> String {
    if hash.is_empty() { "*".into() } else { hash.into() }
}
