//! Stores and changes users, roles and tokens. The `rights` module checks permissions. Passwords arrive hashed, and
//! callers are already authenticated.
//!
//! A read is authorized against the state that it reads, and a write against the state that it is applied to. A
//! concurrent change of roles therefore cannot be missed. Tokens are part of the replicated state, so every member
//! knows them. They are stored as hashes, so a snapshot does not reveal them.

use std::io;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use kv_api::{
    ErrorKind,
    authpb::{Permission, Role, User},
    etcdserverpb::{
        AuthRoleGrantPermissionRequest, AuthRoleRevokePermissionRequest, AuthUserAddRequest,
        AuthUserChangePasswordRequest, AuthUserGrantRoleRequest, AuthUserRevokeRoleRequest,
    },
    internal::{AuthChange, Token, auth_change::Change},
};
use prost::Message;

use crate::{
    OpError, State, View,
    layout::{self, ROLE, TOKEN, USER},
};

/// The name of the mandatory root user, and of the role that has all permissions.
pub(crate) const ROOT: &str = "root";
/// The number of tokens that are checked for expiry whenever a token is issued.
const SWEPT: usize = 16;

/// Whether authentication is enabled, and the auth revision, which counts changes to users and roles.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Auth {
    pub enabled: bool,
    pub revision: u64,
}

impl Auth {
    const NAME: &str = "auth";

    pub(crate) fn read(stored: Option<Bytes>) -> io::Result<Self> {
        let Some(mut bytes) = stored else { return Ok(Self { enabled: false, revision: 1 }) };
        match (bytes.try_get_u8(), bytes.try_get_u64()) {
            (Ok(enabled), Ok(revision)) => Ok(Self { enabled: enabled == 1, revision }),
            _ => Err(layout::damaged("auth")),
        }
    }

    pub(crate) fn key() -> Bytes {
        layout::meta(Self::NAME)
    }
}

impl State {
    pub(crate) fn auth_change(&mut self, change: &AuthChange, time_ms: i64) -> Result<(), OpError> {
        match &change.change {
            Some(Change::Enable(_)) => self.auth_enable(),
            Some(Change::Disable(_)) => self.auth_disable(),
            Some(Change::UserAdd(request)) => self.user_add(request),
            Some(Change::UserDelete(request)) => self.user_delete(&request.name),
            Some(Change::UserChangePassword(request)) => self.user_change_password(request),
            Some(Change::UserGrantRole(request)) => self.user_grant_role(request),
            Some(Change::UserRevokeRole(request)) => self.user_revoke_role(request),
            Some(Change::RoleAdd(request)) => self.role_add(&request.name),
            Some(Change::RoleDelete(request)) => self.role_delete(&request.role),
            Some(Change::RoleGrantPermission(request)) => self.role_grant_permission(request),
            Some(Change::RoleRevokePermission(request)) => self.role_revoke_permission(request),
            Some(Change::LogIn(token)) => self.log_in(token, time_ms),
            Some(Change::Renew(token)) => {
                if self.view.get(&token_key(&token.id))?.is_some() {
                    self.set_token(token);
                }
                Ok(())
            }
            None => Err(ErrorKind::InvalidAuthMgmt.into()),
        }
    }

    pub(crate) fn set_auth(&mut self, auth: Auth) {
        self.view.auth = auth;
        let mut bytes = BytesMut::with_capacity(9);
        bytes.put_u8(u8::from(auth.enabled));
        bytes.put_u64(auth.revision);
        self.set(Auth::key(), bytes.freeze());
    }

    /// Records a change to users or roles, after which callers must be authenticated again.
    fn auth_changed(&mut self) {
        let auth = self.view.auth;
        self.set_auth(Auth { revision: auth.revision + 1, ..auth });
    }

    fn auth_enable(&mut self) -> Result<(), OpError> {
        let root = self.view.user(ROOT)?.ok_or(ErrorKind::RootUserNotExist)?;
        if !root.roles.iter().any(|role| role == ROOT) {
            return Err(ErrorKind::RootRoleNotExist.into());
        }
        self.set_auth(Auth { enabled: true, ..self.view.auth });
        Ok(())
    }

    fn auth_disable(&mut self) -> Result<(), OpError> {
        if self.view.auth.enabled {
            self.forget_tokens(|_| true)?;
            self.set_auth(Auth { enabled: false, revision: self.view.auth.revision + 1 });
        }
        Ok(())
    }

