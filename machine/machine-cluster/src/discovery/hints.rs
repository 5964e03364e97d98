//! Handles discovery URLs for machines that have their own addresses. The URL is either a list of addresses or a token
//! under which addresses are collected.

use std::net::Ipv4Addr;

use fleet_discover::{Token, address_of, survey};
use kv_discovery::Source;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::tasks::runtime;

use super::{bad, empty_list, entries, source};

pub(super) struct Hints {
    url: String,
    /// The addresses in the list, or those currently registered under the token.
    pub(super) addresses: Vec<Ipv4Addr>,
    pub(super) token: Option<Token>,
}

impl Hints {
    pub(super) fn read(context: &Context, url: &str) -> Result<Self, Failure> {
        let (addresses, token) = match source(context, url)? {
            Source::Token { service, id } => {
                let token = Token::new(service, id);
                (call(token.addresses())?, Some(token))
            }
            Source::Etcd { .. } => {
                return Err(Failure::new("a cluster cannot be bootstrapped through etcd://")
                    .hint("use token://, file:/// or nodes://")
                    .code(Failure::CHECK_FAILED));
            }
            list => (parse(&entries(&list)?)?, None),
        };
        Ok(Self { url: url.to_owned(), addresses, token })
    }

    /// Fails if another cluster already uses this URL. `claimant` identifies the caller's own claim on the token, which
    /// is not a conflict.
    pub(super) fn require_unused(&self, claimant: Option<&str>) -> Result<(), Failure> {
        if let Some(token) = &self.token
            && call(token.claimant())?.is_some_and(|other| Some(other.as_str()) != claimant)
        {
            return Err(self.taken());
        }
        match runtime()?.block_on(survey::members(&self.addresses)).first() {
            Some((address, _)) => {
                Err(Failure::new(format!("{} lists {address}, which is in another cluster", self.url))
                    .hint("name that cluster with `--cluster`, or use another list or token")
                    .code(Failure::CHECK_FAILED))
            }
            None => Ok(()),
        }
    }

    pub(super) fn taken(&self) -> Failure {
        Failure::new(format!("{} belongs to another cluster", self.url))
            .hint("create a new token with `rmachine discovery create`")
            .code(Failure::CHECK_FAILED)
    }
}

/// Performs a request to a token service.
pub(super) fn call<T, E: std::fmt::Display>(
    request: impl Future<Output = Result<T, E>>,
) -> Result<T, Failure> {
    runtime()?.block_on(request).map_err(|error| {
        Failure::new(format!("could not use the discovery token: {error:#}")).hint(
            "`rmachine discovery serve` must run, and the token must be from its `rmachine discovery create`",
        )
    })
}

fn parse(entries: &[String]) -> Result<Vec<Ipv4Addr>, Failure> {
    let mut addresses = Vec::new();
    for entry in entries {
        let address = address_of(entry)
            .ok_or_else(|| bad(entry, "is not a valid IPv4 address, with or without a port"))?;
        // Such an address identifies no single machine: every machine would treat it as its own.
        let is_shared = address.is_loopback() || address.is_unspecified() || address.is_multicast();
        if is_shared || address.is_broadcast() {
            return Err(bad(entry, "is not an address at which one machine reaches another"));
        }
        if !addresses.contains(&address) {
            addresses.push(address);
        }
    }
    if addresses.is_empty() { Err(empty_list()) } else { Ok(addresses) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_keeps_its_order_and_may_span_networks() {
        let list = |text: &str| parse(&text.split_whitespace().map(str::to_owned).collect::<Vec<_>>());
        let two = [Ipv4Addr::new(203, 0, 113, 2), Ipv4Addr::new(10, 0, 0, 1)];
        assert_eq!(list("203.0.113.2:2376 b=https://10.0.0.1:2380 203.0.113.2").expect("valid"), two);
        for invalid in ["", "host:1", "127.0.0.1", "0.0.0.0", "224.0.0.1", "255.255.255.255"] {
            assert!(list(invalid).is_err(), "{invalid}");
        }
    }
}
