//! etcd's flags that have no effect here, which are accepted and logged because users bring whole unit files, and
//! those that changed their name between its releases.

use std::ffi::OsString;

use super::{Misuse, switch, usage};

enum Handling {
    /// Without effect, for this reason.
    Ignored(&'static str),
    /// Another name of this flag.
    Alias(&'static str),
}
use Handling::{Alias, Ignored};

/// The type of a flag's value.
enum Kind {
    Switch,
    Text,
    Integer,
    Count,
    Time,
}
use Kind::{Count, Integer, Switch, Text, Time};

impl Kind {
    fn accepts(&self, value: &str) -> bool {
        match self {
            Switch => switch(value).is_ok(),
            Text => true,
            Integer => value.parse::<i64>().is_ok(),
            Count => value.parse::<u64>().is_ok(),
            Time => go_duration::parse(value.strip_prefix('-').unwrap_or(value)).is_ok(),
        }
    }
}

const FLAGS: &[(&str, Kind, Handling)] = &[
    ("backend-bbolt-freelist-type", Text, Ignored("the state is not stored in bbolt")),
    ("client-cert-file", Text, Ignored("the JSON gateway needs no connection to its own member")),
    ("client-key-file", Text, Ignored("the JSON gateway needs no connection to its own member")),
    ("discovery-keepalive-time", Time, Ignored("each discovery request has its own timeout")),
    ("discovery-keepalive-timeout", Time, Ignored("each discovery request has its own timeout")),
    ("distributed-tracing-address", Text, Ignored("there is no trace exporter")),
    ("distributed-tracing-instance-id", Text, Ignored("there is no trace exporter")),
    ("distributed-tracing-sampling-rate", Integer, Ignored("there is no trace exporter")),
    ("distributed-tracing-service-name", Text, Ignored("there is no trace exporter")),
    ("downgrade-check-time", Time, Ignored("there is only one cluster version")),
    ("enable-distributed-tracing", Switch, Ignored("there is no trace exporter")),
    ("enable-pprof", Switch, Ignored("there is no Go runtime to profile")),
    ("experimental-backend-bbolt-freelist-type", Text, Ignored("the state is not stored in bbolt")),
    (
        "experimental-bootstrap-defrag-threshold-megabytes",
        Count,
        Alias("bootstrap-defrag-threshold-megabytes"),
    ),
    ("experimental-compact-hash-check-enabled", Switch, Alias("compact-hash-check-enabled")),
    ("experimental-compact-hash-check-time", Time, Alias("compact-hash-check-time")),
    ("experimental-compaction-batch-limit", Integer, Alias("compaction-batch-limit")),
    ("experimental-compaction-sleep-interval", Time, Alias("compaction-sleep-interval")),
    ("experimental-corrupt-check-time", Time, Alias("corrupt-check-time")),
    ("experimental-distributed-tracing-address", Text, Ignored("there is no trace exporter")),
    ("experimental-distributed-tracing-instance-id", Text, Ignored("there is no trace exporter")),
    ("experimental-distributed-tracing-sampling-rate", Integer, Ignored("there is no trace exporter")),
    ("experimental-distributed-tracing-service-name", Text, Ignored("there is no trace exporter")),
    ("experimental-downgrade-check-time", Time, Ignored("there is only one cluster version")),
    ("experimental-enable-distributed-tracing", Switch, Ignored("there is no trace exporter")),
    ("experimental-enable-lease-checkpoint", Switch, Ignored("lease checkpoints are always stored")),
    ("experimental-enable-lease-checkpoint-persist", Switch, Ignored("lease checkpoints are always stored")),
    (
        "experimental-enable-v2v3",
        Text,
        Ignored("v2 keys are always in the same store, but not visible in v3"),
    ),
    ("experimental-initial-corrupt-check", Switch, Alias("initial-corrupt-check")),
    ("experimental-max-learners", Count, Alias("max-learners")),
    ("experimental-memory-mlock", Switch, Alias("memory-mlock")),
    ("experimental-peer-skip-client-san-verification", Switch, Alias("peer-skip-client-san-verification")),
    ("experimental-set-member-localaddr", Switch, Ignored("the routing table chooses the source address")),
    ("experimental-snapshot-catchup-entries", Count, Alias("snapshot-catchup-entries")),
    (
        "experimental-stop-grpc-service-on-defrag",
        Switch,
        Ignored("a running member never pauses to defragment"),
    ),
    ("experimental-txn-mode-write-with-shared-buffer", Switch, Ignored("transactions copy no read buffer")),
    ("experimental-warning-apply-duration", Time, Alias("warning-apply-duration")),
    ("experimental-warning-unary-request-duration", Time, Alias("warning-unary-request-duration")),
    ("grpc-keepalive-min-time", Time, Ignored("clients may ping as often as they like")),
    (
        "initial-election-tick-advance",
        Switch,
        Ignored("a sole voter leads at once, others wait for the election timeout"),
    ),
    ("log-output", Text, Alias("log-outputs")),
    ("log-package-levels", Text, Ignored("there are no Go packages; use --log-level")),
    ("max-snapshots", Count, Ignored("there are no snapshot files")),
    ("max-wals", Count, Ignored("log files are deleted as soon as they are not needed")),
    ("next-cluster-version-compatible", Switch, Ignored("there is only one cluster version")),
    ("proxy-write-timeout", Count, Ignored("--proxy-read-timeout covers sending the request too")),
    ("raft-read-timeout", Time, Ignored("each Raft message has its own deadline")),
    ("raft-write-timeout", Time, Ignored("each Raft message has its own deadline")),
    ("socket-reuse-address", Switch, Ignored("SO_REUSEADDR is always set")),
    ("watch-progress-notify-interval", Time, Alias("experimental-watch-progress-notify-interval")),
];

/// The flags' names.
pub(super) fn names() -> impl Iterator<Item = &'static str> {
    FLAGS.iter().map(|(name, ..)| *name)
}

/// Why a feature gate has no effect: `LeaseCheckpoint` succeeds `--experimental-enable-lease-checkpoint`.
pub(super) fn reason_for_gate(gate: &str) -> Option<&'static str> {
    FLAGS.iter().find_map(|(name, _, handling)| {
        let Ignored(reason) = handling else { return None };
        let name = name.strip_prefix("experimental-")?.trim_start_matches("enable-").replace('-', "");
        name.eq_ignore_ascii_case(gate).then_some(*reason)
    })
}

