//! The HTTP API: fleet's v1 under both its paths, Prometheus metrics, and our extensions (why, journal, events, drain,
//! health).
//!
//! Anyone who can open the Unix socket is an administrator. On TCP, the client's certificate determines its rights
//! ([`CertificateRole`]). A certificate gives full access, read-only access or a machine's access. A machine has read
//! access, and may also manage its own membership. A client without a certificate can only fetch the CA certificate,
//! and join or log in with a token. A named user's requests are decided by `access_core::table` instead.

mod activation;
mod addresses;
mod api_error;
mod autoscale;
mod backups;
mod confinement;
mod dashboard;
mod discovery;
mod health;
mod images;
mod journal;
mod listen;
mod machines;
mod managers;
mod membership;
mod ours;
mod outcome;
mod pages;
pub(crate) mod peer;
pub(crate) mod reply;
mod rollouts;
pub(crate) mod secrets;
mod states;
mod swarm;
mod tokens;
mod units;
mod updates;
pub(crate) mod usage;
mod users;
mod vacancy;
mod volumes;

use std::sync::{Arc, OnceLock, RwLock, Weak};

use access_core::table;
use access_core::wire::NewUser;
use anyhow::Result;
use fleet_join::{CertificateRole, Issued, Member};
use fleet_registry::{MachineRecord, Registry, RegistryError, Snapshot};
use http::{Method, Request, StatusCode};
use hyper::body::Incoming;
use tokio::sync::watch;

use crate::access::{Access, Caller, kubernetes};
use crate::backups::Backups;
use crate::config::Config;
use crate::floating::Floating;
use crate::format::FormatGate;
use crate::health::Checks;
use crate::metrics::Metrics;
use crate::revoked::Revoked;
use crate::signer::Signer;

use api_error::{ApiError, api_error};
pub(crate) use listen::Identity;
pub(crate) use listen::{CONNECTIONS, bind, bind_unix, serve_tls, serve_tls_connection};
use reply::{Reply, error};

/// The error text that peers send to a removed machine. A machine that cannot reach the store stops its units when it
/// gets this text. Earlier releases look for this exact text, so it is part of the protocol and must not change.
const NO_MEMBER: &str = "is no member of the cluster any more";

/// Returns whether a peer's error response says that this machine was removed from the cluster.
pub(crate) fn is_removal_notice(response: &str) -> bool {
    response.contains(NO_MEMBER)
}

/// The role of a caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// A caller authenticated by a certificate or by access to the socket.
    Known(CertificateRole),
    /// A caller without a certificate.
    Anonymous,
}

/// The state of the API server. Clones share it.
#[derive(Clone)]
pub(crate) struct Api {
    pub(crate) registry: Registry,
    pub(crate) machine: String,
    pub(crate) format: FormatGate,
    /// This machine's record, which distinguishes it from another machine with the same id.
    record: watch::Receiver<MachineRecord>,
    dashboard: ::dashboard::Member,
    pub(crate) checks: Arc<Checks>,
    /// The scheduled backups. Only the managers of an rmachine cluster have them.
    pub(crate) backups: Arc<OnceLock<Backups>>,
    token_limit: u16,
    listings: Arc<pages::Listings>,
    metrics: Arc<Metrics>,
    pub(crate) recorder: metrics_recorder::Recorder,
    autoscale_usage: fleet_autoscale::Usage,
    identity: Arc<RwLock<Option<Identity>>>,
    signer: watch::Sender<Signer>,
    pub(crate) member_life: time::Duration,
    node: Arc<OnceLock<Weak<crate::swarm::Node>>>,
    /// The address of the TLS client. It is set in the clone of `Api` that serves the client's connection.
    pub(crate) source: Option<std::net::IpAddr>,
    /// The serial number of the TLS client's certificate, if the client is a machine.
    serial: Option<Arc<str>>,
    /// The TLS client, if it is a user.
    pub(crate) caller: Option<Arc<Caller>>,
    pub(crate) access: Arc<Access>,
    pub(crate) revoked: Revoked,
    pub(crate) floating: Arc<Floating>,
    /// The floating address to which the client connected, if any. It is set only in the clone of `Api` that serves
    /// that connection.
    called: Option<std::net::Ipv4Addr>,
}

