//! Manages the machine's clock: enforces a lower bound, sets the time before anything is fetched, and then keeps it
//! synchronised.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use hostos_timesync::{Config, SystemClock, build_date, floor, follow_prompted, keep_floor, set_once};
use nix::sys::time::TimeSpec;
use nix::time::{ClockId, clock_settime};
use tokio::sync::Notify;
use x509_parser::pem::parse_x509_pem;

/// How long a fetch waits for a time server. After that, certificates are checked against the unsynchronised clock.
const BEFORE_FETCH: Duration = Duration::from_secs(3);

/// The server certificate of this machine's engine, which the machine's creator installed.
const CERTIFICATE: &str = "/etc/docker/server.pem";

/// The file that exists while the clock is synchronised, as with systemd-timesyncd.
const SYNCHRONIZED: &str = "/run/systemd/timesync/synchronized";

/// Advances the clock if it is earlier than the image's build time, or earlier than the time saved by the machine's
/// last run. Time servers may still set the clock back.
pub(crate) fn not_before_the_floor() {
    not_before(floor(), "this image was built or last ran");
}

/// If this machine's certificate is not valid yet according to the clock, advances the clock until it is. Otherwise
/// clients' certificates would seem to be from the future. Time servers may still set the clock back.
pub(crate) fn not_before_the_certificate() {
    if let Some(made) = fs::read(CERTIFICATE).ok().and_then(|pem| made_at(&pem)) {
        not_before(made, "its certificate was made");
    }
}

fn made_at(pem: &[u8]) -> Option<SystemTime> {
    let (_, pem) = parse_x509_pem(pem).ok()?;
    let from = pem.parse_x509().ok()?.validity().not_before.timestamp();
    Some(UNIX_EPOCH + Duration::from_secs(from.try_into().ok()?))
}

fn not_before(earliest: SystemTime, what: &str) {
    if SystemTime::now() >= earliest {
        return;
    }
    let since = earliest.duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO);
    match clock_settime(ClockId::CLOCK_REALTIME, TimeSpec::from_duration(since)) {
        Ok(()) => tracing::warn!("the clock showed a time before {what}; it is set to that"),
        Err(error) => tracing::warn!(%error, "clock not set"),
    }
}

/// Sets the clock from a time server, if one is reachable, because certificates are about to be verified.
pub(crate) async fn set_before_fetch(network: &[String]) {
    let servers = Config::read().choose(network);
    if let Err(error) = set_once(&servers, &mut SystemClock, build_date(), BEFORE_FETCH).await {
        tracing::warn!(%error, "the clock is not compared with anyone's before the config is fetched");
    }
}

/// Keeps the clock synchronised. Never returns.
pub(crate) async fn keep_right(network: impl Fn() -> Vec<String>, woken: &Notify) {
    // The config may have supplied time settings, so they are read only now that it has been applied.
    let config = Config::read();
    let servers = move || config.choose(&network());
    follow_prompted(
        servers,
        SystemClock,
        build_date(),
        Some(PathBuf::from(SYNCHRONIZED)),
        |_| keep_floor(),
        woken,
    )
    .await;
}

/// Saves the current time for the next boot, if the clock is synchronised or was set back by hand.
pub(crate) fn remember() {
    if PathBuf::from(SYNCHRONIZED).exists() || SystemTime::now() < floor() {
        keep_floor();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_says_when_it_was_made() {
        let mut params = rcgen::CertificateParams::default();
        params.not_before = rcgen::date_time_ymd(2031, 5, 17);
        let certificate = params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap();
        let made = UNIX_EPOCH + Duration::from_secs(1_936_742_400);
        assert_eq!(made_at(certificate.pem().as_bytes()), Some(made));
        assert_eq!(made_at(b"-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"), None);
        assert_eq!(made_at(b""), None);
    }
}
