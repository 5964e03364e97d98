//! The Auth service: users, roles, and tokens for passwords. Passwords are hashed here, before the log sees them.

use std::sync::Arc;

use kv_api::{
    ErrorKind,
    authpb::UserAddOptions,
    etcdserverpb::{
        AuthDisableRequest, AuthDisableResponse, AuthEnableRequest, AuthEnableResponse, AuthRoleAddRequest,
        AuthRoleAddResponse, AuthRoleDeleteRequest, AuthRoleDeleteResponse, AuthRoleGetRequest,
        AuthRoleGetResponse, AuthRoleGrantPermissionRequest, AuthRoleGrantPermissionResponse,
        AuthRoleListRequest, AuthRoleListResponse, AuthRoleRevokePermissionRequest,
        AuthRoleRevokePermissionResponse, AuthStatusRequest, AuthStatusResponse, AuthUserAddRequest,
        AuthUserAddResponse, AuthUserChangePasswordRequest, AuthUserChangePasswordResponse,
        AuthUserDeleteRequest, AuthUserDeleteResponse, AuthUserGetRequest, AuthUserGetResponse,
        AuthUserGrantRoleRequest, AuthUserGrantRoleResponse, AuthUserListRequest, AuthUserListResponse,
        AuthUserRevokeRoleRequest, AuthUserRevokeRoleResponse, AuthenticateRequest, AuthenticateResponse,
        ResponseHeader, auth_server,
    },
    internal::{AuthChange, auth_change::Change, op},
};
use kv_core::View;
use tonic::{Request, Response, Status};

use super::storage;
use crate::{
    Core,
    callers::{Credentials, now_ms},
};

/// The maximum number of attempts at one login. The password is checked again if users or roles changed during an
/// attempt.
const TRIES: usize = 5;

pub(crate) struct Users {
    pub(crate) core: Arc<Core>,
}

impl Users {
    /// Applies a change on behalf of the caller, and returns the response header.
    async fn change(
        &self,
        credentials: &Credentials,
        change: Change,
    ) -> Result<Option<ResponseHeader>, Status> {
        self.core.propose_as(credentials, op::Op::Auth(AuthChange { change: Some(change) })).await?;
        Ok(self.core.header_now())
    }

    /// Returns a view of the state if the caller has all permissions.
    async fn view(&self, credentials: &Credentials) -> Result<View, Status> {
        let view = self.core.view(false).await?;
        self.core.authorize(&view, credentials, |rights| rights.everything()).await?;
        Ok(view)
    }

    async fn hash(&self, password: String) -> Result<String, Status> {
        let cost = self.core.config.bcrypt_cost;
        let hash = tokio::task::spawn_blocking(move || bcrypt::hash(password, cost)).await;
        hash.ok().and_then(Result::ok).ok_or_else(|| Status::internal("could not hash the password"))
    }
}

fn has_no_password(options: Option<&UserAddOptions>) -> bool {
    options.is_some_and(|options| options.no_password)
}

#[tonic::async_trait]
impl auth_server::Auth for Users {
    async fn auth_enable(
        &self,
        request: Request<AuthEnableRequest>,
    ) -> Result<Response<AuthEnableResponse>, Status> {
        let header = self.change(&Credentials::by(&request), Change::Enable(request.into_inner())).await?;
        Ok(Response::new(AuthEnableResponse { header }))
    }

    async fn auth_disable(
        &self,
        request: Request<AuthDisableRequest>,
    ) -> Result<Response<AuthDisableResponse>, Status> {
        let header = self.change(&Credentials::by(&request), Change::Disable(request.into_inner())).await?;
        Ok(Response::new(AuthDisableResponse { header }))
    }

    async fn auth_status(
        &self,
        request: Request<AuthStatusRequest>,
    ) -> Result<Response<AuthStatusResponse>, Status> {
        let auth = self.view(&Credentials::by(&request)).await?.auth();
        let header = self.core.header_now();
        Ok(Response::new(AuthStatusResponse { header, enabled: auth.enabled, auth_revision: auth.revision }))
    }

    async fn authenticate(
        &self,
        request: Request<AuthenticateRequest>,
    ) -> Result<Response<AuthenticateResponse>, Status> {
        let AuthenticateRequest { name, password } = request.into_inner();
        for _ in 0..TRIES {
            let view = self.core.view(false).await?;
            let auth = view.auth();
            if !auth.enabled {
                return Err(ErrorKind::AuthNotEnabled.into());
            }
            let user = view.user(&name).map_err(storage)?.ok_or(ErrorKind::AuthFailed)?;
            let hash = String::from_utf8_lossy(&user.password).into_owned();
            let password = password.clone();
            let right = tokio::task::spawn_blocking(move || bcrypt::verify(password, &hash));
            if !right.await.is_ok_and(|right| right.unwrap_or(false)) {
                return Err(ErrorKind::AuthFailed.into());
            }
            if let Some(jwt) = &self.core.config.jwt {
                let token = jwt
                    .make(&name, auth.revision, now_ms())
                    .ok_or_else(|| Status::unknown("auth: token signing attempted with verify-only key"))?;
                return Ok(Response::new(AuthenticateResponse { header: self.core.header_now(), token }));
            }
            match self.core.log_in(name.clone(), auth.revision).await {
                Err(ErrorKind::AuthOldRevision) => {}
                token => {
                    let header = self.core.header_now();
                    let token = token?;
                    return Ok(Response::new(AuthenticateResponse { header, token }));
                }
            }
        }
        Err(ErrorKind::AuthOldRevision.into())
    }

