//! Adds, changes and removes users, as `useradd`, `usermod` and `userdel` do.

use hostos_config::PasswdUser;

use super::table::column;
use super::{AccountError, Accounts, check_field, check_id, check_name, next_id};

/// The change to a home directory that follows from a change to its user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum NewHome {
    /// Create the home from the skeleton directory.
    Make {
        /// The user who gets the home.
        user: String,
    },
    /// Change the ownership of the home's files from the user's old uid and gid to the new ids.
    Own {
        /// The user whose ids changed.
        user: String,
        /// The previous uid and gid.
        old: (u32, u32),
    },
    /// Remove the home recursively, if the deleted user owns it.
    Remove {
        /// The path of the home.
        home: String,
        /// The uid of the deleted user.
        uid: u32,
    },
    /// Move the home from its previous path, if that exists.
    Move {
        /// The previous path of the home.
        from: String,
        /// The user whose home moves.
        user: String,
    },
}

impl Accounts {
    /// Creates, changes or deletes a user to match the config. Returns the changes that the user's home needs.
    pub(crate) fn ensure_user(&mut self, wanted: &PasswdUser) -> Result<Vec<NewHome>, AccountError> {
        if wanted.should_exist == Some(false) {
            return Ok(self.remove_user(&wanted.name).into_iter().collect());
        }
        check_fields(wanted)?;
        for group in &wanted.groups {
            self.known_group(&wanted.name, group)?;
        }
        match self.user(&wanted.name) {
            Some(_) => self.change_user(wanted),
            None => Ok(self.add_user(wanted)?.into_iter().collect()),
        }
    }

    fn add_user(&mut self, wanted: &PasswdUser) -> Result<Option<NewHome>, AccountError> {
        let name = &wanted.name;
        check_name(name)?;
        let system = wanted.system.unwrap_or_default();
        let own_group = self.defaults.own_groups
            && wanted.primary_group.is_none()
            && !wanted.no_user_group.unwrap_or_default();
        let reserved = if own_group { self.group_id(name) } else { None };
        if let Some(gid) = reserved.filter(|gid| !self.is_unused_group(name, *gid)) {
            return Err(AccountError::IdTaken {
                name: name.clone(),
                id: gid,
                other: format!("group {name}"),
            });
        }
        let uid = match wanted.uid {
            Some(uid) => self.free_wanted_uid(name, uid)?,
            None => self.free_uid(name, system)?,
        };
        let gid = match &wanted.primary_group {
            Some(group) => self.known_group(name, group)?,
            None if reserved.is_some() => reserved.unwrap_or_default(),
            None if own_group => self.make_own_group(name, uid, system)?,
            None => {
                let group = self.defaults.group.clone();
                self.known_group(name, &group)?
            }
        };
        let home = wanted.home_dir.clone().unwrap_or_else(|| format!("{}/{name}", self.defaults.home));
        let shell = wanted.shell.clone().unwrap_or_else(|| self.defaults.shell.clone());
        let gecos = wanted.gecos.clone().unwrap_or_default();
        self.passwd.add([name.clone(), "x".into(), uid.to_string(), gid.to_string(), gecos, home, shell]);
        self.add_shadow(wanted, system);
        self.join_groups(name, &wanted.groups);
        let make = !wanted.no_create_home.unwrap_or_default();
        Ok(make.then(|| NewHome::Make { user: name.clone() }))
    }

    fn add_shadow(&mut self, wanted: &PasswdUser, system: bool) {
        let [min, max, warn] =
            if system { <[String; 3]>::default() } else { self.defaults.password_days.clone() };
        let hash = password(wanted.password_hash.as_deref());
        let empty = String::new;
        let name = wanted.name.clone();
        self.shadow.remove(&name);
        self.shadow.add([name, hash, self.today.to_string(), min, max, warn, empty(), empty(), empty()]);
    }

    /// Returns whether a new user may adopt an existing group of the same name. The image ships some daemons' groups
    /// without the matching users. Only these groups may be adopted, and only while they are unused. Other groups grant
    /// rights, and a user must not gain those rights just by having the group's name.
    fn is_unused_group(&self, name: &str, gid: u32) -> bool {
        const DAEMONS: [&str; 2] = ["etcd", "fleet"];
        DAEMONS.contains(&name)
            && self.group.line(name).is_some_and(|line| line.field(column::MEMBERS).is_empty())
            && !self.passwd.lines().any(|line| line.number(column::PRIMARY_GID) == Some(gid))
    }

    fn make_own_group(&mut self, name: &str, uid: u32, system: bool) -> Result<u32, AccountError> {
        let gid = if self.gids().contains(&uid) { self.free_gid(name, system)? } else { uid };
        self.add_group(name, gid, "!");
        Ok(gid)
    }

    fn free_wanted_uid(&self, name: &str, uid: i64) -> Result<u32, AccountError> {
        let uid = check_id(name, uid)?;
        match self.passwd.lines().find(|line| line.number(column::UID) == Some(uid) && line.name() != name) {
            Some(other) => {
                Err(AccountError::IdTaken { name: name.into(), id: uid, other: other.name().into() })
            }
            None => Ok(uid),
        }
    }

    /// Finds a free uid in the system range or in the ordinary range.
    fn free_uid(&self, name: &str, system: bool) -> Result<u32, AccountError> {
        let range = if system { &self.defaults.system_uids } else { &self.defaults.uids };
        let taken = self.passwd.lines().filter_map(|line| line.number(column::UID)).collect();
        next_id(range, system, &taken).ok_or_else(|| AccountError::NoIdLeft(name.into()))
    }

