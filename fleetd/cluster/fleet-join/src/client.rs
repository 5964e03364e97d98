//! The client side of joining, renewing and leaving. Every call has a deadline.
//!
//! A token is never sent to a worker: it may be the managers' token, and the reply would then carry the CA's key. A
//! worker is only asked for the managers' addresses.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Method, Request, StatusCode};
use net_tls::ServerCheck;
use net_transport::dial;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::net::TcpStream;
use tokio::time::Instant;

use crate::wire::{AuthorityReply, JoinReply, JoinRequest, ManagersReply, RenewRequest};
use crate::{JoinToken, MemberRole, PkiError, SigningRequest, canonical_pem, digest_of, reply};

const BASE: &str = "/fleet/v1";
const LONGEST_ANSWER: usize = 256 * 1024;
/// The connect timeout per member, so that an unresponsive member leaves time for the others.
const CONNECT_LIMIT: Duration = Duration::from_secs(5);
const NO_MANAGER: &str =
    "it is a worker, which must not see the token, and names no manager; give a manager's address";

/// A request to become a member.
#[derive(Clone, Debug)]
pub struct JoinOrder<'a> {
    /// Members to try, `host:port`, in this order.
    pub members: &'a [String],
    /// The join token.
    pub token: &'a JoinToken,
    /// Id of this machine.
    pub machine_id: &'a str,
    /// Host names and addresses that the certificate is to carry.
    pub names: &'a [String],
    /// The timeout for the whole join.
    pub limit: Duration,
}

/// A request for the next certificate.
#[derive(Clone, Debug)]
pub struct RenewOrder<'a> {
    /// Members to try, `host:port`, in this order.
    pub members: &'a [String],
    /// The directory of the current certificate.
    pub identity: &'a crate::Identity,
    /// Id of this machine.
    pub machine_id: &'a str,
    /// The host names and addresses for the certificate. If empty, the current names are kept.
    pub names: &'a [String],
    /// The timeout for the whole operation.
    pub limit: Duration,
}

/// The credentials of a member.
#[derive(Clone, PartialEq, Eq)]
pub struct Joined {
    /// The CA certificate, in PEM.
    pub authority: String,
    /// The member's certificate, in PEM.
    pub certificate: String,
    /// The member's private key, in PEM. It is generated locally.
    pub key: String,
    /// The member's role.
    pub role: MemberRole,
    /// The CA's key, in PEM. Only managers receive it.
    pub authority_key: Option<String>,
}

impl std::fmt::Debug for Joined {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Joined").field("role", &self.role).finish_non_exhaustive()
    }
}

/// An error while joining, renewing or leaving.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The member belongs to another cluster, or the connection is being intercepted.
    #[error("{member} is not of the cluster that the token invites to: its CA's digest differs")]
    WrongAuthority {
        /// The address of the member that answered.
        member: String,
    },
    /// The cluster rejected the request.
    #[error("{member} refused: {message}")]
    Refused {
        /// The address of the member that answered.
        member: String,
        /// The HTTP status.
        code: u16,
        /// The reason that the member gave.
        message: String,
    },
    /// No member answered properly.
    #[error("no member could be asked: {0}")]
    Unreachable(String),
    /// No member was named.
    #[error("no member was named: give host:port of one")]
    NoMembers,
    /// The key could not be generated, or the response was unusable.
    #[error(transparent)]
    Pki(#[from] PkiError),
    /// The files of the current certificate could not be used.
    #[error(transparent)]
    Identity(#[from] crate::IdentityError),
}

/// A failed attempt, classified by whether another member is worth trying.
enum Attempt {
    TryNext(String),
    /// The member is a worker, so the request was not sent.
    Worker,
    Final(JoinError),
}

impl From<JoinError> for Attempt {
    fn from(error: JoinError) -> Self {
        Self::Final(error)
    }
}

/// The members that may see a request.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Audience {
    AnyMember,
    Managers,
}

