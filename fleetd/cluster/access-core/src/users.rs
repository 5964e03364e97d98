//! The users of a cluster. They are stored as one document in the store, and each machine keeps a copy.
//!
//! Copies are [merged](Users::merge), never replaced. Restoring a backup therefore brings back neither a removed user
//! nor a spent token, and keeps the users who were added after the backup. The document holds no secret, so workers may
//! read it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::stacks::Scope;
use crate::wire::{Listed, NewUser};
use crate::{Role, digest, ssh};

/// The document's key in the store.
pub const KEY: &str = "/_rmachine/cluster/public/users";
pub(crate) const DAY: i64 = 86_400;
/// The prefix of the serial number of every user certificate: `rmuser01` in hexadecimal.
const ID_PREFIX: &str = "726d757365723031";
/// The maximum number of users. Together with the related limits, it keeps the document below the store's size limit
/// for a value.
const MAX_USERS: usize = 400;
const MAX_REMOVED: usize = 10_000;
/// The maximum number of ssh keys per user. A user with a reusable token keeps the keys from the most recent logins.
const MAX_SSH_KEYS: usize = 16;
/// The prefix of [`User::authority`] for a user who owns stacks. Releases up to 0.5.0 would ignore the stacks and let
/// the user change everything. Because of the prefix, they take the user for one from a former CA instead.
const SCOPED: &str = "stacks:";

/// A user's id, which is also the serial number of its certificates.
pub fn new_id(random: [u8; 12]) -> String {
    format!("{ID_PREFIX}{}", hex::encode(random))
}

/// Whether a serial number, in hexadecimal digits, is a user's.
pub fn is_id(serial: &str) -> bool {
    serial.len() == 40 && serial.starts_with(ID_PREFIX) && serial.bytes().all(|byte| byte.is_ascii_hexdigit())
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Users {
    /// The current users, by id.
    pub present: BTreeMap<String, User>,
    /// The ids of former users.
    pub removed: BTreeSet<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct User {
    #[serde(flatten)]
    pub terms: NewUser,
    /// The time at which the user's token and latest certificate expire, in seconds since 1970.
    pub valid_until: i64,
    /// The digest of the CA under which the user was added, after [`SCOPED`] if the user owns stacks.
    authority: String,
    /// The digest of the token's secret, until the token is spent.
    token: Option<String>,
    pub(crate) ssh_keys: Vec<String>,
    /// Counts logins and renewals. Of two copies, the one with the larger number is newer.
    version: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum State {
    /// The user's token has not been used yet.
    Invited,
    Active,
    Expired,
    /// The user was added under a former CA. Rotating the CA invalidates all credentials, because someone who stole the
    /// old key may have added users.
    FormerCa,
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Invited => "invited",
            Self::Active => "active",
            Self::Expired => "expired",
            Self::FormerCa => "from a former CA",
        })
    }
}

impl User {
    /// Returns the user's state. `authority` is the digest of the cluster's CA.
    pub fn state(&self, authority: &str, now: i64) -> State {
        if self.authority.strip_prefix(authority_prefix(&self.terms)) != Some(authority) {
            State::FormerCa
        } else if self.valid_until <= now {
            State::Expired
        } else if self.version == 0 {
            State::Invited
        } else {
            State::Active
        }
    }

    /// Returns whether a machine that trusts the CAs in `roots` admits the user.
    pub fn is_active(&self, roots: &[String], now: i64) -> bool {
        roots.iter().any(|root| self.state(root, now) == State::Active)
    }

    /// Returns whether an earlier release has rewritten the record without its stacks. Such a user stays locked out.
    fn has_lost_scope(&self) -> bool {
        self.terms.scope.is_none() && self.authority.starts_with(SCOPED)
    }

    fn extend(&mut self, now: i64) -> Self {
        self.valid_until = now + self.terms.life_seconds;
        self.version += 1;
        self.clone()
    }
}

fn authority_prefix(terms: &NewUser) -> &'static str {
    if terms.scope.is_some() { SCOPED } else { "" }
}

impl Users {
    /// Whether the cluster has never had a user.
    pub fn is_unused(&self) -> bool {
        self.present.is_empty() && self.removed.is_empty()
    }

