//! etcd's flags that have no effect here, which are accepted and logged because users bring whole unit files, and
//! those that changed their name between its releases.

use std::ffi::OsString;

use super::Misuse;

enum Handling {
    /// Without effect, and without harm.
    Ignored,
    /// Another name of this flag.
    Alias(&'static str),
}
use Handling::{Alias, Ignored};

/// Name, whether it takes a value of its own, and what becomes of it.
const FLAGS: &[(&str, bool, Handling)] = &[
    ("backend-batch-interval", true, Ignored),
    ("backend-batch-limit", true, Ignored),
    ("backend-bbolt-freelist-type", true, Ignored),
    ("bootstrap-defrag-threshold-megabytes", true, Ignored),
    ("client-cert-file", true, Ignored),
    ("client-key-file", true, Ignored),
    ("compaction-batch-limit", true, Ignored),
    ("compaction-sleep-interval", true, Ignored),
    ("discovery-keepalive-time", true, Ignored),
    ("discovery-keepalive-timeout", true, Ignored),
    ("distributed-tracing-address", true, Ignored),
    ("distributed-tracing-instance-id", true, Ignored),
    ("distributed-tracing-sampling-rate", true, Ignored),
    ("distributed-tracing-service-name", true, Ignored),
    ("downgrade-check-time", true, Ignored),
    ("enable-distributed-tracing", false, Ignored),
    ("enable-pprof", false, Ignored),
    ("experimental-backend-bbolt-freelist-type", true, Ignored),
    ("experimental-bootstrap-defrag-threshold-megabytes", true, Ignored),
    ("experimental-compact-hash-check-enabled", false, Alias("compact-hash-check-enabled")),
    ("experimental-compact-hash-check-time", true, Alias("compact-hash-check-time")),
    ("experimental-compaction-batch-limit", true, Ignored),
    ("experimental-compaction-sleep-interval", true, Ignored),
    ("experimental-corrupt-check-time", true, Alias("corrupt-check-time")),
    ("experimental-distributed-tracing-address", true, Ignored),
    ("experimental-distributed-tracing-instance-id", true, Ignored),
    ("experimental-distributed-tracing-sampling-rate", true, Ignored),
    ("experimental-distributed-tracing-service-name", true, Ignored),
    ("experimental-downgrade-check-time", true, Ignored),
    ("experimental-enable-distributed-tracing", false, Ignored),
    ("experimental-enable-lease-checkpoint", false, Ignored),
    ("experimental-enable-lease-checkpoint-persist", false, Ignored),
    ("experimental-enable-v2v3", true, Ignored),
    ("experimental-initial-corrupt-check", false, Alias("initial-corrupt-check")),
    ("experimental-max-learners", true, Alias("max-learners")),
    ("experimental-memory-mlock", false, Ignored),
    ("experimental-peer-skip-client-san-verification", false, Ignored),
    ("experimental-set-member-localaddr", false, Ignored),
    ("experimental-snapshot-catchup-entries", true, Ignored),
    ("experimental-stop-grpc-service-on-defrag", false, Ignored),
    ("experimental-txn-mode-write-with-shared-buffer", false, Ignored),
    ("experimental-wait-cluster-ready-timeout", true, Ignored),
    ("experimental-warning-apply-duration", true, Ignored),
    ("experimental-warning-unary-request-duration", true, Alias("warning-unary-request-duration")),
    ("grpc-keepalive-min-time", true, Ignored),
    ("initial-election-tick-advance", false, Ignored),
    ("log-output", true, Alias("log-outputs")),
    ("log-package-levels", true, Ignored),
    ("max-snapshots", true, Ignored),
    ("max-wals", true, Ignored),
    ("memory-mlock", false, Ignored),
    ("metrics", true, Ignored),
    ("next-cluster-version-compatible", false, Ignored),
    ("peer-skip-client-san-verification", false, Ignored),
    ("proxy-write-timeout", true, Ignored),
    ("raft-read-timeout", true, Ignored),
    ("raft-write-timeout", true, Ignored),
    ("snapshot-catchup-entries", true, Ignored),
    ("socket-reuse-address", false, Ignored),
    ("unsafe-no-fsync", false, Ignored),
    ("warning-apply-duration", true, Ignored),
    ("watch-progress-notify-interval", true, Alias("experimental-watch-progress-notify-interval")),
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
        let Some((name, has_value, handling)) = FLAGS.iter().find(|(known, ..)| *known == name) else {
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
        match handling {
            Ignored => ignored.push(*name),
            Alias(flag) => left.push(format!("--{flag}={value}").into()),
        }
    }
    Ok((left, ignored))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn taken(args: &[&str]) -> Result<(Vec<OsString>, Vec<&'static str>), Misuse> {
        take(args.iter().map(OsString::from).collect())
    }

    #[test]
    fn harmless_flags_vanish_and_aliases_are_renamed() {
        let (left, ignored) =
            taken(&["kvd", "--max-wals", "5", "--enable-pprof", "--name=a", "--log-output", "f"])
                .expect("harmless");
        assert_eq!(left, ["kvd", "--name=a", "--log-outputs=f"]);
        assert_eq!(ignored, ["max-wals", "enable-pprof"]);
    }
}
