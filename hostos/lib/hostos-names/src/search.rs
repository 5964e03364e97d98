//! Runs the queries of one lookup, iterating over candidate names, then attempts, then servers.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use simple_dns::TYPE;
use simple_dns::rdata::RData;

use crate::query::{Query, Records, timed_out};
use crate::resolv_conf::ResolvConf;

/// The timeout of the first attempt. It is short, so that a dead first server does not use up the caller's deadline.
/// Later attempts wait as configured.
const FIRST_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);

/// An SRV record.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Service {
    /// The record's priority. Lower values come first.
    pub priority: u16,
    /// The share of clients among records of one priority.
    pub weight: u16,
    /// The port on which the service listens.
    pub port: u16,
    /// The service's host name, without a final dot.
    pub host: String,
}

pub(crate) fn addresses(config: &ResolvConf, name: &str, deadline: Instant) -> io::Result<Vec<IpAddr>> {
    let address = |record| match record {
        RData::A(a) => Some(IpAddr::V4(a.into())),
        RData::AAAA(aaaa) => Some(IpAddr::V6(aaaa.into())),
        _ => None,
    };
    Ok(search(config, name, &[TYPE::A, TYPE::AAAA], deadline)?.into_iter().filter_map(address).collect())
}

pub(crate) fn services(config: &ResolvConf, name: &str, deadline: Instant) -> io::Result<Vec<Service>> {
    let service = |record| {
        let RData::SRV(srv) = record else { return None };
        Some(Service {
            priority: srv.priority,
            weight: srv.weight,
            port: srv.port,
            host: srv.target.to_string(),
        })
    };
    let mut services: Vec<_> =
        search(config, name, &[TYPE::SRV], deadline)?.into_iter().filter_map(service).collect();
    services.sort();
    Ok(services)
}

/// Tries each candidate name in turn, and returns the first records found.
fn search(config: &ResolvConf, name: &str, types: &[TYPE], deadline: Instant) -> io::Result<Records> {
    let mut last = timed_out();
    for candidate in config.candidates(name) {
        for (server, timeout) in attempts(config) {
            match query(server, &candidate, types, deadline.min(Instant::now() + timeout)) {
                Ok(records) => return Ok(records),
                Err(error) => {
                    last = io::Error::new(error.kind(), format!("lookup {name} on {server}: {error}"))
                }
            }
            if Instant::now() >= deadline {
                return Err(last);
            }
            // A negative response is final: the other servers are for when there is no response.
            if last.kind() == io::ErrorKind::NotFound {
                break;
            }
        }
    }
    Err(last)
}

fn attempts(config: &ResolvConf) -> impl Iterator<Item = (SocketAddr, Duration)> {
    (0..config.attempts).flat_map(|attempt| {
        let is_short = attempt == 0 && config.attempts > 1;
        let timeout = if is_short { config.timeout.min(FIRST_ATTEMPT_TIMEOUT) } else { config.timeout };
        config.servers.iter().map(move |server| (*server, timeout))
    })
}

/// Queries all record types at once. If one query fails, the other queries' records are still returned.
fn query(server: SocketAddr, name: &str, types: &[TYPE], deadline: Instant) -> io::Result<Records> {
    let queries: Vec<_> = types.iter().map(|kind| Query::send(server, name, *kind)).collect();
    let mut records = Vec::new();
    let mut error = io::Error::new(io::ErrorKind::NotFound, "no such host");
    for query in queries {
        match query.and_then(|query| query.receive(deadline)) {
            Ok(found) => records.extend(found),
            Err(cause) => error = cause,
        }
    }
    if records.is_empty() { Err(error) } else { Ok(records) }
}