    /// Adds the changes that only `other` has. If two records have the same version, the record in `self` wins,
    /// unless an earlier release has dropped its stacks. A user who was [limited](Self::limit) stays so.
    pub fn merge(&mut self, other: &Self) {
        self.removed.extend(other.removed.iter().cloned());
        // A single invalid ID would prevent the managers from signing any revocation list.
        self.removed.retain(|id| is_id(id));
        for (id, user) in &other.present {
            let rank =
                |user: &User| (user.authority.starts_with(SCOPED), user.version, !user.has_lost_scope());
            if self.present.get(id).is_none_or(|own| rank(own) < rank(user)) {
                self.present.insert(id.clone(), user.clone());
            }
        }
        self.present.retain(|id, _| !self.removed.contains(id));
    }

    /// Adds the users of a `backup`. A user whom `self` does not know may have been removed after the backup by an
    /// administrator whose removal is lost, so that user expires at `now` and needs a new token. Returns those users by
    /// id, as the backup has them.
    pub fn merge_backup(&mut self, backup: &Self, now: i64) -> BTreeMap<String, User> {
        let mut unknown = backup.present.clone();
        unknown.retain(|id, _| !self.present.contains_key(id));
        self.merge(backup);
        unknown.retain(|id, user| self.present.contains_key(id) && user.valid_until > now);
        for (_, user) in self.present.iter_mut().filter(|(id, _)| unknown.contains_key(*id)) {
            user.valid_until = now;
            user.version += 1;
        }
        unknown
    }

    /// Lists the users, sorted by name.
    pub fn list(&self, authority: &str, now: i64) -> Vec<Listed> {
        let listed = |user: &User| {
            let NewUser { name, role, namespace, reusable, life_seconds, scope } = user.terms.clone();
            // An empty scope is not valid, so the user cannot be added again without stacks by accident.
            let scope = scope.or_else(|| user.has_lost_scope().then(Scope::default));
            let state = user.state(authority, now);
            Listed {
                name,
                role,
                state,
                namespace,
                reusable,
                valid_until: user.valid_until,
                life_seconds,
                scope,
            }
        };
        let mut all: Vec<Listed> = self.present.values().map(listed).collect();
        all.sort_by(|a, b| a.name.cmp(&b.name));
        all
    }

    /// Returns the names and the scopes of the users who own stacks, whatever their state.
    pub fn scopes(&self) -> impl Iterator<Item = (&str, &Scope)> {
        self.present.values().filter_map(|user| Some((user.terms.name.as_str(), user.terms.scope.as_ref()?)))
    }

    /// Adds a user. An existing user of the same name is replaced, unless that user is active.
    pub fn add(
        &mut self,
        id: &str,
        new: &NewUser,
        secret: &str,
        authority: &str,
        now: i64,
    ) -> Result<(), String> {
        new.check()?;
        let name = &new.name;
        if self.present.values().any(|it| it.terms.name == *name && it.state(authority, now) == State::Active)
        {
            return Err(format!(
                "user `{name}` has logged in already: remove it first, or give each workstation a name of its own"
            ));
        }
        if self.present.len() >= MAX_USERS || self.removed.len() >= MAX_REMOVED {
            return Err(format!("a cluster has at most {MAX_USERS} users, and {MAX_REMOVED} former ones"));
        }
        new.scope.iter().try_for_each(|scope| self.check_neighbours(name, scope))?;
        self.take(name);
        let mut terms = new.clone();
        if terms.role == Role::Deploy {
            terms.namespace.get_or_insert_with(|| name.clone());
        }
        let user = User {
            valid_until: now + if terms.reusable { terms.life_seconds } else { DAY },
            authority: format!("{}{authority}", authority_prefix(&terms)),
            terms,
            token: Some(digest(secret.as_bytes())),
            ssh_keys: Vec::new(),
            version: 0,
        };
        self.present.insert(id.to_owned(), user);
        Ok(())
    }

