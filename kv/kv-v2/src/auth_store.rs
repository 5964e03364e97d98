//! The v2 API's own users, roles and permissions, stored as one record that is replaced as a whole. This module is
//! pure; `auth` serves it over HTTP.

use std::collections::BTreeMap;

use http::StatusCode;
use serde::{Deserialize, Serialize};

/// The name of the mandatory root user, and of the role that has all permissions.
const ROOT: &str = "root";
/// The role of anonymous clients.
const GUEST: &str = "guest";

/// A rejected change, with etcd's HTTP status and message.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct AuthError {
    pub(super) status: StatusCode,
    pub(super) message: String,
}

fn refuse<T>(status: StatusCode, text: String) -> Result<T, AuthError> {
    Err(AuthError { status, message: format!("auth: {text}") })
}

/// The users and roles of the v2 API, and whether its authentication is enabled.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct AuthStore {
    pub(super) enabled: bool,
    users: BTreeMap<String, User>,
    roles: BTreeMap<String, Role>,
}

/// A user, in the form that is both stored and used in etcd's JSON.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct User {
    pub(super) user: String,
    /// The password hash, which is never included in responses.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) password: String,
    #[serde(default)]
    pub(super) roles: Option<Vec<String>>,
}

/// A request to create or change a user.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct UserChange {
    pub(super) user: String,
    pub(super) password: String,
    roles: Option<Vec<String>>,
    grant: Vec<String>,
    revoke: Vec<String>,
}

/// A role, in the form that is both stored and used in etcd's JSON.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Role {
    role: String,
    #[serde(default)]
    permissions: Permissions,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct Permissions {
    #[serde(default)]
    kv: Patterns,
}

/// Key patterns. A trailing `*` matches all keys with that prefix.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct Patterns {
    #[serde(default)]
    read: Option<Vec<String>>,
    #[serde(default)]
    write: Option<Vec<String>>,
}

/// A request to create or change a role.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct RoleChange {
    pub(super) role: String,
    permissions: Permissions,
    grant: Option<Permissions>,
    revoke: Option<Permissions>,
}

/// A user with the full definition of each of its roles.
#[derive(Serialize)]
pub(super) struct Detailed {
    user: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    roles: Vec<Role>,
}

impl Patterns {
    fn is_empty(&self) -> bool {
        [&self.read, &self.write].iter().all(|list| list.as_ref().is_none_or(Vec::is_empty))
    }

    /// Returns whether the patterns allow access to `key`. With `whole`, they must also allow all keys below it.
    fn allow(&self, key: &str, writes: bool, whole: bool) -> bool {
        let list = if writes { &self.write } else { &self.read };
        list.iter().flatten().any(|pattern| match pattern.strip_suffix('*') {
            Some(prefix) => key.starts_with(prefix),
            None => !whole && key == pattern,
        })
    }
}

fn everything() -> Patterns {
    let all = || Some(vec!["/*".to_owned()]);
    Patterns { read: all(), write: all() }
}

/// Adds items to a sorted list. `twice` supplies the error for a duplicate.
fn grant(
    list: Option<&Vec<String>>,
    more: &[String],
    twice: impl Fn(&str) -> String,
) -> Result<Vec<String>, AuthError> {
    let mut list = list.cloned().unwrap_or_default();
    for one in more {
        if list.contains(one) {
            return refuse(StatusCode::CONFLICT, twice(one));
        }
        list.push(one.clone());
    }
    list.sort();
    Ok(list)
}

impl AuthStore {
    pub(super) fn user(&self, name: &str) -> Result<&User, AuthError> {
        match self.users.get(name) {
            Some(user) => Ok(user),
            None => refuse(StatusCode::NOT_FOUND, format!("User {name} does not exist.")),
        }
    }

    pub(super) fn role(&self, name: &str) -> Result<Role, AuthError> {
        if name == ROOT {
            return Ok(Role { role: ROOT.to_owned(), permissions: Permissions { kv: everything() } });
        }
        match self.roles.get(name) {
            Some(role) => Ok(role.clone()),
            None => refuse(StatusCode::NOT_FOUND, format!("Role {name} does not exist.")),
        }
    }

    pub(super) fn detailed(&self, user: &User) -> Detailed {
        let roles = user.roles.iter().flatten().filter_map(|name| self.role(name).ok()).collect();
        Detailed { user: user.user.clone(), roles }
    }

    pub(super) fn all_users(&self) -> Vec<Detailed> {
        self.users.values().map(|user| self.detailed(user)).collect()
    }

