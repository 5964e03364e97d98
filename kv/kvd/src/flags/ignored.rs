//! etcd's flags that have no effect here, and those of which only some values can be honoured. The former are accepted
//! and logged, as users bring whole unit files; other values of the latter are an error that says what to do instead.

use std::ffi::OsString;

use super::Misuse;

enum Handling {
    /// Without effect, and without harm.
    Accepted,
    /// Only these values, the sentence otherwise.
    Only(&'static [&'static str], &'static str),
}
use Handling::{Accepted, Only};

const V3_DISCOVERY: &str = "discovery uses the v2 protocol: give --discovery with the URL of a token";

/// Name, whether it takes a value of its own, and what becomes of it.
const FLAGS: &[(&str, bool, Handling)] = &[
    ("backend-batch-interval", true, Accepted),
    ("backend-batch-limit", true, Accepted),
    ("backend-bbolt-freelist-type", true, Accepted),
    ("bootstrap-defrag-threshold-megabytes", true, Accepted),
    ("client-cert-file", true, Accepted),
    ("client-key-file", true, Accepted),
    ("compact-hash-check-time", true, Accepted),
    ("compaction-batch-limit", true, Accepted),
    ("compaction-sleep-interval", true, Accepted),
    ("corrupt-check-time", true, Accepted),
    ("debug", false, Accepted),
    ("discovery-cacert", true, Only(&[""], V3_DISCOVERY)),
    ("discovery-cert", true, Only(&[""], V3_DISCOVERY)),
    ("discovery-dial-timeout", true, Accepted),
    ("discovery-endpoints", true, Only(&[""], V3_DISCOVERY)),
    ("discovery-fallback", true, Accepted),
    ("discovery-insecure-skip-tls-verify", false, Accepted),
    ("discovery-insecure-transport", false, Accepted),
    ("discovery-keepalive-time", true, Accepted),
    ("discovery-keepalive-timeout", true, Accepted),
    ("discovery-key", true, Only(&[""], V3_DISCOVERY)),
    ("discovery-password", true, Accepted),
    ("discovery-proxy", true, Only(&[""], "the discovery service is called directly: leave it out")),
    ("discovery-request-timeout", true, Accepted),
    ("discovery-token", true, Only(&[""], V3_DISCOVERY)),
    ("discovery-user", true, Accepted),
    ("distributed-tracing-address", true, Accepted),
    ("distributed-tracing-instance-id", true, Accepted),
    ("distributed-tracing-sampling-rate", true, Accepted),
    ("distributed-tracing-service-name", true, Accepted),
    ("downgrade-check-time", true, Accepted),
    ("enable-distributed-tracing", false, Accepted),
    ("enable-pprof", false, Accepted),
    ("experimental-backend-bbolt-freelist-type", true, Accepted),
    ("experimental-bootstrap-defrag-threshold-megabytes", true, Accepted),
    ("experimental-compact-hash-check-enabled", false, Accepted),
    ("experimental-compact-hash-check-time", true, Accepted),
    ("experimental-compaction-batch-limit", true, Accepted),
    ("experimental-compaction-sleep-interval", true, Accepted),
    ("experimental-corrupt-check-time", true, Accepted),
    ("experimental-distributed-tracing-address", true, Accepted),
    ("experimental-distributed-tracing-instance-id", true, Accepted),
    ("experimental-distributed-tracing-sampling-rate", true, Accepted),
    ("experimental-distributed-tracing-service-name", true, Accepted),
    ("experimental-downgrade-check-time", true, Accepted),
    ("experimental-enable-distributed-tracing", false, Accepted),
    ("experimental-enable-lease-checkpoint", false, Accepted),
    ("experimental-enable-lease-checkpoint-persist", false, Accepted),
    ("experimental-enable-v2v3", true, Only(&[""], "keys of v2 and of v3 are kept apart: leave it out")),
    ("experimental-initial-corrupt-check", false, Accepted),
    ("experimental-max-learners", true, Accepted),
    ("experimental-memory-mlock", false, Accepted),
    ("experimental-peer-skip-client-san-verification", false, Accepted),
    ("experimental-snapshot-catchup-entries", true, Accepted),
    ("experimental-stop-grpc-service-on-defrag", false, Accepted),
    ("experimental-txn-mode-write-with-shared-buffer", false, Accepted),
    ("experimental-warning-apply-duration", true, Accepted),
    ("experimental-warning-unary-request-duration", true, Accepted),
    ("feature-gates", true, Accepted),
    ("grpc-keepalive-min-time", true, Accepted),
    ("initial-election-tick-advance", false, Accepted),
    ("log-format", true, Accepted),
    ("log-package-levels", true, Accepted),
    ("max-learners", true, Accepted),
    ("max-snapshots", true, Accepted),
    ("max-wals", true, Accepted),
    ("memory-mlock", false, Accepted),
    ("metrics", true, Accepted),
    ("peer-skip-client-san-verification", false, Accepted),
    ("proxy", true, Only(&["", "off"], "start `kvd gateway start --endpoints=HOST:PORT,...` instead")),
    ("proxy-dial-timeout", true, Accepted),
    ("proxy-failure-wait", true, Accepted),
    ("proxy-read-timeout", true, Accepted),
    ("proxy-refresh-interval", true, Accepted),
    ("proxy-write-timeout", true, Accepted),
    ("raft-read-timeout", true, Accepted),
    ("raft-write-timeout", true, Accepted),
    ("snapshot-catchup-entries", true, Accepted),
    ("socket-reuse-address", false, Accepted),
    ("socket-reuse-port", false, Accepted),
    ("unsafe-no-fsync", false, Accepted),
    ("v2-deprecation", true, Accepted),
    ("warning-apply-duration", true, Accepted),
    ("warning-unary-request-duration", true, Accepted),
];

