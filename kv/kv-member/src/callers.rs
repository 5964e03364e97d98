//! Authenticates and authorizes clients. A client identifies its user by a token obtained with a password, or by its
//! certificate. Permissions (`kv_core::Rights`) are checked against the state that answers the request, so a write is
//! checked when it is applied. Certificate restrictions (`kv_config::CertRules`) are checked first and apply to every
//! user.

use std::{
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use http::HeaderMap;
use kv_api::{
    ErrorKind,
    internal::{Asked, AuthChange, Op, Token, auth_change::Change, op, reply},
};
use kv_config::{Restrictions, Scope};
use kv_core::{Caller, OpError, Restriction, Rights, View};
use rand::{RngExt as _, distr::Alphanumeric};
use sha2::{Digest as _, Sha256};
use tonic::{Request, Status};

use crate::{Core, audit::ClusterUser, grpc::refused};

/// The headers that carry a token, for gRPC clients and gateway clients respectively.
const HEADERS: [&str; 2] = ["token", "authorization"];
/// The maximum number of attempts when users or roles change during a request.
const TRIES: usize = 5;
const RETRY_DELAY: Duration = Duration::from_millis(10);

/// The common name of a connection's certificate, attached to each of its requests.
#[derive(Debug, Clone)]
pub struct CommonName(pub Arc<str>);

/// The credentials that identify a caller.
#[derive(Debug, Clone, Default)]
pub struct Credentials {
    token: Option<String>,
    name: Option<CommonName>,
    restrictions: Option<Restrictions>,
    cluster_user: Option<ClusterUser>,
}

impl Credentials {
    pub(crate) fn by<T>(request: &Request<T>) -> Self {
        let headers: &HeaderMap = request.metadata().as_ref();
        let token = HEADERS.iter().find_map(|name| headers.get(*name)?.to_str().ok());
        Self {
            token: token.map(|token| token.strip_prefix("Bearer ").unwrap_or(token).to_owned()),
            name: request.extensions().get().cloned(),
            cluster_user: request.extensions().get().cloned(),
            restrictions: request.extensions().get().cloned(),
        }
    }

    /// Creates the credentials of an already authenticated user. An empty name means anonymous.
    pub fn user(name: &str) -> Self {
        Self {
            token: None,
            name: if name.is_empty() { None } else { Some(CommonName(name.into())) },
            restrictions: None,
            cluster_user: None,
        }
    }

    /// Runs the check `allows` for each of the certificate's restrictions.
    fn within(&self, allows: impl Fn(&Restriction) -> Result<(), OpError>) -> Result<(), Status> {
        let mut restrictions = self.restrictions.iter().flat_map(|all| all.keys.iter());
        restrictions.try_for_each(allows).map_err(refused)
    }

    /// Returns the caller's rights under a restriction. Unless the caller is an application, it is also denied the
    /// store's closed prefixes, which exist to protect applications' keys. An application is exempt because it is
    /// already limited to its own prefix.
    fn rights<'v>(&self, view: &'v View, restriction: &'v Restriction) -> Rights<'v> {
        let rights = view.rights_within(restriction);
        if self.application().is_some() { rights } else { rights.without_closed_prefixes() }
    }

    fn application(&self) -> Option<&Scope> {
        self.restrictions.as_ref()?.application.as_deref()
    }

    /// Returns a random id for a lease of this caller.
    pub(crate) fn new_lease_id(&self) -> i64 {
        let random = (rand::random::<i64>() & i64::MAX) | 1;
        self.application().map_or(random, |scope| scope.own_lease(random))
    }

    /// Fails if the caller is an application that does not own the lease.
    pub(crate) fn check_lease(&self, id: i64) -> Result<(), Status> {
        self.application().map_or(Ok(()), |scope| scope.check_lease(id)).map_err(refused)
    }

    /// Refuses a caller that is restricted by its certificate.
    pub(crate) fn unrestricted(&self) -> Result<(), Status> {
        self.within(|restriction| Err(restriction.no_administration()))
    }
}

/// Returns the wall clock, in milliseconds since 1970.
pub fn now_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as i64
}

fn id(token: &str) -> Vec<u8> {
    Sha256::digest(token).to_vec()
}

impl Core {
    /// Issues a token to a user whose password was checked at this revision of users and roles.
    pub(crate) async fn log_in(&self, user: String, auth_revision: u64) -> Result<String, ErrorKind> {
        let token: String = rand::rng().sample_iter(Alphanumeric).take(32).map(char::from).collect();
        let ends_ms = now_ms() + self.token_life();
        let change = Change::LogIn(Token { id: id(&token).into(), user, ends_ms, auth_revision });
        self.propose(op::Op::Auth(AuthChange { change: Some(change) })).await?;
        Ok(token)
    }

    fn token_life(&self) -> i64 {
        self.config.token_life.as_millis() as i64
    }