/// How the cluster's CA is verified.
enum Trust {
    /// The CA must match the digest in the token.
    Token(JoinToken),
    /// The CA certificate is already known.
    Known(CertificateDer<'static>),
}

/// One request that any member can answer.
struct Call {
    trust: Trust,
    /// The client certificate to present.
    own: Option<Own>,
    method: Method,
    path: String,
    body: Vec<u8>,
}

/// A response, with the member that sent it and the CA that verified the connection.
struct Answered {
    member: String,
    reply: Vec<u8>,
    authority: CertificateDer<'static>,
}

/// Joins the cluster, trying each member in turn until one signs the certificate.
///
/// # Errors
/// Fails if a member rejects the token as wrong, rotated or expired, if a member belongs to another cluster, or if no
/// member responds.
pub async fn join(order: &JoinOrder<'_>) -> Result<Joined, JoinError> {
    join_with_key(order, SigningRequest::create(order.machine_id)?).await
}

/// Joins as [`join`] does, with a key that the caller has stored. If the answer is lost, the same request works again,
/// although the invitation is used up.
///
/// # Errors
/// Fails as [`join`] does.
pub async fn join_with_key(order: &JoinOrder<'_>, request: SigningRequest) -> Result<Joined, JoinError> {
    let body = JoinRequest {
        token: order.token.to_string(),
        machine_id: order.machine_id.to_owned(),
        names: order.names.to_vec(),
        request: request.request,
    };
    let call = Call {
        trust: Trust::Token(*order.token),
        own: None,
        method: Method::POST,
        path: format!("{BASE}/join"),
        body: serde_json::to_vec(&body).expect("a request holds only strings"),
    };
    joined(send_to_any(order.members, order.limit, &call).await?, order.machine_id, request.key)
}

/// Requests a new certificate with a new key, authenticating with the current certificate.
///
/// # Errors
/// Fails if a member rejects the request because this machine was removed, or if no member responds.
pub async fn renew(order: &RenewOrder<'_>) -> Result<Joined, JoinError> {
    let request = SigningRequest::create(order.machine_id)?;
    let body = RenewRequest { names: order.names.to_vec(), request: request.request };
    let call = Call {
        trust: Trust::Known(order.identity.authority()?),
        own: Some(order.identity.load()?),
        method: Method::POST,
        path: format!("{BASE}/join/renew"),
        body: serde_json::to_vec(&body).expect("a request holds only strings"),
    };
    joined(send_to_any(order.members, order.limit, &call).await?, order.machine_id, request.key)
}

/// Deregisters this machine.
///
/// # Errors
/// Fails if a member rejects the request, or if no member responds.
pub async fn leave(order: &RenewOrder<'_>) -> Result<(), JoinError> {
    let call = Call {
        trust: Trust::Known(order.identity.authority()?),
        own: Some(order.identity.load()?),
        method: Method::DELETE,
        path: format!("{BASE}/machines/{}?force=true", order.machine_id),
        body: Vec::new(),
    };
    send_to_any(order.members, order.limit, &call).await.map(drop)
}

/// Sends a POST request to a member, authenticating with the certificate in `joined`, which has not been saved yet.
/// Returns the response's body.
///
/// # Errors
/// Fails if a member rejects the request, or if no member responds.
pub async fn post(
    order: &JoinOrder<'_>,
    joined: &Joined,
    path: &str,
    body: Vec<u8>,
) -> Result<Vec<u8>, JoinError> {
    let unreadable = |error: rustls::pki_types::pem::Error| PkiError::ReadCertificate(error.to_string());
    let certificate = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes()).map_err(unreadable);
    let key = PrivateKeyDer::from_pem_slice(joined.key.as_bytes()).map_err(unreadable)?;
    let call = Call {
        trust: Trust::Known(certificate(&joined.authority)?),
        own: Some((vec![certificate(&joined.certificate)?], key)),
        method: Method::POST,
        path: path.to_owned(),
        body,
    };
    Ok(send_to_any(order.members, order.limit, &call).await?.reply)
}

