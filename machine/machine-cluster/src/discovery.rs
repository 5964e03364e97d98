//! Interprets discovery URLs for commands: finds the service that hosts a token, or the addresses in a list.
//!
//! On a switch, kvd itself bootstraps through the URL. On other networks, [`routed`] applies the URL during `create`.
//! Machines that rmachine does not create boot with a [`shared_config`], and the workstation can then [`adopt`] their
//! cluster.

mod adoption;
mod config;
mod hints;
pub mod routed;

use std::borrow::Cow;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

pub use adoption::{adopt, adopt_formed, fingerprint};
pub use config::shared_config;
use http::Method;
use kv_client::fetch::fetch;
use kv_discovery::Source;
use machine_control::context::Context;
use machine_control::failure::{Failure, chain};
use machine_control::tasks::runtime;

/// The file in which this store's discovery service records its listening address.
pub const ADDRESS_FILE: &str = "discovery.address";
/// The workstation's address as seen by a guest on QEMU's user network.
const WORKSTATION: &str = "10.0.2.2";
const LIMIT: Duration = Duration::from_secs(10);

/// Parses a discovery URL; `token://ID` is served by this store's own service.
pub fn source(context: &Context, url: &str) -> Result<Source, Failure> {
    let own = own_service(context);
    Source::parse(&without_version(url), own.as_deref()).map_err(|error| {
        let hint = "use token://ID (see `rmachine discovery serve`), token://HOST:PORT/ID, file:///PATH or \
                    nodes://A,B";
        Failure::new(chain(&error)).hint(hint).code(Failure::CHECK_FAILED)
    })
}

/// Strips `/v1` from `token://HOST:PORT/v1/ID`, the form that classic swarm documents for a private service. All our
/// requests add the protocol version themselves.
fn without_version(url: &str) -> Cow<'_, str> {
    let token = url.strip_prefix("token://").and_then(|rest| rest.rsplit_once('/'));
    match token.and_then(|(service, id)| Some((service.strip_suffix("/v1")?, id))) {
        Some((service, id)) => format!("token://{service}/{id}").into(),
        None => url.into(),
    }
}

/// Returns the base URL of this store's discovery service, if one was started.
pub fn own_service(context: &Context) -> Option<String> {
    let text = std::fs::read_to_string(context.store.root().join(ADDRESS_FILE)).ok()?;
    text.trim().parse::<SocketAddr>().ok().map(|address| format!("http://{address}"))
}

/// Returns the entries that a discovery source currently lists.
pub fn entries(source: &Source) -> Result<Vec<String>, Failure> {
    runtime()?.block_on(source.entries()).map_err(|error| Failure::new(chain(&error)))
}

/// Returns whether a discovery URL can be queried. Returns false for an empty URL. Also returns false for `token://ID`
/// if this storage path has no discovery service, because the token then merely names a cluster.
pub fn is_served(context: &Context, url: &str) -> bool {
    let is_bare_token = url.strip_prefix("token://").is_some_and(|id| !id.is_empty() && !id.contains('/'));
    !url.is_empty() && (!is_bare_token || own_service(context).is_some())
}

/// Rejects a discovery URL at which no machine could register. Call this before creating any machine.
pub fn check(context: &Context, url: &str) -> Result<(), Failure> {
    let source = source(context, url)?;
    if matches!(source, Source::Token { .. } | Source::Etcd { .. }) {
        entries(&source).map_err(|failure| failure.within(&format!("no machine can be listed at {url}")))?;
    }
    Ok(())
}

/// Registers an engine at classic swarm's discovery URL, without an expiry.
pub fn register(context: &Context, url: &str, entry: &str) -> Result<(), Failure> {
    let source = source(context, url)?;
    if matches!(source, Source::Nodes(_) | Source::File(_)) {
        // Static node lists and files are maintained by hand.
        return Ok(());
    }
    runtime()?
        .block_on(source.register(entry, Duration::ZERO))
        .map_err(|error| Failure::because(format!("{entry} is not listed at {url}"), &error))
}

