//! Queries the machines at given addresses for their identity, and trusts only responses that prove knowledge of the
//! shared secret.
//!
//! One TCP connection carries one exchange. The request is 32 random bytes and their HMAC-SHA256. The response is an
//! HMAC over those bytes and an [`Answer`], followed by that answer as JSON. Nothing in the exchange is confidential.
//! An answer contains its sender's address, so an attacker gains nothing by relaying it. The random bytes prevent
//! replays.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use connection_limit::Limit;
use discovery_core::Peer;
use futures_util::{StreamExt as _, stream};
use net_transport::accept::{self, OnStop};
use net_transport::tls::{Tls, Trust};
use ring::hmac;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::{FLEET_PORT, Settings};

/// The TCP port on which machines answer surveys.
pub const PORT: u16 = 7655;
const TIMEOUT: Duration = Duration::from_secs(3);
const MAX_RESPONSE: u64 = 4096;
const MAX_CONNECTIONS: usize = 128;
/// The maximum number of addresses that one survey queries. It equals the size of the largest address range that a
/// discovery list may contain.
const MAX_ADDRESSES: usize = 4096;
const REQUEST: &[u8] = b"rmachine discovery 1 request";
const RESPONSE: &[u8] = b"rmachine discovery 1 response";

/// What a machine says about itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Answer {
    /// The machine's id, address and cluster.
    pub peer: Peer,
    /// The machine's host name.
    pub name: String,
    /// Whether the machine holds the CA's key.
    pub is_manager: bool,
    /// The public key of the machine's ssh server, or empty.
    pub host_key: String,
}

/// The answers of the machines that share these settings.
pub async fn machines(settings: &Settings, addresses: &[Ipv4Addr]) -> Vec<Answer> {
    let key = key(settings);
    query_all(addresses, |address| query(&key, (address, PORT).into())).await
}

/// Queries fleetd's port at each of `addresses`, to find members of any cluster. Returns the address of each member
/// that answers, with the fingerprint of the CA that it reports. The responses are not authenticated.
pub async fn members(addresses: &[Ipv4Addr]) -> Vec<(Ipv4Addr, String)> {
    let authority_of = |address| async move {
        let tls = Tls::new(Trust::Anything, None).ok()?;
        let url = format!("https://{address}:{FLEET_PORT}/fleet/v1/join/authority");
        let (_, _, text) =
            kv_client::fetch::fetch(http::Method::GET, &url, None, Some(&tls), TIMEOUT).await.ok()?;
        let reply: fleet_join::AuthorityReply = serde_json::from_str(&text).ok()?;
        Some((address, swarm_node::fingerprint(&reply.authority)))
    };
    query_all(addresses, authority_of).await
}

async fn query_all<T, F: Future<Output = Option<T>>>(
    addresses: &[Ipv4Addr],
    query: impl Fn(Ipv4Addr) -> F,
) -> Vec<T> {
    let queries = addresses.iter().take(MAX_ADDRESSES).map(|address| timeout(TIMEOUT, query(*address)));
    let results: Vec<_> = stream::iter(queries).buffered(MAX_CONNECTIONS).collect().await;
    results.into_iter().flatten().flatten().collect()
}

async fn query(key: &hmac::Key, address: SocketAddr) -> Option<Answer> {
    let nonce: [u8; 32] = rand::random();
    let tag = hmac::sign(key, &[REQUEST, &nonce].concat());
    let mut stream = TcpStream::connect(address).await.ok()?;
    stream.write_all(&[&nonce, tag.as_ref()].concat()).await.ok()?;
    let mut response = Vec::new();
    stream.take(MAX_RESPONSE).read_to_end(&mut response).await.ok()?;
    verify(key, &nonce, &response)
}

/// Answers surveys with the latest value of `answer`, until the future is dropped.
pub(crate) async fn serve(settings: &Settings, listener: TcpListener, answer: watch::Receiver<Answer>) {
    let serve_one = |stream, _| {
        let exchange = timeout(TIMEOUT, respond(key(settings), stream, answer.clone()));
        // A client that gets no answer asks again.
        async move { exchange.await.ok().flatten().unwrap_or_default() }
    };
    accept::each(Limit::new("discovery", MAX_CONNECTIONS), OnStop::Close, || listener.accept(), serve_one)
        .await;
}

async fn respond(key: hmac::Key, mut stream: TcpStream, answer: watch::Receiver<Answer>) -> Option<()> {
    let mut request = [0; 64];
    stream.read_exact(&mut request).await.ok()?;
    let (nonce, tag) = request.split_at(32);
    hmac::verify(&key, &[REQUEST, nonce].concat(), tag).ok()?;
    let response = sign(&key, nonce, &answer.borrow());
    stream.write_all(&response).await.ok()
}

fn sign(key: &hmac::Key, nonce: &[u8], answer: &Answer) -> Vec<u8> {
    let json = serde_json::to_vec(answer).expect("an answer is plain JSON");
    [hmac::sign(key, &[RESPONSE, nonce, &json].concat()).as_ref(), &json].concat()
}

fn verify(key: &hmac::Key, nonce: &[u8], response: &[u8]) -> Option<Answer> {
    let (tag, json) = response.split_at_checked(32)?;
    hmac::verify(key, &[RESPONSE, nonce, json].concat(), tag).ok()?;
    serde_json::from_slice(json).ok()
}

fn key(settings: &Settings) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, &settings.secret)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_counts_only_with_the_secret_unchanged_and_for_its_own_request() {
        let [ours, other] = [(); 2].map(|()| key(&Settings::new("home".into(), 1, 0)));
        let peer = Peer::new("a".into(), Ipv4Addr::LOCALHOST, true);
        let answer = Answer { peer, name: "a".into(), is_manager: false, host_key: String::new() };
        let response = sign(&ours, &[1; 32], &answer);
        assert_eq!(verify(&ours, &[1; 32], &response), Some(answer));
        assert_eq!(verify(&other, &[1; 32], &response), None);
        assert_eq!(verify(&ours, &[2; 32], &response), None);
        for index in 0..response.len() {
            let mut changed = response.clone();
            changed[index] ^= 1;
            assert_eq!(verify(&ours, &[1; 32], &changed), None);
            assert_eq!(verify(&ours, &[1; 32], &response[..index]), None);
        }
    }
}
