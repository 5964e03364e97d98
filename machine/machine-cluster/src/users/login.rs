//! Exchanges a login token for a user credential. The credential's keys are generated on this workstation.
//!
//! The token names a CA. Before the token's secret is sent, the server must present a manager certificate from that CA.
//! Otherwise a worker could obtain the secret and log in with it.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use access_core::wire::{Grant, LoginRequest};
use fleet_client::Request;
use fleet_join::{
    Authority, AuthorityReply, CertificateRole, Holder, MemberRole, Pair, SigningRequest, canonical_pem,
};
use machine_control::context::Context;
use machine_control::failure::{Failure, chain};
use machine_control::{credential, engine, tasks};
use machine_core::ports::{FLEET_PORT, KV_PORT};
use machine_store::write_atomic;
use machine_types::MachineName;
use net_tls::ServerCheck;
use net_transport::{body, client, dial};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use serde::de::DeserializeOwned;
use serde_json::Value;
use time::OffsetDateTime;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use super::{NewUser, Role, Token, post};
use crate::{cluster, joined, keyring, kubernetes, roster};

/// The timeout for the first request to each manager, which only reads.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(8);
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
const LONGEST_ANSWER: usize = 1 << 20;

/// Logs in to the cluster `name`, and saves the credential and the cluster's machines in the storage path. With
/// `force`, replaces an existing login even if it belongs to another user or was issued under another CA.
pub fn log_in(context: &Context, name: &MachineName, token: &Token, force: bool) -> Result<NewUser, Failure> {
    let lock = cluster::lock(context, name)?;
    let directory = context.store.cluster(name);
    let had_own_keys = force && directory.join("ca-key.pem").exists();
    if !had_own_keys {
        check_vacant(&directory, name, token, force)?;
    }
    let manager = Manager::find(&token.managers, &token.authority).map_err(|failure| {
        failure.hint(format!(
            "a firewall must admit this workstation to the ports {FLEET_PORT} and {KV_PORT}: see `rmachine cluster port`"
        ))
    })?;
    if had_own_keys {
        check_rotated(context, name, &manager)?;
        keyring::retire(&directory)?;
    }
    let (user, own) = match manager.resume(&directory, token) {
        Some(present) => present,
        None => manager.enrol(context, name, token)?,
    };
    if cluster::find(context, name)?.is_none() {
        let mut record = cluster::new(name);
        record.network = std::net::Ipv4Addr::UNSPECIFIED;
        cluster::save(context, &record)?;
    }
    if had_own_keys {
        crate::leave::remove_file(directory.join("ca-key.pem"))?;
        kubernetes::forget(context, name);
    }
    drop(lock);
    roster::adopt(context, name, engine::host_and_port(&manager.at).unwrap_or_default().0)?;
    // A token from a manager's console may have been issued before the cluster had a list of machines.
    if cluster::machines(context, name)?.is_empty() {
        record_machines(context, name, &manager, &own)?;
    }
    Ok(user)
}

/// Checks that a storage path that created the cluster may replace its cluster keys with a user login. That is allowed
/// only after another workstation has rotated the keys, so this fails if `manager` still has the same CA or belongs to
/// another cluster.
fn check_rotated(context: &Context, name: &MachineName, manager: &Manager) -> Result<(), Failure> {
    let own = CertificateDer::from_pem_file(context.store.cluster(name).join("ca.pem")).map_err(failed)?;
    if own == der(&manager.ca)? {
        return Err(Failure::new(format!(
            "this storage path has the present keys of cluster `{name}`, and needs no login"
        ))
        .hint(format!("`rmachine cluster hand-over --cluster {name}` exchanges them for a login")));
    }
    let members = cluster::load(context, name)?.members;
    if !members
        .iter()
        .any(|(machine, it)| joined::fleet_id(context, machine, it).as_ref() == Some(&manager.id))
    {
        return Err(Failure::new(format!(
            "the manager at {} is not in this storage path's cluster `{name}`",
            manager.at
        ))
        .hint("log in under another name with --name"));
    }
    Ok(())
}

/// Gives a storage path that has the cluster's own keys a user's credential. The caller deletes the CA's key.
pub(crate) fn enrol_in_place_of_keys(
    context: &Context,
    name: &MachineName,
    token: &Token,
) -> Result<(), Failure> {
    let manager = Manager::find(&token.managers, &token.authority)?;
    let _lock = cluster::lock(context, name)?;
    manager.enrol(context, name, token).map(drop)
}

/// Returns the host of the first manager among `addresses` that has this CA.
pub(super) fn find_manager(addresses: &[String], ca: &str) -> Result<String, Failure> {
    let manager = Manager::find(addresses, &access_core::digest(&der(ca)?))?;
    Ok(engine::host_and_port(&manager.at).unwrap_or_default().0.to_owned())
}