    fn change_user(&mut self, wanted: &PasswdUser) -> Result<Vec<NewHome>, AccountError> {
        let name = &wanted.name;
        let before = self.user(name);
        if let Some(uid) = wanted.uid {
            let uid = self.free_wanted_uid(name, uid)?;
            self.passwd.set(name, column::UID, uid.to_string());
        }
        if let Some(group) = &wanted.primary_group {
            let gid = self.known_group(name, group)?;
            self.passwd.set(name, column::PRIMARY_GID, gid.to_string());
        }
        if let Some(gecos) = &wanted.gecos {
            self.passwd.set(name, column::GECOS, gecos.clone());
        }
        if let Some(shell) = &wanted.shell {
            self.passwd.set(name, column::SHELL, shell.clone());
        }
        if wanted.password_hash.is_some() {
            let hash = password(wanted.password_hash.as_deref());
            match self.shadow.line(name) {
                Some(line) if line.field(column::PASSWORD) == hash => {}
                Some(_) => {
                    self.shadow.set(name, column::PASSWORD, hash);
                    self.shadow.set(name, column::LAST_CHANGE, self.today.to_string());
                }
                None => self.add_shadow(wanted, wanted.system.unwrap_or_default()),
            }
        }
        if !wanted.groups.is_empty() {
            self.leave_groups(name);
            self.join_groups(name, &wanted.groups);
        }
        let mut homes = Vec::new();
        if let (Some(before), Some(now)) = (&before, self.user(name)) {
            if (before.uid, before.gid) != (now.uid, now.gid) {
                homes.push(NewHome::Own { user: name.clone(), old: (before.uid, before.gid) });
            }
            if let Some(home) = wanted.home_dir.as_ref().filter(|home| **home != before.home) {
                self.passwd.set(name, column::HOME, home.clone());
                homes.push(NewHome::Move { from: before.home.clone(), user: name.clone() });
            }
        }
        // Move the home directory before changing its owner, because the change of owner uses the new path.
        homes.reverse();
        Ok(homes)
    }

    pub(crate) fn password_hash(&self, name: &str) -> &str {
        self.shadow.line(name).map_or("*", |line| line.field(column::PASSWORD))
    }

    pub(crate) fn leave_groups(&mut self, name: &str) {
        self.group.remove_from_lists(column::MEMBERS, name);
        self.gshadow.remove_from_lists(column::MEMBERS, name);
    }

    pub(crate) fn join_groups(&mut self, name: &str, groups: &[String]) {
        let names: Vec<String> = groups.iter().filter_map(|group| self.group_name(group)).collect();
        for group in names {
            self.group.add_to_list(&group, column::MEMBERS, name);
            self.gshadow.add_to_list(&group, column::MEMBERS, name);
        }
    }

    pub(crate) fn group_name(&self, group: &str) -> Option<String> {
        let named = self.group.line(group);
        let numbered = || self.group.lines().find(|line| line.field(column::GID) == group);
        named.or_else(numbered).map(|line| line.name().to_owned())
    }

    /// Removes a user from all account files, and returns the request to remove the home.
    fn remove_user(&mut self, name: &str) -> Option<NewHome> {
        let user = self.user(name)?;
        self.passwd.remove(name);
        self.shadow.remove(name);
        self.leave_groups(name);
        let used = self.passwd.lines().any(|line| line.number(column::PRIMARY_GID) == Some(user.gid));
        let own = self.group.line(name).is_some_and(|line| {
            line.number(column::GID) == Some(user.gid) && line.field(column::MEMBERS).is_empty()
        });
        if own && !used {
            self.group.remove(name);
            self.gshadow.remove(name);
        }
        let shared = self.passwd.lines().any(|line| line.field(column::HOME) == user.home);
        (!shared).then_some(NewHome::Remove { home: user.home, uid: user.uid })
    }
}

fn check_fields(wanted: &PasswdUser) -> Result<(), AccountError> {
    let name = &wanted.name;
    check_field(name, "the gecos", wanted.gecos.as_deref())?;
    check_field(name, "the home directory", wanted.home_dir.as_deref())?;
    check_field(name, "the shell", wanted.shell.as_deref())?;
    check_field(name, "the password hash", wanted.password_hash.as_deref())?;
    match wanted.home_dir.as_deref() {
        Some(home) if !home.starts_with('/') => {
            Err(AccountError::BadHome { name: name.clone(), home: home.into() })
        }
        _ => Ok(()),
    }
}

/// Returns the password field for `/etc/shadow`. Without a hash, password login is disabled.
fn password(hash: Option<&str>) -> String {
    match hash {
        None | Some("") => "*".into(),
        Some(hash) => hash.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::root::Root;

    #[test]
    fn a_daemons_user_gets_the_group_that_waits_for_it() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        std::fs::create_dir(directory.path().join("etc")).expect("it is made");
        std::fs::write(directory.path().join("etc/group"), "etcd:x:232:\nwheel:x:10:\n")
            .expect("it is written");
        let root = Root::open(directory.path()).expect("it is there");
        let mut accounts = Accounts::read(&root, 1).expect("it is read");
        let user = |name: &str| PasswdUser { name: name.into(), ..PasswdUser::default() };
        accounts.ensure_user(&user("etcd")).expect("the group is for it");
        assert_eq!(accounts.user("etcd").map(|user| user.gid), Some(232));
        let error = accounts.ensure_user(&user("wheel")).expect_err("that group gives rights");
        assert!(error.to_string().contains("group wheel"), "{error}");
    }
}
