//! Mounts the dashboard, and keeps other web pages from using a browser's client certificate.

use std::io;
use std::sync::Arc;

use dashboard::MemberSetup;
use fleet_join::CertificateRole;
use http::{Request, StatusCode};
use hyper::body::Incoming;
use kv_client::{Dialer, Tls};

use super::Api;
use super::reply::{Reply, error};
use crate::swarm::Node;

/// Rejects cross-site requests on TLS connections. A front end behind a proxy on the Unix socket is not affected.
pub(super) fn refuse_other_sites(api: &Api, request: &Request<Incoming>) -> Option<Reply> {
    (api.source.is_some() && dashboard::is_from_another_site(request))
        .then(|| error(StatusCode::FORBIDDEN, "requests from other web pages are refused"))
}

pub(super) async fn serve(api: &Api, role: &CertificateRole, request: Request<Incoming>) -> Reply {
    if api.source.is_none() {
        return error(StatusCode::NOT_FOUND, "the dashboard is served on the TLS port only");
    }
    let setup = MemberSetup {
        registry: api.registry.clone(),
        api: api.record.borrow().api.clone(),
        tls: api.identity().map(|identity| Tls::from_rustls(identity.client)),
        engines: match api.node() {
            Some(node) if api.signer().signs() => Some(engine_dialer(&node)),
            _ => None,
        },
    };
    api.dashboard.handle(role, request, setup).await
}

fn engine_dialer(node: &Arc<Node>) -> Dialer {
    let node = Arc::downgrade(node);
    Dialer::new(move |machine, _| {
        let node = node.upgrade();
        Box::pin(async move {
            let node = node.ok_or(io::ErrorKind::NotConnected)?;
            node.connect_engine(&machine).await.map_err(|error| io::Error::other(format!("{error:#}")))
        })
    })
}
