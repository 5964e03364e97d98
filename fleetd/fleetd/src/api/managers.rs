//! Handles the requests that only managers can serve, because the store denies workers access to membership and machine
//! settings. A worker forwards such a request to a manager, authenticating with its own certificate. Through a worker,
//! a client can therefore list the members and drain or remove that worker, but cannot act on another machine.

use anyhow::Context as _;
use http::{Method, Request};
use hyper::body::Incoming;

use super::Api;
use super::api_error::{ApiError, body_of};
use super::membership::not_a_signer;
use super::peer::{PASSED_ON, PeerRequest};
use super::reply::Reply;
use super::units::LONGEST_BODY;

/// Returns whether a worker must forward this request to a manager. Join requests are not included, because they are
/// forwarded separately after their token has been examined.
pub(super) fn must_do(method: &Method, inside: &str) -> bool {
    let resource = inside.trim_start_matches('/');
    let is_of =
        |name: &str| resource.strip_prefix(name).is_some_and(|it| it.is_empty() || it.starts_with('/'));
    let reads = matches!(*method, Method::GET | Method::HEAD);
    is_of("join/members")
        || is_of("tasks")
        || is_of("join/invitations")
        || !reads && (is_of("machines") || is_of("drain"))
}

impl Api {
    /// Forwards a request to a manager.
    pub(super) async fn by_manager(&self, request: Request<Incoming>) -> Result<Reply, ApiError> {
        if request.headers().contains_key(PASSED_ON) {
            return Err(not_a_signer(&[]));
        }
        let method = request.method().clone();
        let uri = request.uri().clone();
        let path = uri.path_and_query().map_or("/", |it| it.as_str());
        let body = body_of(request, LONGEST_BODY).await?;
        self.pass_to_signer(&method, path, body).await
    }

    /// Sends a request to any manager, so that the manager sees and records this machine's certificate.
    pub(crate) async fn call_manager(&self) -> anyhow::Result<()> {
        let identity =
            self.identity().context("this machine has no certificate for its API: set tls_cert_file")?;
        let managers = self.signers().await.context("no manager is known")?;
        let mut outcome = Err(anyhow::anyhow!("no manager is registered"));
        for address in &managers {
            let answer = PeerRequest::get(address, "/fleet/v1/join/authority").send(identity.clone()).await;
            match answer.with_context(|| format!("manager {address}")) {
                Ok(_) => return Ok(()),
                Err(error) => outcome = Err(error),
            }
        }
        outcome
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn managers_see_to_members_and_to_how_machines_are_set() {
        for (method, path) in [
            (Method::GET, "/join/members"),
            (Method::POST, "/join/invitations"),
            (Method::DELETE, "/machines/m1"),
            (Method::PATCH, "/machines"),
            (Method::PUT, "/drain/m1"),
        ] {
            assert!(must_do(&method, path), "{method} {path}");
        }
        for (method, path) in [
            (Method::GET, "/machines"),
            (Method::POST, "/join"),
            (Method::GET, "/join/authority"),
            (Method::PUT, "/units/drain.service"),
            (Method::GET, "/journal/machines"),
        ] {
            assert!(!must_do(&method, path), "{method} {path}");
        }
    }
}