/// Gives this workstation's user new keys under the new CA after a rotation. The managers must already be signing with
/// that CA. This needs no ssh and can be repeated.
pub fn enrol_again(context: &Context, name: &MachineName, authority: &Authority) -> Result<(), Failure> {
    let Some(user) = credential::user(&context.store.cluster(name)) else { return Ok(()) };
    let machines = cluster::machines(context, name)?;
    let addresses: Vec<String> = machines.iter().filter_map(|it| cluster::endpoint(it, FLEET_PORT)).collect();
    let manager = Manager::find(&addresses, &access_core::digest(&der(&authority.pair().cert)?))?;
    // The key of this admin certificate is never written to disk.
    let admin =
        authority.issue("rmachine client", Holder::Admin, OffsetDateTime::now_utc()).map_err(failed)?;
    let listed: Vec<super::Listed> = manager.call(Some(&admin), Request::get("/access/users"))?;
    if listed.iter().any(|it| it.name == user.name && it.state == super::State::Active) {
        let path = format!("/access/users/{}", user.name);
        manager.call::<Value>(Some(&admin), Request::new(http::Method::DELETE, &path))?;
    }
    let token: String = manager.call(Some(&admin), post("/access/users", &user))?;
    manager.enrol(context, name, &token.parse().map_err(Failure::new)?).map(drop)
}

fn check_vacant(directory: &Path, name: &MachineName, token: &Token, force: bool) -> Result<(), Failure> {
    let Some(user) = credential::user(directory) else {
        if ["ca-key.pem", "cluster.json"].iter().any(|file| directory.join(file).exists()) {
            return Err(Failure::new(format!("this storage path has created a cluster `{name}` itself"))
                .hint("-f logs in after another workstation has rotated its keys; if this is another cluster, use --name"));
        }
        return Ok(());
    };
    let ca = CertificateDer::from_pem_file(directory.join("ca.pem")).ok();
    let has_other_ca = ca.is_some_and(|ca| access_core::digest(&ca) != token.authority);
    if force || (user.name == token.user && !has_other_ca) {
        return Ok(());
    }
    let detail = if has_other_ca { ", under another CA" } else { "" };
    Err(Failure::new(format!(
        "this storage path is logged in to a cluster `{name}` as `{}`{detail}",
        user.name
    ))
    .hint("-f replaces that credential, as after a rotation; if this is another cluster, use --name"))
}

fn record_machines(
    context: &Context,
    name: &MachineName,
    manager: &Manager,
    own: &Pair,
) -> Result<(), Failure> {
    let listed =
        crate::pages::read_all("/machines", |path| manager.call::<Value>(Some(own), Request::get(path)))?;
    let machine = listed["machines"].as_array().into_iter().flatten().find(|it| it["id"] == *manager.id);
    let host_name = machine.and_then(|it| it["hostname"].as_str()).unwrap_or_default();
    let address = machine.and_then(|it| it["primaryIP"].as_str()?.parse().ok());
    let address = address
        .ok_or_else(|| Failure::new(format!("the cluster does not list its manager at {}", manager.at)))?;
    joined::add_manager(context, name, &manager.id, host_name, address)?;
    joined::refresh_cluster(context, name, CALL_TIMEOUT);
    Ok(())
}

/// A manager that has presented a certificate from the expected CA.
struct Manager {
    /// The manager's address, as `HOST:PORT`.
    at: String,
    id: String,
    /// The CA's certificate, in PEM.
    ca: String,
}

impl Manager {
    /// Returns the first manager that answers with the CA of this digest.
    fn find(addresses: &[String], digest: &str) -> Result<Self, Failure> {
        let query = |at: &String| {
            let unchecked = net_tls::client(ServerCheck::Any).with_no_client_auth();
            let (id, reply) =
                exchange::<AuthorityReply>(at, unchecked, Request::get("/join/authority"), SEARCH_TIMEOUT)?;
            let ca = canonical_pem(&reply.authority).map_err(failed)?;
            if access_core::digest(&der(&ca)?) != digest {
                return Err(Failure::new(
                    "it has another CA than the token or key names; after a rotation, ask for a new token",
                ));
            }
            Ok(Self { at: at.clone(), id, ca })
        };
        let mut reasons = Vec::new();
        for at in addresses {
            match query(at) {
                Ok(manager) => return Ok(manager),
                Err(failure) => reasons.push(format!("{at}: {}", failure.message)),
            }
        }
        Err(Failure::new(format!("no manager of the cluster was reached: {}", reasons.join("; "))))
    }