/// Takes these flags out of a command line; what is left, and a warning for each that has no effect.
pub(super) fn take(
    args: Vec<OsString>,
    from_environment: &[OsString],
) -> Result<(Vec<OsString>, Vec<String>), Misuse> {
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
        let Some((name, kind, handling)) = FLAGS.iter().find(|(known, ..)| *known == name) else {
            left.push(arg);
            continue;
        };
        let value = match (value, kind) {
            (Some(value), _) => value.to_owned(),
            (None, Switch) => "true".to_owned(),
            (None, _) => match args.next() {
                Some(value) => value.to_string_lossy().into_owned(),
                None => return Err(Misuse::usage(format!("flag needs an argument: -{name}"))),
            },
        };
        if !kind.accepts(&value) {
            return Err(usage::invalid_value(name, &value, from_environment));
        }
        match handling {
            Ignored(reason) => ignored.push(format!("--{name} has no effect here: {reason}")),
            Alias(flag) => left.push(format!("--{flag}={value}").into()),
        }
    }
    Ok((left, ignored))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn taken(args: &[&str]) -> Result<(Vec<OsString>, Vec<String>), Misuse> {
        take(args.iter().map(OsString::from).collect(), &[])
    }

    #[test]
    fn harmless_flags_vanish_and_aliases_are_renamed() {
        let (left, ignored) =
            taken(&["kvd", "--max-wals", "5", "--enable-pprof", "--name=a", "--log-output", "f"])
                .expect("harmless");
        assert_eq!(left, ["kvd", "--name=a", "--log-outputs=f"]);
        assert_eq!(ignored.len(), 2);
    }

    #[test]
    fn the_manual_has_every_reason() {
        let manual = include_str!("../../../../docs/store.md").replace('`', "");
        for (name, _, handling) in FLAGS {
            let Ignored(reason) = handling else { continue };
            let name = name.trim_start_matches("experimental-");
            assert!(manual.lines().any(|line| line.contains(name) && line.contains(reason)), "{name}");
        }
    }
}