    /// Identifies the caller in `view`. The caller is anonymous if authentication is disabled or it has no credentials.
    fn known(&self, view: &View, credentials: &Credentials) -> Result<Caller, OpError> {
        let auth = view.auth();
        let token = match (&credentials.token, &credentials.name) {
            _ if !auth.enabled => return Ok(Caller::default()),
            (Some(token), _) => token,
            (None, Some(name)) => return Ok(Caller { name: name.0.to_string(), revision: auth.revision }),
            (None, None) => return Ok(Caller::default()),
        };
        if let Some(jwt) = &self.config.jwt {
            let (name, revision) = jwt.read(token, now_ms()).ok_or(ErrorKind::InvalidAuthToken)?;
            return Ok(Caller { name, revision });
        }
        let id = id(token);
        let (name, ends_ms) = view.token(&id)?.ok_or(ErrorKind::InvalidAuthToken)?;
        let left = ends_ms - now_ms();
        if left <= 0 {
            return Err(ErrorKind::InvalidAuthToken.into());
        }
        // Using a token extends its life. The renewal must reach all members through the log, so it is proposed only
        // once a tenth of that life has passed.
        if left < self.token_life() * 9 / 10 {
            let ends_ms = now_ms() + self.token_life();
            let token = Token { id: id.into(), user: name.clone(), ends_ms, auth_revision: auth.revision };
            let change = AuthChange { change: Some(Change::Renew(token)) };
            let node = self.node.clone();
            tokio::spawn(async move { node.propose(Op { op: Some(op::Op::Auth(change)) }).await });
        }
        Ok(Caller { name, revision: auth.revision })
    }

    /// Identifies the caller. If the token is unknown, catches up with the cluster and tries again, because a new token
    /// may not have been replicated to this member yet.
    pub(crate) async fn caller(&self, credentials: &Credentials) -> Result<Caller, Status> {
        match self.known(&self.node.view(), credentials) {
            Err(OpError::Refused(ErrorKind::InvalidAuthToken)) => {
                self.known(&self.node.linearizable().await?, credentials).map_err(refused)
            }
            known => known.map_err(refused),
        }
    }

    /// Checks that the caller may read the requested part of the state.
    pub(crate) async fn authorize(
        &self,
        view: &View,
        credentials: &Credentials,
        authorize: impl Fn(&Rights<'_>) -> Result<(), OpError>,
    ) -> Result<(), Status> {
        credentials.within(|restriction| authorize(&credentials.rights(view, restriction)))?;
        if !view.auth().enabled {
            return Ok(());
        }
        let caller = self.caller(credentials).await?;
        view.rights(&caller).and_then(|rights| authorize(&rights)).map_err(refused)
    }

    /// Authorizes like [`Core::authorize`] if `--strict-auth` is set. Used for calls that etcd before 3.5.28 serves
    /// without a token.
    pub(crate) async fn authorize_if_strict(
        &self,
        view: &View,
        credentials: &Credentials,
        authorize: impl Fn(&Rights<'_>) -> Result<(), OpError>,
    ) -> Result<(), Status> {
        if self.config.tuning.strict_auth {
            return self.authorize(view, credentials, authorize).await;
        }
        credentials.within(|restriction| authorize(&credentials.rights(view, restriction)))
    }

    /// Refuses an anonymous caller where authentication is required.
    pub(crate) async fn require_authenticated(&self, credentials: &Credentials) -> Result<(), Status> {
        self.authorize_if_strict(&self.node.view(), credentials, |_| Ok(())).await
    }

    /// Refuses a caller without the root role.
    pub(crate) async fn root(&self, credentials: &Credentials) -> Result<(), Status> {
        self.authorize(&self.node.view(), credentials, |rights| rights.everything()).await
    }

    /// Performs an operation for a caller. Its permissions are checked when it is applied.
    pub async fn propose_as(&self, credentials: &Credentials, op: op::Op) -> Result<reply::Reply, Status> {
        if let Some(scope) = credentials.application() {
            scope.check_leases(&op).map_err(refused)?;
            self.check_reserve(&op)?;
        }
        if credentials.restrictions.is_some() {
            // The list of a lease's keys must not be stale.
            let view = self.view(!matches!(op, op::Op::LeaseRevoke(_))).await?;
            credentials.within(|restriction| credentials.rights(&view, restriction).operation(&op))?;
        }
        if let Some(user) = &credentials.cluster_user {
            user.report_keys(&op);
        }
        // Authentication is usually off, and then the state need not be read.
        match (&credentials.token, &credentials.name) {
            (None, None) => return Ok(self.propose(op).await?),
            (None, Some(_)) => match self.propose(op.clone()).await {
                Err(ErrorKind::UserEmpty) => {}
                answer => return Ok(answer?),
            },
            (Some(_), _) => {}
        }
        let mut error = ErrorKind::AuthOldRevision;
        for _ in 0..TRIES {
            let Caller { name: user, revision: auth_revision } = self.caller(credentials).await?;
            let requested = match auth_revision {
                0 => op.clone(),
                _ => {
                    let op = Some(Box::new(Op { op: Some(op.clone()) }));
                    op::Op::Asked(Box::new(Asked { user, auth_revision, op }))
                }
            };
            match self.propose(requested).await {
                // A JWT carries a fixed auth revision, so a retry would fail in the same way.
                Err(kind @ ErrorKind::AuthOldRevision)
                    if credentials.token.is_some() && self.config.jwt.is_some() =>
                {
                    return Err(kind.into());
                }
                // This member has not yet applied the latest change to the auth settings.
                Err(kind @ (ErrorKind::AuthOldRevision | ErrorKind::UserEmpty)) => {
                    error = kind;
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                answer => return Ok(answer?),
            }
        }
        Err(error.into())
    }
}