    async fn user_list(
        &self,
        request: Request<AuthUserListRequest>,
    ) -> Result<Response<AuthUserListResponse>, Status> {
        let users = self.view(&Credentials::by(&request)).await?.users().map_err(storage)?;
        let users = users.iter().map(|user| String::from_utf8_lossy(&user.name).into_owned()).collect();
        Ok(Response::new(AuthUserListResponse { header: self.core.header_now(), users }))
    }

    async fn role_list(
        &self,
        request: Request<AuthRoleListRequest>,
    ) -> Result<Response<AuthRoleListResponse>, Status> {
        let roles = self.view(&Credentials::by(&request)).await?.roles().map_err(storage)?;
        let roles = roles.iter().map(|role| String::from_utf8_lossy(&role.name).into_owned()).collect();
        Ok(Response::new(AuthRoleListResponse { header: self.core.header_now(), roles }))
    }

    async fn user_add(
        &self,
        request: Request<AuthUserAddRequest>,
    ) -> Result<Response<AuthUserAddResponse>, Status> {
        let credentials = Credentials::by(&request);
        let mut request = request.into_inner();
        let password = std::mem::take(&mut request.password);
        request.hashed_password = match has_no_password(request.options.as_ref()) {
            true => String::new(),
            false => self.hash(password).await?,
        };
        let header = self.change(&credentials, Change::UserAdd(request)).await?;
        Ok(Response::new(AuthUserAddResponse { header }))
    }

    async fn user_get(
        &self,
        request: Request<AuthUserGetRequest>,
    ) -> Result<Response<AuthUserGetResponse>, Status> {
        let credentials = Credentials::by(&request);
        let view = self.core.view(false).await?;
        let name = request.into_inner().name;
        // Users may read their own record.
        if self.core.caller(&credentials).await?.name != name {
            self.core.authorize(&view, &credentials, |rights| rights.everything()).await?;
        }
        let roles = view.user(&name).map_err(storage)?.ok_or(ErrorKind::UserNotFound)?.roles;
        Ok(Response::new(AuthUserGetResponse { header: self.core.header_now(), roles }))
    }

    async fn user_delete(
        &self,
        request: Request<AuthUserDeleteRequest>,
    ) -> Result<Response<AuthUserDeleteResponse>, Status> {
        let header =
            self.change(&Credentials::by(&request), Change::UserDelete(request.into_inner())).await?;
        Ok(Response::new(AuthUserDeleteResponse { header }))
    }

    async fn user_change_password(
        &self,
        request: Request<AuthUserChangePasswordRequest>,
    ) -> Result<Response<AuthUserChangePasswordResponse>, Status> {
        let credentials = Credentials::by(&request);
        let mut request = request.into_inner();
        request.hashed_password = self.hash(std::mem::take(&mut request.password)).await?;
        let header = self.change(&credentials, Change::UserChangePassword(request)).await?;
        Ok(Response::new(AuthUserChangePasswordResponse { header }))
    }

    async fn user_grant_role(
        &self,
        request: Request<AuthUserGrantRoleRequest>,
    ) -> Result<Response<AuthUserGrantRoleResponse>, Status> {
        let header =
            self.change(&Credentials::by(&request), Change::UserGrantRole(request.into_inner())).await?;
        Ok(Response::new(AuthUserGrantRoleResponse { header }))
    }

    async fn user_revoke_role(
        &self,
        request: Request<AuthUserRevokeRoleRequest>,
    ) -> Result<Response<AuthUserRevokeRoleResponse>, Status> {
        let header =
            self.change(&Credentials::by(&request), Change::UserRevokeRole(request.into_inner())).await?;
        Ok(Response::new(AuthUserRevokeRoleResponse { header }))
    }

    async fn role_add(
        &self,
        request: Request<AuthRoleAddRequest>,
    ) -> Result<Response<AuthRoleAddResponse>, Status> {
        let header = self.change(&Credentials::by(&request), Change::RoleAdd(request.into_inner())).await?;
        Ok(Response::new(AuthRoleAddResponse { header }))
    }

    async fn role_get(
        &self,
        request: Request<AuthRoleGetRequest>,
    ) -> Result<Response<AuthRoleGetResponse>, Status> {
        let credentials = Credentials::by(&request);
        let view = self.core.view(false).await?;
        let name = request.into_inner().role;
        // Users may read the roles they have.
        let caller = view.user(&self.core.caller(&credentials).await?.name).map_err(storage)?;
        if !caller.is_some_and(|user| user.roles.contains(&name)) {
            self.core.authorize(&view, &credentials, |rights| rights.everything()).await?;
        }
        let perm = view.role(&name).map_err(storage)?.ok_or(ErrorKind::RoleNotFound)?.key_permission;
        Ok(Response::new(AuthRoleGetResponse { header: self.core.header_now(), perm }))
    }

    async fn role_delete(
        &self,
        request: Request<AuthRoleDeleteRequest>,
    ) -> Result<Response<AuthRoleDeleteResponse>, Status> {
        let header =
            self.change(&Credentials::by(&request), Change::RoleDelete(request.into_inner())).await?;
        Ok(Response::new(AuthRoleDeleteResponse { header }))
    }

    async fn role_grant_permission(
        &self,
        request: Request<AuthRoleGrantPermissionRequest>,
    ) -> Result<Response<AuthRoleGrantPermissionResponse>, Status> {
        let header = self
            .change(&Credentials::by(&request), Change::RoleGrantPermission(request.into_inner()))
            .await?;
        Ok(Response::new(AuthRoleGrantPermissionResponse { header }))
    }

    async fn role_revoke_permission(
        &self,
        request: Request<AuthRoleRevokePermissionRequest>,
    ) -> Result<Response<AuthRoleRevokePermissionResponse>, Status> {
        let header = self
            .change(&Credentials::by(&request), Change::RoleRevokePermission(request.into_inner()))
            .await?;
        Ok(Response::new(AuthRoleRevokePermissionResponse { header }))
    }
}