async fn send_to_any(members: &[String], limit: Duration, call: &Call) -> Result<Answered, JoinError> {
    let deadline = Instant::now() + limit;
    let mut failures = Vec::new();
    for member in members {
        match tokio::time::timeout_at(deadline, call.send(member)).await {
            Ok(Ok(answered)) => return Ok(answered),
            Ok(Err(Attempt::Final(error))) => return Err(error),
            Ok(Err(Attempt::TryNext(reason))) => failures.push(format!("{member}: {reason}")),
            Ok(Err(Attempt::Worker)) => failures.push(format!("{member}: {NO_MANAGER}")),
            Err(_) => {
                failures.push(format!("{member}: no answer within {limit:?} altogether"));
                break;
            }
        }
    }
    Err(if members.is_empty() { JoinError::NoMembers } else { JoinError::Unreachable(failures.join("; ")) })
}

impl Call {
    async fn send(&self, member: &str) -> Result<Answered, Attempt> {
        let token = match &self.trust {
            Trust::Token(token) => token,
            Trust::Known(known) => return self.send_to(member, known, Audience::AnyMember).await,
        };
        let authority = trusted_authority(member, token).await?;
        match self.send_to(member, &authority, Audience::Managers).await {
            Err(Attempt::Worker) => self.send_to_managers_of(member, &authority).await,
            outcome => outcome,
        }
    }

    /// Tries the managers that a worker names. The worker may lie, so each must show that it is not a worker itself.
    async fn send_to_managers_of(
        &self,
        worker: &str,
        authority: &CertificateDer<'static>,
    ) -> Result<Answered, Attempt> {
        let path = format!("{BASE}/join/authority?managers=true");
        let config = config_with(authority, None)?;
        let reply = send(worker, config, Audience::AnyMember, Method::GET, &path, Vec::new()).await?;
        let reply: ManagersReply = understood(&reply).map_err(Attempt::TryNext)?;
        let mut failure = Attempt::Worker;
        for manager in &reply.managers {
            match self.send_to(manager, authority, Audience::Managers).await {
                Err(Attempt::TryNext(reason)) => {
                    failure = Attempt::TryNext(format!("its manager {}: {reason}", manager.escape_debug()));
                }
                Err(Attempt::Worker) => {}
                outcome => return outcome,
            }
        }
        Err(failure)
    }

    async fn send_to(
        &self,
        member: &str,
        authority: &CertificateDer<'static>,
        audience: Audience,
    ) -> Result<Answered, Attempt> {
        let own = self.own.as_ref().map(|(chain, key)| (chain.clone(), key.clone_key()));
        let config = config_with(authority, own)?;
        let reply =
            send(member, config, audience, self.method.clone(), &self.path, self.body.clone()).await?;
        Ok(Answered { member: member.to_owned(), reply, authority: authority.clone() })
    }
}

/// Fetches the CA certificate over unverified TLS, and accepts it only if it matches the token.
async fn trusted_authority(member: &str, token: &JoinToken) -> Result<CertificateDer<'static>, Attempt> {
    let path = format!("{BASE}/join/authority");
    let reply = send(member, unchecked(), Audience::AnyMember, Method::GET, &path, Vec::new()).await?;
    let reply: AuthorityReply = understood(&reply).map_err(Attempt::TryNext)?;
    let authority = canonical_pem(&reply.authority).map_err(JoinError::from)?;
    if digest_of(&authority) != token.authority {
        return Err(JoinError::WrongAuthority { member: member.to_owned() }.into());
    }
    let unreadable = |error: rustls::pki_types::pem::Error| PkiError::ReadCertificate(error.to_string());
    Ok(CertificateDer::from_pem_slice(authority.as_bytes()).map_err(unreadable).map_err(JoinError::from)?)
}

/// Builds the credentials from a response. Fails if the response names a different CA from the one that verified the
/// connection, or if that CA has not issued the certificate for this machine and its key.
fn joined(answered: Answered, machine_id: &str, key: String) -> Result<Joined, JoinError> {
    let Answered { member, reply, authority } = answered;
    let reply: JoinReply =
        understood(&reply).map_err(|reason| JoinError::Unreachable(format!("{member}: {reason}")))?;
    let said = canonical_pem(&reply.authority)?;
    if CertificateDer::from_pem_slice(said.as_bytes()).ok().as_ref() != Some(&authority) {
        return Err(JoinError::WrongAuthority { member });
    }
    reply::check(&reply, &authority, machine_id, &key)
        .map_err(|reason| JoinError::Unreachable(format!("{member}: {reason}")))?;
    Ok(Joined {
        authority: said,
        certificate: reply.certificate,
        key,
        role: reply.role,
        authority_key: reply.authority_key,
    })
}