    /// Returns the credential that is already stored for this user, if it works. This completes an interrupted login,
    /// whose token has already been used.
    fn resume(&self, directory: &Path, token: &Token) -> Option<(NewUser, Pair)> {
        let user = credential::user(directory).filter(|user| user.name == token.user)?;
        let read = |file: &str| std::fs::read_to_string(directory.join(file)).ok();
        let own = Pair { cert: read("cert.pem")?, key: read("key.pem")? };
        self.call::<Value>(Some(&own), Request::get(super::HAS_KUBERNETES)).ok()?;
        (read("ca.pem")? == self.ca).then_some((user, own))
    }

    /// Redeems the token, and writes the credential.
    fn enrol(
        &self,
        context: &Context,
        name: &MachineName,
        token: &Token,
    ) -> Result<(NewUser, Pair), Failure> {
        let SigningRequest { request, key } = SigningRequest::create(&token.user).map_err(failed)?;
        let ssh = machine_ssh::KeyPair::generate(&token.user).map_err(failed)?;
        let mut login = LoginRequest::default();
        login.secret = token.secret.clone();
        login.request = request;
        login.ssh_key = Some(ssh.public.clone());
        let grant: Grant = self.call(None, post("/access/login", &login)).map_err(|failure| {
            failure.hint("a login needs the store's majority and a valid token, which an administrator prints with `rmachine cluster user add`")
        })?;
        let directory = context.store.cluster(name);
        context.store.make_dir(&directory)?;
        if grant.user.role == Role::Admin {
            for (file, text) in credential::SSH_FILES.into_iter().zip([&ssh.private, &ssh.public]) {
                write_atomic(&directory.join(file), text.as_bytes(), 0o600)?;
            }
        }
        write_atomic(&directory.join("key.pem"), key.as_bytes(), 0o600)?;
        credential::store(&directory, grant.clone())?;
        write_atomic(&directory.join("ca.pem"), self.ca.as_bytes(), 0o644)?;
        Ok((grant.user, Pair { cert: grant.certificate, key }))
    }

    fn call<T: DeserializeOwned>(&self, own: Option<&Pair>, request: Request) -> Result<T, Failure> {
        let mut roots = RootCertStore::empty();
        roots.add(der(&self.ca)?).map_err(failed)?;
        let builder = net_tls::client(ServerCheck::Issuer(roots.into()));
        let config = match own {
            Some(pair) => {
                let key = PrivateKeyDer::from_pem_slice(pair.key.as_bytes()).map_err(failed)?;
                builder.with_client_auth_cert(vec![der(&pair.cert)?], key).map_err(failed)?
            }
            None => builder.with_no_client_auth(),
        };
        Ok(exchange(&self.at, config, request, CALL_TIMEOUT)?.1)
    }
}

/// Sends a request only if the server presents a manager's certificate. Returns the manager's id and the response.
fn exchange<T: DeserializeOwned>(
    at: &str,
    config: ClientConfig,
    request: Request,
    limit: Duration,
) -> Result<(String, T), Failure> {
    let (host, port) = engine::host_and_port(at).ok_or_else(|| Failure::new("it is not HOST:PORT"))?;
    let send = async {
        let stream = dial::tcp(host.trim_matches(['[', ']']), port).await.map_err(failed)?;
        let name = stream.peer_addr().map_err(failed)?.ip().into();
        let stream = TlsConnector::from(Arc::new(config)).connect(name, stream).await.map_err(failed)?;
        let holder =
            stream.get_ref().1.peer_certificates().and_then(|chain| CertificateRole::of(chain.first()?));
        let Some(CertificateRole::Machine { id, role: MemberRole::Manager }) = holder else {
            return Err(Failure::new("it is not a manager"));
        };
        let response =
            client::exchange(Box::new(stream), request.encode().map_err(failed)?).await.map_err(failed)?;
        let status = response.status();
        let text = body::read(response.into_body(), LONGEST_ANSWER).await.map_err(failed)?;
        let answer: Value = serde_json::from_slice(&text).unwrap_or_default();
        if !status.is_success() {
            return Err(Failure::new(answer["error"]["message"].as_str().unwrap_or(status.as_str())));
        }
        Ok((id, super::decode(answer)?))
    };
    let answer = tasks::runtime()?.block_on(async { timeout(limit, send).await });
    answer.map_err(|_| Failure::new(format!("no answer within {} s", limit.as_secs())))?
}

fn der(pem: &str) -> Result<CertificateDer<'static>, Failure> {
    CertificateDer::from_pem_slice(pem.as_bytes()).map_err(failed)
}

fn failed(error: impl std::error::Error) -> Failure {
    Failure::new(chain(&error))
}