    /// Limits a user who may deploy all stacks to `scope`. The user's token and certificates stay valid.
    pub fn limit(&mut self, name: &str, scope: &Scope) -> Result<(), String> {
        scope.check()?;
        self.check_neighbours(name, scope)?;
        let is_meant = |user: &User| {
            user.terms.name == name && user.terms.role == Role::Deploy && !user.authority.starts_with(SCOPED)
        };
        if !self.present.values().any(is_meant) {
            return Err(format!("there is no user `{name}` with the role `deploy` and all stacks"));
        }
        for user in self.present.values_mut().filter(|user| is_meant(user)) {
            user.terms.scope = Some(scope.clone());
            user.authority.insert_str(0, SCOPED);
            // Earlier releases merge by the version alone. Version 0 means that the token is still unused.
            user.version += u64::from(user.version > 0);
        }
        Ok(())
    }

    fn check_neighbours(&self, name: &str, wanted: &Scope) -> Result<(), String> {
        for stack in &wanted.stacks {
            for (other, scope) in self.scopes().filter(|(other, _)| *other != name) {
                scope
                    .check_neighbour(stack)
                    .map_err(|problem| format!("because of user `{other}`, {problem}"))?;
            }
        }
        Ok(())
    }

    /// Redeems a token, and returns its user and the user's id.
    pub fn log_in(
        &mut self,
        secret: &str,
        ssh_key: Option<&str>,
        authority: &str,
        now: i64,
    ) -> Result<(String, User), String> {
        let token = Some(digest(secret.as_bytes()));
        let found = self.present.iter_mut().find(|(_, user)| user.token == token);
        let (id, user) = found.ok_or("the token was used already or replaced, or its user was removed")?;
        if let state @ (State::Expired | State::FormerCa) = user.state(authority, now) {
            return Err(format!("the token of user `{}` is {state}", user.terms.name));
        }
        if let (Role::Admin, Some(key)) = (user.terms.role, ssh_key) {
            user.ssh_keys.insert(0, ssh::public_key(key)?);
            user.ssh_keys.truncate(MAX_SSH_KEYS);
        }
        if !user.terms.reusable {
            user.token = None;
        }
        Ok((id.clone(), user.extend(now)))
    }

    /// Renews an active user's credential for its full lifetime.
    pub fn renew(&mut self, id: &str, authority: &str, now: i64) -> Result<User, String> {
        let user = self.present.get_mut(id).ok_or("this user was removed")?;
        match user.state(authority, now) {
            State::Active => Ok(user.extend(now)),
            state => Err(format!("the credential of user `{}` is {state}", user.terms.name)),
        }
    }

    /// Removes a user and returns the revoked ids.
    ///
    /// If the caller is a user (`by_user`), the removal fails unless another active administrator remains. Other
    /// callers need no such check, because they hold the cluster's own keys and so cannot lock themselves out.
    pub fn remove(
        &mut self,
        name: &str,
        by_user: bool,
        authority: &str,
        now: i64,
    ) -> Result<Vec<String>, String> {
        if self.present.values().all(|user| user.terms.name != name) {
            return Err(format!("there is no user `{name}`"));
        }
        let mut admins =
            self.present.values().filter(|it| it.terms.role == Role::Admin && it.terms.name != name);
        if by_user && !admins.any(|user| user.state(authority, now) == State::Active) {
            return Err(format!("`{name}` is the last administrator: let another one log in first"));
        }
        Ok(self.take(name))
    }