    fn set_user(&mut self, user: &User) {
        self.set(layout::table(USER, &[&user.name]), user.encode_to_vec().into());
        self.auth_changed();
    }

    fn user_add(&mut self, request: &AuthUserAddRequest) -> Result<(), OpError> {
        if request.name.is_empty() {
            return Err(ErrorKind::UserEmpty.into());
        }
        if self.view.user(&request.name)?.is_some() {
            return Err(ErrorKind::UserAlreadyExist.into());
        }
        self.set_user(&User {
            name: request.name.clone().into(),
            password: request.hashed_password.clone().into(),
            roles: Vec::new(),
            options: request.options,
        });
        Ok(())
    }

    fn user_delete(&mut self, name: &str) -> Result<(), OpError> {
        if self.view.auth.enabled && name == ROOT {
            return Err(ErrorKind::InvalidAuthMgmt.into());
        }
        self.view.user(name)?.ok_or(ErrorKind::UserNotFound)?;
        self.unset(layout::table(USER, &[name.as_bytes()]));
        self.forget_tokens(|user| user == name)?;
        self.auth_changed();
        Ok(())
    }

    fn user_change_password(&mut self, request: &AuthUserChangePasswordRequest) -> Result<(), OpError> {
        let user = self.view.user(&request.name)?.ok_or(ErrorKind::UserNotFound)?;
        self.forget_tokens(|name| name == request.name)?;
        self.set_user(&User { password: request.hashed_password.clone().into(), ..user });
        Ok(())
    }

    fn user_grant_role(&mut self, request: &AuthUserGrantRoleRequest) -> Result<(), OpError> {
        let mut user = self.view.user(&request.user)?.ok_or(ErrorKind::UserNotFound)?;
        if request.role != ROOT {
            self.view.role(&request.role)?.ok_or(ErrorKind::RoleNotFound)?;
        }
        if let Err(at) = user.roles.binary_search(&request.role) {
            user.roles.insert(at, request.role.clone());
            self.set_user(&user);
        }
        Ok(())
    }

    fn user_revoke_role(&mut self, request: &AuthUserRevokeRoleRequest) -> Result<(), OpError> {
        if self.view.auth.enabled && request.name == ROOT && request.role == ROOT {
            return Err(ErrorKind::InvalidAuthMgmt.into());
        }
        let mut user = self.view.user(&request.name)?.ok_or(ErrorKind::UserNotFound)?;
        let at = user.roles.binary_search(&request.role).map_err(|_| ErrorKind::RoleNotGranted)?;
        user.roles.remove(at);
        self.set_user(&user);
        Ok(())
    }

    fn set_role(&mut self, role: &Role) {
        self.set(layout::table(ROLE, &[&role.name]), role.encode_to_vec().into());
        self.auth_changed();
    }

    fn role_add(&mut self, name: &str) -> Result<(), OpError> {
        if name.is_empty() {
            return Err(ErrorKind::RoleEmpty.into());
        }
        if self.view.role(name)?.is_some() {
            return Err(ErrorKind::RoleAlreadyExist.into());
        }
        self.set_role(&Role { name: name.to_owned().into(), key_permission: Vec::new() });
        Ok(())
    }

    fn role_delete(&mut self, name: &str) -> Result<(), OpError> {
        if self.view.auth.enabled && name == ROOT {
            return Err(ErrorKind::InvalidAuthMgmt.into());
        }
        self.view.role(name)?.ok_or(ErrorKind::RoleNotFound)?;
        self.unset(layout::table(ROLE, &[name.as_bytes()]));
        for mut user in self.view.users()? {
            if user.roles.iter().any(|role| role == name) {
                user.roles.retain(|role| role != name);
                self.set_user(&user);
            }
        }
        self.auth_changed();
        Ok(())
    }

    fn role_grant_permission(&mut self, request: &AuthRoleGrantPermissionRequest) -> Result<(), OpError> {
        let permission = request.perm.as_ref().ok_or(ErrorKind::PermissionNotGiven)?;
        let Permission { key, range_end, .. } = permission;
        if key.is_empty() || !range_end.is_empty() && range_end.as_ref() != [0] && range_end <= key {
            return Err(ErrorKind::InvalidAuthMgmt.into());
        }
        let mut role = self.view.role(&request.name)?.ok_or(ErrorKind::RoleNotFound)?;
        role.key_permission.retain(|other| (&other.key, &other.range_end) != (key, range_end));
        let at = role.key_permission.partition_point(|other| other.key <= key);
        role.key_permission.insert(at, permission.clone());
        self.set_role(&role);
        Ok(())
    }