impl Api {
    pub(crate) fn new(
        registry: Registry,
        config: &Config,
        record: watch::Receiver<MachineRecord>,
        metrics: Arc<Metrics>,
        recorder: metrics_recorder::Recorder,
    ) -> Result<Self> {
        let identity = Arc::new(RwLock::new(Identity::load(config)?));
        let signer = watch::Sender::new(signer_of(config)?);
        let checks = Arc::new(Checks::new(config, &record.borrow().public_ip));
        Ok(Self {
            checks,
            format: FormatGate::new(registry.clone()),
            node: Arc::default(),
            dashboard: ::dashboard::Member::default(),
            source: None,
            serial: None,
            caller: None,
            access: Arc::new(Access::new(config)),
            revoked: Revoked::default(),
            floating: Arc::default(),
            called: None,
            registry,
            machine: config.machine_id.clone(),
            record,
            token_limit: config.token_limit,
            backups: Arc::default(),
            listings: Arc::default(),
            metrics,
            recorder,
            autoscale_usage: Default::default(),
            identity,
            signer,
            member_life: time::Duration::try_from(config.member_life).unwrap_or(fleet_join::MEMBER_LIFE),
        })
    }

    /// Reads the certificates again; connections that are open keep the old ones.
    pub(crate) fn reload(&self, config: &Config) -> Result<()> {
        let identity = Identity::load(config)?;
        let signer = signer_of(config)?;
        *self.identity.write().expect("no holder of this lock panics") = identity;
        self.signer.send_replace(signer);
        Ok(())
    }

    pub(crate) fn identity(&self) -> Option<Identity> {
        self.identity.read().expect("no holder of this lock panics").clone()
    }

    pub(crate) fn signer(&self) -> Signer {
        self.signer.borrow().clone()
    }

    /// Waits until this machine is not a worker, because the store does not let workers schedule. A worker can become a
    /// manager by receiving a new certificate.
    pub(crate) async fn until_not_a_worker(&self) {
        self.until_signer(|signer| !signer.is_worker()).await;
    }

    /// Waits until this machine's certificates meet `condition`, which may happen only after a reload.
    pub(crate) async fn until_signer(&self, condition: fn(&Signer) -> bool) {
        // `self` holds the sender, so the channel cannot close.
        let _ = self.signer.subscribe().wait_for(condition).await;
    }

    /// Notes in the store which certificate this machine holds, so that the certificate can be revoked.
    ///
    /// # Errors
    /// Fails if the store does not answer.
    pub(crate) async fn note_certificate(
        &self,
        member: Member,
        issued: Issued,
        now: i64,
    ) -> Result<(), RegistryError> {
        self.registry.note_certificate(member, issued, now).await
    }

    /// Reads a snapshot of the store. Fails if another machine is registered under this machine's id.
    async fn snapshot(&self) -> Result<Snapshot, RegistryError> {
        self.checked(self.registry.snapshot().await?)
    }

    /// Fails if `snapshot`, which may be partial, shows another machine under this machine's id.
    fn checked(&self, snapshot: Snapshot) -> Result<Snapshot, RegistryError> {
        if let Some(registered) = snapshot.machines.get(&self.machine) {
            registered.makes_room_for(&self.record.borrow())?;
        }
        Ok(snapshot)
    }

    /// Answers one request.
    pub(crate) async fn answer(&self, role: Role, request: Request<Incoming>) -> Reply {
        self.metrics.request();
        let path = request.uri().path().to_owned();
        if let Some(refusal) = dashboard::refuse_other_sites(self, &request) {
            return refusal;
        }
        let is_for_kubernetes = path.starts_with(kubernetes::PATH);
        match self.authorize(&role, request.method(), &path).await {
            Ok(user) if is_for_kubernetes => return kubernetes::serve(self, &role, user, request).await,
            Err(message) if is_for_kubernetes => return kubernetes::status(StatusCode::FORBIDDEN, &message),
            Ok(_) => {}
            Err(message) => return error(StatusCode::FORBIDDEN, &message),
        }
        if request.method() != Method::GET
            && let Err(failure) = self.format.check().await
        {
            return ApiError::from(failure).into_reply();
        }
        if let (Role::Known(role), true) = (&role, ::dashboard::Member::serves(&request)) {
            return dashboard::serve(self, role, request).await;
        }
        if path.starts_with(crate::swarm::PEER_PATH) {
            return self.answer_node(&role, request).await.unwrap_or_else(ApiError::into_reply);
        }
        if path == "/metrics" {
            return self.prometheus(&request).await.unwrap_or_else(ApiError::into_reply);
        }
        if path == "/health" && matches!(*request.method(), Method::GET | Method::HEAD) {
            return self.health_check().await;
        }
        if path == "/" {
            return error(StatusCode::METHOD_NOT_ALLOWED, "");
        }
        let inside = fleet_api::BASE_PATHS
            .iter()
            .find_map(|base| path.strip_prefix(base))
            .filter(|rest| rest.is_empty() || rest.starts_with('/'));
        let Some(inside) = inside else { return error(StatusCode::NOT_FOUND, "") };
        if self.signer().is_worker() && managers::must_do(request.method(), inside) {
            return self.by_manager(request).await.unwrap_or_else(ApiError::into_reply);
        }
        if self.must_submit_by_manager(request.method(), inside).await {
            return self.by_manager(request).await.unwrap_or_else(ApiError::into_reply);
        }
        self.route(inside, &role, request).await.unwrap_or_else(ApiError::into_reply)
    }