fn understood<T: serde::de::DeserializeOwned>(reply: &[u8]) -> Result<T, String> {
    serde_json::from_slice(reply)
        .map_err(|error| format!("it answers something else than fleetd does: {error}"))
}

async fn send(
    member: &str,
    config: Arc<ClientConfig>,
    audience: Audience,
    method: Method,
    path: &str,
    body: Vec<u8>,
) -> Result<Vec<u8>, Attempt> {
    let try_next = |error: &dyn std::fmt::Display| Attempt::TryNext(error.to_string());
    let stream = tokio::time::timeout(CONNECT_LIMIT, connect(member))
        .await
        .map_err(|_| Attempt::TryNext(format!("no connection within {CONNECT_LIMIT:?}")))?
        .map_err(|error| try_next(&error))?;
    // The certificate is checked by its issuer only: a member may be reached under any address.
    let name = ServerName::IpAddress(stream.peer_addr().map_err(|error| try_next(&error))?.ip().into());
    let stream = match audience {
        Audience::AnyMember => dial::tls(stream, config, name).await.map_err(|error| try_next(&error))?,
        // The errors of the handshake itself have other kinds.
        Audience::Managers => dial::tls_to_store(stream, config, name).await.map_err(|error| {
            if error.kind() == std::io::ErrorKind::Other { Attempt::Worker } else { try_next(&error) }
        })?,
    };
    let request = Request::builder()
        .method(method)
        .uri(path)
        .header(http::header::HOST, member)
        .header(http::header::CONTENT_TYPE, "application/json")
        .body(Bytes::from(body))
        .map_err(|error| try_next(&error))?;
    let answer = net_transport::client::exchange(stream, request).await.map_err(|error| try_next(&error))?;
    let status = answer.status();
    let body = net_transport::body::read(answer.into_body(), LONGEST_ANSWER)
        .await
        .map_err(|error| try_next(&error))?;
    if status.is_success() {
        return Ok(body.to_vec());
    }
    let message = serde_json::from_slice::<serde_json::Value>(&body)
        .ok()
        .and_then(|reply| reply["error"]["message"].as_str().map(str::to_owned))
        .filter(|message| !message.is_empty())
        .unwrap_or_else(|| status.to_string());
    // If this member cannot reach the store, another member might. A refusal, however, holds for the whole cluster.
    if status.is_server_error() || status == StatusCode::NOT_FOUND {
        return Err(Attempt::TryNext(message));
    }
    Err(JoinError::Refused { member: member.to_owned(), code: status.as_u16(), message }.into())
}

async fn connect(member: &str) -> std::io::Result<TcpStream> {
    let (host, port) = member.rsplit_once(':').ok_or_else(|| std::io::Error::other("it is not host:port"))?;
    let port: u16 = port.parse().map_err(|_| std::io::Error::other("its port is not a number"))?;
    dial::tcp(host.trim_matches(['[', ']']), port).await
}

type Own = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

fn config_with(authority: &CertificateDer<'static>, own: Option<Own>) -> Result<Arc<ClientConfig>, Attempt> {
    let unreadable = |error: rustls::Error| JoinError::from(PkiError::ReadCertificate(error.to_string()));
    let mut roots = RootCertStore::empty();
    roots.add(authority.clone()).map_err(unreadable)?;
    let builder = net_tls::client(ServerCheck::Issuer(roots.into()));
    let config = match own {
        Some((chain, key)) => builder.with_client_auth_cert(chain, key).map_err(unreadable)?,
        None => builder.with_no_client_auth(),
    };
    Ok(Arc::new(config))
}

/// Returns a TLS config that does not verify the server. The caller compares the response with the token's digest.
fn unchecked() -> Arc<ClientConfig> {
    Arc::new(net_tls::client(ServerCheck::Any).with_no_client_auth())
}
