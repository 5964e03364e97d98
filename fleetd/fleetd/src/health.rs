//! Finds the problems that keep this machine from working in the cluster. Every check looks at the present state, so a
//! problem disappears with its cause.

use std::net::{IpAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Duration;

use fleet_api::health::Problem;
use kv_client::{Client, Lag};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use time::OffsetDateTime;
use tokio::sync::watch;

use crate::config::Config;
use crate::faults::Faults;

const STORE_TIMEOUT: Duration = Duration::from_secs(1);
/// The free-space threshold in bytes. A disk counts as full when its free space is below this threshold and also below
/// 5%.
const FULL_BYTES: u64 = 256 << 20;
/// Where the engine, the store and fleetd keep their data.
const DATA_DIRECTORIES: [&str; 3] = ["/var/lib/docker", "/var/lib/kv", "/var/lib/fleet"];

/// What the checks need of the configuration.
pub(crate) struct Checks {
    /// This machine's certificates, then its CAs.
    certificates: Vec<PathBuf>,
    pub(crate) directories: Vec<PathBuf>,
    pub(crate) faults: watch::Sender<Faults>,
    /// The most recent advertised address that was actually found on a local interface.
    local_address: Mutex<Option<IpAddr>>,
}

impl Checks {
    pub(crate) fn new(config: &Config, address: &str) -> Self {
        let files = [&config.tls[1], &config.etcd_tls[1], &config.tls[0], &config.etcd_tls[0]];
        let mut certificates: Vec<PathBuf> = files.into_iter().flatten().cloned().collect();
        certificates.dedup();
        let data = DATA_DIRECTORIES.map(PathBuf::from);
        let directories = data.into_iter().chain([config.units_directory.clone()]).collect();
        let local_address = Mutex::new(address.parse().ok().filter(|address| is_local(*address)));
        Self { certificates, directories, faults: watch::Sender::default(), local_address }
    }

    /// Runs all checks, and lists causes before their effects. `address` is this machine's advertised address.
    pub(crate) async fn run(&self, store: &Client, address: &str) -> Vec<Problem> {
        let now = OffsetDateTime::now_utc();
        let Faults { disk, manager } = self.faults.borrow().clone();
        let mut problems = Vec::from_iter(disk.into_iter().chain(manager));
        problems.extend(crate::restore::problem());
        problems.extend(self.certificates.iter().filter_map(|file| certificate(file, now)));
        problems.extend(self.address(address));
        problems.extend(self.directories.iter().find_map(|directory| full_disk(directory)));
        if let Ok(Ok(status)) = tokio::time::timeout(STORE_TIMEOUT, store.status()).await
            && !status.errors.is_empty()
        {
            let errors: Vec<_> = status.errors.iter().map(|error| error.trim()).collect();
            let cause = format!("the store reports: {}", errors.join(", "));
            problems.push(Problem::new(
                "store",
                cause,
                "`kvctl endpoint status --cluster` shows each member",
            ));
        }
        problems.extend(store.lag().filter(|lag| lag.duration >= Lag::NOTABLE).map(|lag| {
            let remedy =
                "`kvctl endpoint health` on this machine tests the store; fleetd catches up by itself";
            Problem::new("lag", format!("fleetd {lag}"), remedy)
        }));
        problems
    }

    /// Checks that this machine still has its advertised address. Behind NAT, it is normal that no interface has the
    /// address. A missing address therefore counts as lost only if an interface once had it, or if the machine now has
    /// another address in the same /24, as happens after a new DHCP lease.
    fn address(&self, address: &str) -> Option<Problem> {
        let address: IpAddr = address.parse().ok()?;
        let mut local = self.local_address.lock().expect("no holder of this lock panics");
        if is_local(address) {
            *local = Some(address);
            return None;
        }
        let has_moved = source_towards(address).is_some_and(|own| are_neighbours(own, address));
        (*local == Some(address) || has_moved).then(|| {
            let cause =
                format!("this machine no longer has the address {address}, at which the others reach it");
            let remedy = "give it that address back (`ip address` lists the present ones), or name its new one: \
                          `rmachine relocate NAME=ADDRESS`, or `public_ip` if you configured fleetd yourself";
            Problem::new("address", cause, remedy)
        })
    }
}

pub(crate) fn is_local(address: IpAddr) -> bool {
    !UdpSocket::bind((address, 0)).is_err_and(|error| error.kind() == std::io::ErrorKind::AddrNotAvailable)
}

/// The IPv4 address that packets to `peer` would leave from. Connecting a datagram socket sends nothing.
pub(crate) fn source_towards(peer: IpAddr) -> Option<IpAddr> {
    let socket = UdpSocket::bind(("0.0.0.0", 0)).ok()?;
    socket.connect((peer, 9)).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

fn are_neighbours(one: IpAddr, other: IpAddr) -> bool {
    matches!((one, other), (IpAddr::V4(one), IpAddr::V4(other)) if one.octets()[..3] == other.octets()[..3])
}

/// Checks the validity of a certificate file. In a chain, the first certificate must be valid. In a CA bundle, at least
/// one certificate must be.
fn certificate(file: &Path, now: OffsetDateTime) -> Option<Problem> {
    let all: Vec<_> = CertificateDer::pem_file_iter(file).ok()?.flatten().collect();
    let all: Vec<_> =
        all.iter().filter_map(|der| Some(x509_parser::parse_x509_certificate(der).ok()?.1)).collect();
    let first = all.first()?;
    let period = |it: &x509_parser::certificate::X509Certificate<'_>| {
        it.validity().not_before.to_datetime()..=it.validity().not_after.to_datetime()
    };
    if all.iter().take(if first.is_ca() { all.len() } else { 1 }).any(|it| period(it).contains(&now)) {
        return None;
    }
    let file = file.display();
    let (from, until) = period(first).into_inner();
    Some(if now < from {
        let cause = format!(
            "the certificate in {file} is not valid before {}, and it is {}",
            from.date(),
            now.date()
        );
        Problem::new("certificate", cause, "check this machine's clock with `date`")
    } else {
        let remedy = "`rmachine regenerate-certs` issues another; other hosts join again with `fleetctl join` \
                      or `docker swarm join`";
        Problem::new("certificate", format!("the certificate in {file} expired on {}", until.date()), remedy)
    })
}

fn full_disk(directory: &Path) -> Option<Problem> {
    let stat = nix::sys::statvfs::statvfs(directory).ok()?;
    let total = stat.blocks() * stat.fragment_size();
    let free = stat.blocks_available() * stat.fragment_size();
    let left = if free < (total / 20).min(FULL_BYTES) {
        format!("{} MiB are free", free >> 20)
    } else if stat.files() > 0 && stat.files_available() == 0 {
        "no inode is free".to_owned()
    } else {
        return None;
    };
    let cause = format!("the disk of {} is full: {left}", directory.display());
    Some(Problem::new("disk", cause, "`docker system prune` frees space"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_outside_its_period_is_named_with_its_date() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("cert.pem");
        let mut params = rcgen::CertificateParams::default();
        params.not_before = rcgen::date_time_ymd(2020, 1, 1);
        params.not_after = rcgen::date_time_ymd(2021, 1, 1);
        std::fs::write(&file, params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().pem())
            .unwrap();
        let cause = |year| certificate(&file, rcgen::date_time_ymd(year, 6, 1)).map(|it| it.cause);
        assert_eq!(cause(2020), None);
        assert!(cause(2021).unwrap().ends_with("cert.pem expired on 2021-01-01"));
        assert!(cause(2019).unwrap().ends_with("is not valid before 2020-01-01, and it is 2019-06-01"));
    }
}