    /// Fails if the client's certificate is revoked. This checks the serial number rather than the machine id, because
    /// a removed machine that rejoins keeps its id.
    pub(crate) async fn check_serial(&self) -> Result<(), String> {
        match &self.serial {
            Some(serial) => self.revoked.check(serial).await,
            None => Ok(()),
        }
    }

    /// Authorizes a request. Denied requests, and changes that people make, are recorded in the audit log. If the
    /// client is a user, returns the user's role and settings.
    async fn authorize(&self, role: &Role, method: &Method, path: &str) -> Result<Option<NewUser>, String> {
        let below_base =
            fleet_api::BASE_PATHS.iter().find_map(|base| path.strip_prefix(base)?.strip_prefix('/'));
        // If the base is followed by two slashes, keep the whole path. The remainder would look like a path outside the
        // base.
        let route = below_base.filter(|rest| !rest.starts_with('/')).unwrap_or(path);
        let decision = match self.user().await {
            Ok(Some(user)) => {
                table::permit(user.role, table::Api::Fleet, method.as_str(), route).map(|()| Some(user))
            }
            Ok(None) => self.permit(role, method, path).await.map(|()| None),
            Err(ended) => Err(ended),
        };
        // The handlers of the first two routes write their own audit records. The other routes are routine traffic from
        // machines.
        let unrecorded = [
            "access/",
            kubernetes::PATH,
            crate::swarm::PEER_PATH,
            "join/renew",
            "updates/status/",
            "updates/upgrade-report/",
            "updates/v1/",
        ];
        let is_change = !method.is_safe()
            && *role != Role::Anonymous
            && !unrecorded.iter().any(|it| route.starts_with(it));
        if is_change || decision.is_err() {
            self.audit(role, &format!("{method} {path}"), decision.as_ref().err().map(String::as_str));
        }
        decision
    }

    /// Checks that a client which is not a named user may send this request.
    async fn permit(&self, role: &Role, method: &Method, path: &str) -> Result<(), String> {
        let inside = fleet_api::BASE_PATHS.iter().find_map(|base| path.strip_prefix(base)).unwrap_or(path);
        let reads = matches!(*method, Method::GET | Method::HEAD);
        let role = match role {
            Role::Known(role) => role,
            Role::Anonymous => {
                return match (method, inside) {
                    (&Method::GET, "/join/authority") | (&Method::POST, "/join" | "/access/login") => Ok(()),
                    _ => Err(
                        "this needs a client certificate of the cluster: --ca-file, --cert-file, --key-file"
                            .into(),
                    ),
                };
            }
        };
        match role {
            CertificateRole::Admin => Ok(()),
            // The router skips these slashes, so the rules below would judge another path.
            _ if inside.starts_with("//") => Err("the path has a doubled slash".into()),
            // A join token lets its holder join the cluster, so read access is not enough to see it.
            _ if inside.starts_with("/join/tokens") => {
                Err("only an administrator's certificate shows join tokens".into())
            }
            CertificateRole::ReadOnly if reads => Ok(()),
            CertificateRole::ReadOnly => Err(format!(
                "this client's certificate has the organisational unit {}: it may only read",
                fleet_join::READ_ONLY
            )),
            // A removed machine may ask too. The answer opens nothing.
            CertificateRole::Machine { .. } if reads && inside == "/access/standing" => Ok(()),
            CertificateRole::Machine { id, .. } => {
                match self.registry.is_removed(id).await {
                    Ok(false) => {}
                    Ok(true) => return Err(format!("machine {id} {NO_MEMBER}")),
                    Err(_) => {
                        return Err(format!(
                            "whether machine {id} is a member cannot be said: the store does not answer"
                        ));
                    }
                }
                self.check_serial().await?;
                if let Some(decision) = self.permit_node(method, inside).await {
                    return decision;
                }
                let own = [format!("/machines/{id}"), format!("/drain/{id}")];
                // `/join` is allowed because another machine may forward a join request. The join token authorises that
                // request.
                let may = reads
                    || inside.starts_with("/updates/")
                    || ["/join", "/join/renew", "/access/audit"].contains(&inside)
                    || own.iter().any(|it| it == inside);
                if may {
                    Ok(())
                } else {
                    Err(format!("machine {id} may not do that: it is not an administrator"))
                }
            }
        }
    }