/// Sets a token's number of initial members, unless it is already set. Returns the URL at which machines reach the
/// token.
pub(crate) fn prepare(service: &str, id: &str, count: usize) -> Result<String, Failure> {
    let url = format!("{service}/{id}/_config/size");
    let failed = |text: String| {
        Failure::new(format!("the token service at {service} does not know token `{id}`: {text}"))
            .hint("create a token with `rmachine discovery create`")
    };
    let runtime = runtime()?;
    let (status, _, text) = runtime
        .block_on(fetch(
            Method::PUT,
            &format!("{url}?prevExist=false"),
            Some(format!("value={count}")),
            None,
            LIMIT,
        ))
        .map_err(|error| {
            Failure::because(format!("the token service at {service} does not answer"), &error)
                .hint("start it with `rmachine discovery serve`")
        })?;
    if !(200..300).contains(&status) && status != 412 {
        return Err(failed(text));
    }
    Ok(format!("{}/{id}", as_guests_see(service)))
}

fn as_guests_see(service: &str) -> String {
    let (scheme, host) = service.split_once("://").unwrap_or(("http", service));
    let (name, port) = host.rsplit_once(':').unwrap_or((host, "80"));
    let name = if matches!(name, "127.0.0.1" | "localhost") { WORKSTATION } else { name };
    format!("{scheme}://{name}:{port}")
}

/// Parses the addresses of a discovery list, which must all be on one of our networks.
pub(crate) fn addresses(entries: &[String]) -> Result<Vec<Ipv4Addr>, Failure> {
    let mut found = Vec::new();
    for entry in entries {
        let address = fleet_discover::address_of(entry)
            .ok_or_else(|| bad(entry, "is not a valid IPv4 address, with or without a port"))?;
        let [.., last] = address.octets();
        if !machine_switch::Network::HOSTS.contains(&last) || !address.is_private() {
            return Err(bad(
                entry,
                "cannot be given to a machine: use a private address that ends in 10 to 250",
            ));
        }
        if found.first().is_some_and(|first: &Ipv4Addr| first.octets()[..3] != address.octets()[..3]) {
            return Err(bad(entry, "is on another network than the first entry"));
        }
        if !found.contains(&address) {
            found.push(address);
        }
    }
    if found.is_empty() {
        return Err(empty_list());
    }
    Ok(found)
}

fn empty_list() -> Failure {
    Failure::new("the discovery list is empty")
        .hint("write one machine on each line, such as 192.168.1.11:2376")
        .code(Failure::CHECK_FAILED)
}

fn bad(entry: &str, why: &str) -> Failure {
    Failure::new(format!("`{entry}` in the discovery list {why}")).code(Failure::CHECK_FAILED)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_addresses_of_one_network() {
        let list = |entries: &[&str]| addresses(&entries.iter().map(|&e| e.to_owned()).collect::<Vec<_>>());
        let two = [Ipv4Addr::new(10, 66, 0, 10), Ipv4Addr::new(10, 66, 0, 11)];
        assert_eq!(list(&["10.66.0.10:2380", "b=https://10.66.0.11:2380", "10.66.0.10"]).expect("good"), two);
        for bad in [&["x:1"][..], &["8.8.8.8:1"], &["10.0.0.1"], &["10.0.0.10", "10.0.1.10"], &[]] {
            assert!(list(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn the_version_in_a_token_url_is_no_part_of_the_service() {
        for (url, same) in [
            ("token://10.0.0.1:7654/v1/abc", "token://10.0.0.1:7654/abc"),
            ("token://10.0.0.1:7654/abc", "token://10.0.0.1:7654/abc"),
            ("token://h/base/v1/abc", "token://h/base/abc"),
            ("token://v1/abc", "token://v1/abc"),
            ("file:///v1/abc", "file:///v1/abc"),
        ] {
            assert_eq!(without_version(url), same);
        }
    }

    #[test]
    fn guests_see_this_workstation_elsewhere() {
        assert_eq!(as_guests_see("http://127.0.0.1:7654"), "http://10.0.2.2:7654");
        assert_eq!(as_guests_see("http://disco.example"), "http://disco.example:80");
    }
}
