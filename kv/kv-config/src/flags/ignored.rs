//! Handles the etcd flags that were renamed between its releases or have no effect here. They are accepted so that
//! users can reuse their etcd unit files unchanged. Each flag without effect is logged.

use std::ffi::OsString;

use super::{
    Misuse,
    go_syntax::Kind::{self, Count, Integer, Obsolete, Switch, Text, Time},
    usage,
};

enum Handling {
    /// The flag has no effect, for the given reason.
    Ignored(&'static str),
    /// The flag is an alias of the given flag.
    Alias(&'static str),
}
use Handling::{Alias, Ignored};

/// Flags of etcd 0.4, which etcd 3.5 still accepts.
const OBSOLETE: [&str; 13] = [
    "cluster-active-size",
    "cluster-remove-delay",
    "cluster-sync-interval",
    "config",
    "force",
    "max-result-buffer",
    "max-retry-attempts",
    "peer-election-timeout",
    "peer-heartbeat-interval",
    "retry-interval",
    "snapshot",
    "v",
    "vv",
];

const FLAGS: &[(&str, Kind, Handling)] = &[
    ("backend-bbolt-freelist-type", Text, Ignored("the state is not stored in bbolt")),
    ("client-cert-file", Text, Ignored("the JSON gateway needs no connection to its own member")),
    ("client-key-file", Text, Ignored("the JSON gateway needs no connection to its own member")),
    ("discovery-keepalive-time", Time, Ignored("each discovery request has its own timeout")),
    ("discovery-keepalive-timeout", Time, Ignored("each discovery request has its own timeout")),
    ("downgrade-check-time", Time, Ignored("there is only one cluster version")),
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
    ("experimental-distributed-tracing-address", Text, Alias("distributed-tracing-address")),
    ("experimental-distributed-tracing-instance-id", Text, Alias("distributed-tracing-instance-id")),
    ("experimental-distributed-tracing-sampling-rate", Integer, Alias("distributed-tracing-sampling-rate")),
    ("experimental-distributed-tracing-service-name", Text, Alias("distributed-tracing-service-name")),
    ("experimental-downgrade-check-time", Time, Ignored("there is only one cluster version")),
    ("experimental-enable-distributed-tracing", Switch, Alias("enable-distributed-tracing")),
    ("experimental-enable-lease-checkpoint", Switch, Ignored("lease checkpoints are always stored")),
    ("experimental-enable-lease-checkpoint-persist", Switch, Ignored("lease checkpoints are always stored")),
    ("experimental-initial-corrupt-check", Switch, Alias("initial-corrupt-check")),
    ("experimental-max-learners", Count, Alias("max-learners")),
    ("experimental-memory-mlock", Switch, Alias("memory-mlock")),
    ("experimental-peer-skip-client-san-verification", Switch, Alias("peer-skip-client-san-verification")),
    ("experimental-set-member-localaddr", Switch, Alias("set-member-localaddr")),
    ("experimental-snapshot-catchup-entries", Count, Alias("snapshot-catchup-entries")),
    (
        "experimental-stop-grpc-service-on-defrag",
        Switch,
        Ignored("a member serves while it defragments, if there is room for a copy"),
    ),
    ("experimental-txn-mode-write-with-shared-buffer", Switch, Ignored("transactions copy no read buffer")),
    ("experimental-warning-apply-duration", Time, Alias("warning-apply-duration")),
    ("experimental-warning-unary-request-duration", Time, Alias("warning-unary-request-duration")),
    (
        "initial-election-tick-advance",
        Switch,
        Ignored("a sole voter leads at once, others wait for the election timeout"),
    ),
    ("log-output", Text, Alias("log-outputs")),
    ("max-snapshots", Count, Ignored("there are no snapshot files")),
    ("next-cluster-version-compatible", Switch, Ignored("there is only one cluster version")),
    ("socket-reuse-address", Switch, Ignored("SO_REUSEADDR is always set")),
    ("watch-progress-notify-interval", Time, Alias("experimental-watch-progress-notify-interval")),
];

/// Returns the names of the ignored and renamed flags.
pub(super) fn names() -> impl Iterator<Item = &'static str> {
    FLAGS.iter().map(|(name, ..)| *name)
}

fn find(name: &str) -> Option<(Kind, &'static Handling)> {
    if OBSOLETE.contains(&name) {
        return Some((Obsolete, &Ignored("etcd has ignored it since version 2")));
    }
    FLAGS.iter().find(|(known, ..)| *known == name).map(|(_, kind, handling)| (*kind, handling))
}

pub(super) fn kind(name: &str) -> Option<Kind> {
    find(name).map(|(kind, _)| kind)
}

/// Returns why a feature gate has no effect. The reason is that of the ignored flag which the gate replaced, such as
/// `--experimental-enable-lease-checkpoint` for the gate `LeaseCheckpoint`.
pub(super) fn reason_for_gate(gate: &str) -> Option<&'static str> {
    FLAGS.iter().find_map(|(name, _, handling)| {
        let Ignored(reason) = handling else { return None };
        let name = name.strip_prefix("experimental-")?.trim_start_matches("enable-").replace('-', "");
        name.eq_ignore_ascii_case(gate).then_some(*reason)
    })
}

/// Removes ignored flags from a normalised command line. Returns the remaining arguments and a warning for each flag
/// without effect.
pub(super) fn take(
    args: Vec<OsString>,
    from_environment: &[OsString],
) -> Result<(Vec<OsString>, Vec<String>), Misuse> {
    let mut ignored = Vec::new();
    let mut left = Vec::new();
    for arg in args {
        let text = arg.to_str().and_then(|text| text.strip_prefix("--")).unwrap_or_default();
        let (name, value) = text.split_once('=').map_or((text, None), |(name, value)| (name, Some(value)));
        let Some((kind, handling)) = find(name) else {
            left.push(arg);
            continue;
        };
        let value = match value {
            None if kind.needs_value() => {
                return Err(Misuse::usage(format!("flag needs an argument: -{name}")));
            }
            value => value.unwrap_or("true"),
        };
        if !kind.accepts(value) {
            return Err(usage::invalid_value(name, value, from_environment));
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
            taken(&["kvd", "--max-snapshots=5", "--vv", "--name=a", "--log-output=f"]).expect("harmless");
        assert_eq!(left, ["kvd", "--name=a", "--log-outputs=f"]);
        assert_eq!(ignored.len(), 2);
    }

    #[test]
    fn the_manual_has_every_reason() {
        let manual = include_str!("../../../../docs/reference/store.md").replace('`', "");
        for (name, _, handling) in FLAGS {
            let Ignored(reason) = handling else { continue };
            let name = name.trim_start_matches("experimental-");
            assert!(manual.lines().any(|line| line.contains(name) && line.contains(reason)), "{name}");
        }
    }
}