    async fn route(&self, inside: &str, role: &Role, request: Request<Incoming>) -> Result<Reply, ApiError> {
        if inside.is_empty() {
            return Err(api_error(StatusCode::METHOD_NOT_ALLOWED, ""));
        }
        if backups::is_about_volumes(inside) {
            return self.volume_backups(inside, role, request).await;
        }
        let mut parts = inside.trim_start_matches('/').splitn(2, '/');
        let resource = parts.next().unwrap_or_default();
        let item = parts.next();
        // As in fleet, a collection's path must not end with a slash, and an item's name must not contain one.
        let collections = ["units", "state", "machines"];
        if collections.contains(&resource) && item.is_some_and(|it| it.is_empty() || it.contains('/')) {
            return Err(api_error(StatusCode::NOT_FOUND, ""));
        }
        let item = item.filter(|item| !item.is_empty());
        let only_read = [
            "discovery",
            "why",
            "previous",
            "journal",
            "status",
            "events",
            "metrics",
            "health",
            "tasks",
            "secrets",
        ]
        .contains(&resource);
        if only_read && request.method() != Method::GET {
            let message = "only GET supported against this resource";
            return Err(api_error(StatusCode::METHOD_NOT_ALLOWED, message));
        }
        match (resource, item) {
            ("units", None) => self.units(role, request).await,
            ("units", Some(name)) => self.unit(name, role, request).await,
            ("state", None) => self.states(&request).await,
            ("state", Some(name)) => self.state(name, &request).await,
            ("machines", None) => self.machines(request).await,
            ("machines", Some(id)) => self.machine(id, role, &request).await,
            ("join", item) => self.join_resource(item, role, request).await,
            ("access", Some(path)) => self.access(path, role, request).await,
            ("discovery", None) => Ok(reply::json(&discovery::document())),
            ("why", Some(name)) => self.why(name).await,
            ("previous", Some(name)) => self.previous(name, role).await,
            ("rollouts", Some(name)) => self.rollout(name, role, request).await,
            ("journal", Some(name)) => self.journal(name, &request).await,
            ("status", Some(name)) => self.status(name, &request).await,
            ("metrics", Some("history")) => self.history(&request).await,
            ("metrics", Some("readings")) => self.probe(role, &request).await,
            ("autoscale", template) => self.autoscale(template, request).await,
            ("health", None) => self.health(&request).await,
            ("addresses", address) => self.addresses(address, request.method()).await,
            ("backups", item) => self.backups(item, role, request).await,
            ("images", None) => self.record_build(role, request).await,
            ("secrets", Some(name)) => Box::pin(self.secret(name)).await,
            ("tasks", Some(machine)) => self.tasks_on(machine).await,
            ("volumes", path) => Box::pin(self.volumes(path.unwrap_or_default(), request)).await,
            ("events", None) => Ok(self.events()),
            ("updates", path) => self.updates(path.unwrap_or_default(), role, request).await,
            ("drain", Some(machine)) => self.drain(machine, request.method()).await,
            _ => Err(api_error(StatusCode::NOT_FOUND, "")),
        }
    }
}

fn signer_of(config: &Config) -> Result<Signer> {
    Signer::load(config.tls[0].as_ref(), config.authority_key.as_ref(), config.etcd_tls[1].as_ref())
}

/// The values of a query parameter.
pub(crate) fn query<B>(request: &Request<B>, key: &str) -> Vec<String> {
    let pairs = request.uri().query().unwrap_or_default().split('&');
    pairs
        .filter_map(|pair| pair.split_once('=').or(Some((pair, ""))))
        .filter(|(name, _)| *name == key)
        .map(|(_, value)| percent_decoded(value))
        .collect()
}

fn percent_decoded(text: &str) -> String {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.bytes();
    while let Some(byte) = rest.next() {
        let decoded = match byte {
            b'%' => {
                let digits =
                    [rest.next(), rest.next()].map(|digit| digit.map_or('?', char::from).to_digit(16));
                match digits {
                    [Some(high), Some(low)] => u8::try_from(high * 16 + low).unwrap_or(b'?'),
                    _ => b'?',
                }
            }
            b'+' => b' ',
            other => other,
        };
        bytes.push(decoded);
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Parses the page token of a list request. Fails if the request has several tokens, or a token that this server cannot
/// decode.
fn page_token(request: &Request<Incoming>, limit: u16) -> Result<fleet_api::PageToken, ApiError> {
    let tokens = query(request, "nextPageToken");
    match tokens.as_slice() {
        [] => Ok(fleet_api::PageToken::first(limit)),
        [token] => fleet_api::PageToken::decode(token, limit)
            .map_err(|wrong| api_error(StatusCode::BAD_REQUEST, &wrong.to_string())),
        _ => Err(api_error(StatusCode::BAD_REQUEST, "too many values for page token")),
    }
}