    pub(super) fn all_roles(&self) -> Vec<Role> {
        let mut names: Vec<&str> = self.roles.keys().map(String::as_str).chain([ROOT]).collect();
        names.sort_unstable();
        names.into_iter().filter_map(|name| self.role(name).ok()).collect()
    }

    /// Creates or changes a user. A new password must already be hashed. Returns the user and whether it was created.
    pub(super) fn put_user(&mut self, change: UserChange) -> Result<(User, bool), AuthError> {
        let UserChange { user: name, password, roles, grant: granted, revoke } = change;
        let has_roles = roles.as_ref().is_some_and(|roles| !roles.is_empty());
        let changes_roles = !granted.is_empty() || !revoke.is_empty();
        if has_roles && changes_roles {
            let text = "User JSON contains both roles and grant/revoke".to_owned();
            return Err(AuthError { status: StatusCode::BAD_REQUEST, message: text });
        }
        let Some(before) = self.users.get(&name).cloned() else {
            if changes_roles {
                return refuse(StatusCode::NOT_FOUND, format!("User {name} doesn't exist."));
            }
            if password.is_empty() {
                let text = format!("Cannot create user {name} with an empty password");
                return refuse(StatusCode::BAD_REQUEST, text);
            }
            let mut user = User { user: name.clone(), password, roles };
            if name == ROOT && !user.roles.iter().flatten().any(|role| role == ROOT) {
                user.roles.get_or_insert_default().push(ROOT.to_owned());
            }
            self.users.insert(name, user.clone());
            return Ok((user, true));
        };
        if has_roles {
            return refuse(StatusCode::CONFLICT, format!("User {name} already exists."));
        }
        let twice = |role: &str| format!("Granting duplicate role {role} for user {name}");
        let mut roles = grant(before.roles.as_ref(), &granted, twice)?;
        for role in revoke {
            let Some(at) = roles.iter().position(|known| *known == role) else {
                let text = format!("Revoking ungranted role {role} for user {name}");
                return refuse(StatusCode::CONFLICT, text);
            };
            roles.remove(at);
        }
        let password = if password.is_empty() { before.password.clone() } else { password };
        let user = User { user: name.clone(), password, roles: Some(roles) };
        if user == before {
            let text = "User not updated. Use grant/revoke/password to update the user.".to_owned();
            return refuse(StatusCode::BAD_REQUEST, text);
        }
        self.users.insert(name, user.clone());
        Ok((user, false))
    }

    pub(super) fn delete_user(&mut self, name: &str) -> Result<(), AuthError> {
        if self.enabled && name == ROOT {
            let text = "Cannot delete root user while auth is enabled.".to_owned();
            return refuse(StatusCode::FORBIDDEN, text);
        }
        match self.users.remove(name) {
            Some(_) => Ok(()),
            None => refuse(StatusCode::NOT_FOUND, format!("User {name} does not exist")),
        }
    }

    /// Creates or changes a role. Returns the role and whether it was created.
    pub(super) fn put_role(&mut self, change: RoleChange) -> Result<(Role, bool), AuthError> {
        let RoleChange { role: name, permissions, grant: granted, revoke } = change;
        if name == ROOT {
            return refuse(StatusCode::FORBIDDEN, format!("Cannot modify role {name}: is root role."));
        }
        let granted = granted.map(|it| it.kv).unwrap_or_default();
        let revoked = revoke.map(|it| it.kv).unwrap_or_default();
        if granted.is_empty() && revoked.is_empty() {
            if self.roles.contains_key(&name) {
                return refuse(StatusCode::CONFLICT, format!("Role {name} already exists."));
            }
            let role = Role { role: name.clone(), permissions };
            self.roles.insert(name, role.clone());
            return Ok((role, true));
        }
        if !permissions.kv.is_empty() {
            let text = "Role JSON contains both permissions and grant/revoke".to_owned();
            return Err(AuthError { status: StatusCode::BAD_REQUEST, message: text });
        }
        let Some(before) = self.roles.get(&name).cloned() else {
            return refuse(StatusCode::NOT_FOUND, format!("Role {name} doesn't exist."));
        };
        let merge =
            |kind: &str, list: &Option<Vec<String>>, more: Option<Vec<String>>, less: Option<Vec<String>>| {
                let twice = |pattern: &str| format!("Granting duplicate {kind} permission {pattern}");
                let mut list = grant(list.as_ref(), &more.unwrap_or_default(), twice)?;
                list.retain(|pattern| !less.iter().flatten().any(|gone| gone == pattern));
                Ok::<_, AuthError>(Some(list))
            };
        let kv = Patterns {
            read: merge("read", &before.permissions.kv.read, granted.read, revoked.read)?,
            write: merge("write", &before.permissions.kv.write, granted.write, revoked.write)?,
        };
        let role = Role { role: name.clone(), permissions: Permissions { kv } };
        if role == before {
            let text = "Role not updated. Use grant/revoke to update the role.".to_owned();
            return refuse(StatusCode::BAD_REQUEST, text);
        }
        self.roles.insert(name, role.clone());
        Ok((role, false))
    }