/// The flags' names.
pub(super) fn names() -> impl Iterator<Item = &'static str> {
    FLAGS.iter().map(|(name, ..)| *name)
}

/// Takes these flags out of a command line; what is left, and those that have no effect.
pub(super) fn take(args: Vec<OsString>) -> Result<(Vec<OsString>, Vec<&'static str>), Misuse> {
    let mut ignored = Vec::new();
    let mut left = Vec::new();
    let mut args = args.into_iter().peekable();
    while let Some(arg) = args.next() {
        let text = arg.to_str().and_then(|text| text.strip_prefix("--"));
        let (name, value) =
            match text.map(|text| text.split_once('=').map_or((text, None), |(n, v)| (n, Some(v)))) {
                Some((name, value)) => (name, value),
                None => {
                    left.push(arg);
                    continue;
                }
            };
        let Some((name, has_value, ours)) = FLAGS.iter().find(|(known, ..)| *known == name) else {
            left.push(arg);
            continue;
        };
        let value = match (value, has_value) {
            (Some(value), _) => value.to_owned(),
            (None, false) => "true".to_owned(),
            (None, true) => match args.next() {
                Some(value) => value.to_string_lossy().into_owned(),
                None => return Err(Misuse::usage(format!("flag needs an argument: -{name}"))),
            },
        };
        check(name, ours, &value)?;
        if matches!(ours, Accepted) {
            ignored.push(*name);
        }
    }
    Ok((left, ignored))
}

fn check(name: &str, ours: &Handling, value: &str) -> Result<(), Misuse> {
    match ours {
        Only(allowed, why) if !allowed.contains(&value) => {
            Err(Misuse::refused(format!("--{name}={value} is not supported: {why}")))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn taken(args: &[&str]) -> Result<(Vec<OsString>, Vec<&'static str>), Misuse> {
        take(args.iter().map(OsString::from).collect())
    }

    #[test]
    fn harmless_flags_vanish_and_others_are_refused() {
        let (left, ignored) = taken(&["kvd", "--max-wals", "5", "--enable-pprof", "--name=a", "--proxy=off"])
            .expect("harmless");
        assert_eq!(left, ["kvd", "--name=a"]);
        assert_eq!(ignored, ["max-wals", "enable-pprof"]);
        let refused = taken(&["kvd", "--proxy=on"]).expect_err("there is none");
        assert!(refused.to_string().contains("gateway start"), "{refused}");
    }
}