    fn role_revoke_permission(&mut self, request: &AuthRoleRevokePermissionRequest) -> Result<(), OpError> {
        let mut role = self.view.role(&request.role)?.ok_or(ErrorKind::RoleNotFound)?;
        let before = role.key_permission.len();
        role.key_permission.retain(|other| other.key != request.key || other.range_end != request.range_end);
        if role.key_permission.len() == before {
            return Err(ErrorKind::PermissionNotGranted.into());
        }
        self.set_role(&role);
        Ok(())
    }

    fn log_in(&mut self, token: &Token, time_ms: i64) -> Result<(), OpError> {
        if !self.view.auth.enabled {
            return Err(ErrorKind::AuthNotEnabled.into());
        }
        if token.auth_revision != self.view.auth.revision {
            return Err(ErrorKind::AuthOldRevision.into());
        }
        // Remove expired tokens among the few that follow the new token in key order. Ids are random, so every expired
        // token is reached eventually.
        let next = self.view.scan(&token_key(&token.id), &[TOKEN + 1])?.take(SWEPT);
        let next = next.collect::<io::Result<Vec<_>>>()?;
        for (key, value) in next {
            if decode_token(&value)?.1 <= time_ms {
                self.unset(key);
            }
        }
        self.set_token(token);
        Ok(())
    }

    fn set_token(&mut self, token: &Token) {
        let mut value = BytesMut::with_capacity(8 + token.user.len());
        value.put_i64(token.ends_ms);
        value.put_slice(token.user.as_bytes());
        self.set(token_key(&token.id), value.freeze());
    }

    fn forget_tokens(&mut self, of: impl Fn(&str) -> bool) -> io::Result<()> {
        let all = self.view.scan(&[TOKEN], &[TOKEN + 1])?.collect::<io::Result<Vec<_>>>()?;
        for (key, value) in all {
            if of(&decode_token(&value)?.0) {
                self.unset(key);
            }
        }
        Ok(())
    }
}

impl View {
    /// Returns the authentication status.
    #[must_use]
    pub fn auth(&self) -> Auth {
        self.auth
    }

    /// Returns the user of this name.
    ///
    /// # Errors
    /// Fails if the storage fails.
    pub fn user(&self, name: &str) -> io::Result<Option<User>> {
        self.get(&layout::table(USER, &[name.as_bytes()]))?.map(|bytes| decode(&bytes)).transpose()
    }

    /// Returns all users, by name.
    ///
    /// # Errors
    /// Fails if the storage fails.
    pub fn users(&self) -> io::Result<Vec<User>> {
        self.scan(&[USER], &[USER + 1])?.map(|entry| decode(&entry?.1)).collect()
    }

    /// Returns the role of this name.
    ///
    /// # Errors
    /// Fails if the storage fails.
    pub fn role(&self, name: &str) -> io::Result<Option<Role>> {
        self.get(&layout::table(ROLE, &[name.as_bytes()]))?.map(|bytes| decode(&bytes)).transpose()
    }

    /// Returns all roles, by name.
    ///
    /// # Errors
    /// Fails if the storage fails.
    pub fn roles(&self) -> io::Result<Vec<Role>> {
        self.scan(&[ROLE], &[ROLE + 1])?.map(|entry| decode(&entry?.1)).collect()
    }

    /// Returns a token's user and its expiry time in milliseconds since 1970.
    ///
    /// # Errors
    /// Fails if the storage fails.
    pub fn token(&self, id: &[u8]) -> io::Result<Option<(String, i64)>> {
        self.get(&token_key(id))?.map(|value| decode_token(&value)).transpose()
    }
}

fn token_key(id: &[u8]) -> Bytes {
    layout::table(TOKEN, &[id])
}

fn decode_token(value: &Bytes) -> io::Result<(String, i64)> {
    let mut rest = value.clone();
    let ends = rest.try_get_i64().map_err(|_| layout::damaged("token"))?;
    Ok((String::from_utf8_lossy(&rest).into_owned(), ends))
}

fn decode<M: Message + Default>(bytes: &Bytes) -> io::Result<M> {
    M::decode(bytes.clone()).map_err(|_| layout::damaged("user or role"))
}

#[cfg(test)]
mod tests;