    pub(super) fn delete_role(&mut self, name: &str) -> Result<(), AuthError> {
        if name == ROOT {
            return refuse(StatusCode::FORBIDDEN, format!("Cannot modify role {name}: is root role."));
        }
        match self.roles.remove(name) {
            Some(_) => Ok(()),
            None => refuse(StatusCode::NOT_FOUND, format!("Role {name} doesn't exist.")),
        }
    }

    pub(super) fn enable(&mut self) -> Result<(), AuthError> {
        if self.enabled {
            return refuse(StatusCode::CONFLICT, "already enabled".to_owned());
        }
        if !self.users.contains_key(ROOT) {
            let text = "No root user available, please create one".to_owned();
            return refuse(StatusCode::CONFLICT, text);
        }
        // Anonymous clients keep their access to all keys until the guest role is changed.
        let guest = || Role { role: GUEST.to_owned(), permissions: Permissions { kv: everything() } };
        self.roles.entry(GUEST.to_owned()).or_insert_with(guest);
        self.enabled = true;
        Ok(())
    }

    pub(super) fn disable(&mut self) -> Result<(), AuthError> {
        if !self.enabled {
            return refuse(StatusCode::CONFLICT, "already disabled".to_owned());
        }
        self.enabled = false;
        Ok(())
    }

    /// Returns whether a user may do everything.
    pub(super) fn is_root(&self, user: Option<&User>) -> bool {
        user.is_some_and(|user| user.roles.iter().flatten().any(|role| role == ROOT))
    }

    /// Returns whether a user or an anonymous client may access `key`. With `whole`, this includes all keys below it.
    pub(super) fn may(&self, user: Option<&User>, key: &str, writes: bool, whole: bool) -> bool {
        let allows = |name: &str, whole| {
            self.role(name).is_ok_and(|role| name == ROOT || role.permissions.kv.allow(key, writes, whole))
        };
        match user {
            Some(user) => user.roles.iter().flatten().any(|role| allows(role, whole)),
            None => allows(GUEST, false),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user(text: &str) -> UserChange {
        serde_json::from_str(text).expect("JSON")
    }

    fn role(text: &str) -> RoleChange {
        serde_json::from_str(text).expect("JSON")
    }

    #[test]
    fn users_get_what_their_roles_grant() {
        let mut store = AuthStore::default();
        assert_eq!(store.enable().expect_err("no root").status, StatusCode::CONFLICT);
        store.put_user(user(r#"{"user": "root", "password": "a"}"#)).expect("made");
        let (made, new) = store.put_user(user(r#"{"user": "ann", "password": "b"}"#)).expect("made");
        assert!(new && made.roles.is_none());
        let change = r#"{"role": "r", "permissions": {"kv": {"read": ["/a/*", "/b"]}}}"#;
        store.put_role(role(change)).expect("made");
        let grant = r#"{"user": "ann", "grant": ["r"]}"#;
        store.put_user(user(grant)).expect("granted");
        let twice = store.put_user(user(grant)).expect_err("twice");
        assert!(twice.message.contains("duplicate role r"), "{}", twice.message);
        store.enable().expect("there is a root");

        let ann = store.user("ann").expect("there").clone();
        let may = |key, writes, whole| store.may(Some(&ann), key, writes, whole);
        assert!(may("/a/1", false, false) && may("/a/1", false, true) && may("/b", false, false));
        assert!(!may("/a/1", true, false) && !may("/b", false, true) && !may("/c", false, false));
        assert!(store.may(store.user("root").ok(), "/c", true, true));
        assert!(store.may(None, "/c", true, false), "guests may go on");
        let revoke = r#"{"role": "guest", "revoke": {"kv": {"write": ["/*"]}}}"#;
        store.put_role(role(revoke)).expect("revoked");
        assert!(store.may(None, "/c", false, false) && !store.may(None, "/c", true, false));
        assert!(store.delete_user("root").is_err() && store.delete_role("root").is_err());
    }
}