    /// Removes all records with this name and returns their ids. A name can have two records after another cluster's
    /// backup has been restored.
    fn take(&mut self, name: &str) -> Vec<String> {
        let named = self.present.iter().filter(|(_, user)| user.terms.name == name);
        let ids: Vec<String> = named.map(|(id, _)| id.clone()).collect();
        self.present.retain(|id, _| !ids.contains(id));
        self.removed.extend(ids.iter().cloned());
        ids
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Adds a user whose token has the user's name as its secret.
    fn invite(users: &mut Users, name: &str) -> Result<(), String> {
        let id = new_id([(users.present.len() + users.removed.len()) as u8; 12]);
        users.add(&id, &NewUser::new(name, Role::Admin), name, "ca", 0)
    }

    fn invited(names: &[&str]) -> Users {
        let mut users = Users::default();
        names.iter().for_each(|name| invite(&mut users, name).unwrap());
        users
    }

    #[test]
    fn a_token_works_once_for_a_day_under_its_ca() {
        let mut users = invited(&["a"]);
        for (secret, authority, now) in [("b", "ca", 1), ("a", "rotated", 1), ("a", "ca", DAY)] {
            assert!(users.log_in(secret, None, authority, now).is_err());
        }
        users.log_in("a", None, "ca", 1).unwrap();
        assert!(users.log_in("a", None, "ca", 2).is_err());
        assert!(invite(&mut users, "a").is_err());
    }

    #[test]
    fn a_renewal_outlives_neither_an_expiry_nor_a_rotation() {
        let mut users = invited(&["a"]);
        let (id, _) = users.log_in("a", None, "ca", 0).unwrap();
        assert_eq!(users.renew(&id, "ca", 89 * DAY).unwrap().valid_until, 179 * DAY);
        assert!(users.renew(&id, "ca", 179 * DAY).is_err());
        assert!(users.renew(&id, "rotated", 90 * DAY).is_err());
    }

    #[test]
    fn a_restore_changes_nothing() {
        let backup = invited(&["gone", "spent"]);
        let mut present = backup.clone();
        present.log_in("spent", None, "ca", 1).unwrap();
        present.remove("gone", true, "ca", 1).unwrap();
        invite(&mut present, "new").unwrap();
        for (mut own, other) in [(backup.clone(), &present), (present.clone(), &backup)] {
            own.merge(other);
            assert_eq!(own, present);
        }
    }

    #[test]
    fn an_administrator_who_has_logged_in_remains() {
        let mut users = invited(&["a", "b"]);
        users.log_in("a", None, "ca", 1).unwrap();
        assert!(users.remove("a", true, "ca", 1).is_err());
        users.log_in("b", None, "ca", 1).unwrap();
        users.remove("a", true, "ca", 1).unwrap();
        assert!(users.remove("b", true, "ca", 1).is_err());
        users.remove("b", false, "ca", 1).unwrap();
    }

    fn add_owner(users: &mut Users, name: &str, stack: &str) -> Result<(), String> {
        let mut new = NewUser::new(name, Role::Deploy);
        new.scope.get_or_insert_default().stacks.insert(stack.to_owned());
        users.add(&new_id([users.present.len() as u8; 12]), &new, name, "ca", 0)
    }

    #[test]
    fn a_release_that_ignores_stacks_admits_no_user_who_has_some() {
        let mut users = Users::default();
        add_owner(&mut users, "ci", "shop").unwrap();
        let (id, user) = users.log_in("ci", None, "ca", 1).unwrap();
        assert!(user.is_active(&["ca".into()], 1));
        let mut stored = serde_json::json!(users);
        // Releases up to 0.5.0 compare this field with their CA's digest, and drop the fields that they do not know.
        assert_ne!(stored["present"][&id]["authority"], "ca");
        stored["present"][&id].as_object_mut().unwrap().remove("scope").unwrap();
        let mut rewritten: Users = serde_json::from_value(stored).unwrap();
        assert!(!rewritten.present[&id].is_active(&["ca".into()], 1));
        let repeated = crate::wire::Settings::default().complete("ci", rewritten.list("ca", 1).first());
        assert!(repeated.check().unwrap_err().contains("--stack"));
        rewritten.merge(&users);
        assert_eq!(rewritten, users);
    }

    #[test]
    fn a_limited_user_keeps_its_token_and_no_older_copy_frees_it() {
        let mut users = Users::default();
        users.add(&new_id([0; 12]), &NewUser::new("ci", Role::Deploy), "ci", "ca", 0).unwrap();
        let mut older = users.clone();
        older.log_in("ci", None, "ca", 1).unwrap();
        let mut scope = Scope::default();
        scope.stacks.insert("shop".to_owned());
        users.limit("ci", &scope).unwrap();
        assert!(users.limit("ci", &scope).is_err());
        users.merge(&older);
        older.merge(&users);
        assert_eq!(older, users);
        assert_eq!(users.list("ca", 1)[0].state, State::Invited);
        assert_eq!(users.log_in("ci", None, "ca", 1).unwrap().1.terms.scope, Some(scope));
    }

    #[test]
    fn two_users_share_a_stack_but_no_prefix_of_volumes() {
        let mut users = Users::default();
        add_owner(&mut users, "a", "shop_eu").unwrap();
        add_owner(&mut users, "b", "shop_eu").unwrap();
        assert!(add_owner(&mut users, "c", "shop").unwrap_err().contains("shop_eu and shop"));
    }
}
