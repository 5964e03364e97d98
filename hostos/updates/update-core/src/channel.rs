//! The signed index of a release source, and the rules by which a machine chooses a release from it.
//!
//! ```text
//! stable.json             the index, a `Channel`
//! stable.json.sig         the index's ed25519 signatures in base64, one per line
//! VERSION/FLAVOR/         a release; the index contains the digest of the release's manifest
//! arm64/stable.json       the index for arm64, with its own signatures
//! VERSION/FLAVOR-arm64/   a release for arm64
//! ```
//!
//! Each architecture has its own index, because release 0.2.0 would install an entry of any architecture.

use hostos_api::Arch;
use hostos_api::manifest::Flavor;
use hostos_api::update::{Rejection, ReleaseId};
use semver::Version;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// The layout of the index that this release reads and writes.
pub const FORMAT: u32 = 1;
const DAY: u64 = 86_400;

/// Returns the name of a channel's index for `arch`. With `.json` appended, the name is also the index's path below the
/// source.
#[must_use]
pub fn index_name(channel: &str, arch: Arch) -> String {
    if arch.is_amd64() { channel.to_owned() } else { format!("{arch}/{channel}") }
}

/// What the machines that follow a channel should run. Times are seconds since 1970.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Channel {
    /// The index's layout version; see [`FORMAT`].
    pub format: u32,
    /// The channel's name. It is signed too, so that a server cannot pass one channel off as another.
    pub name: String,
    /// When the index was published. The date increases with each change.
    pub date: u64,
    /// When machines stop trusting the index.
    pub expires: Option<u64>,
    /// The oldest version that a machine installs once it has seen this index.
    pub minimum_version: Option<Version>,
    /// The releases that the channel offers.
    pub releases: Vec<Entry>,
}

/// A release in a channel.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The release's version.
    pub version: Version,
    /// The kind of machine that the release is for.
    pub flavor: Flavor,
    /// The SHA-256 digest of the release's manifest, in hex.
    pub digest: String,
    /// When the rollout reaches the first machine.
    pub rollout_start: u64,
    /// The seconds from the rollout's start until it reaches the last machine.
    pub rollout_seconds: u64,
    /// Whether machines must run this release before any later release, for example because it adds a new key.
    pub barrier: bool,
}

impl Entry {
    /// Returns the release's directory below the source, for an entry in the amd64 index.
    #[must_use]
    pub fn path(&self) -> String {
        self.path_for(Arch::Amd64)
    }

    /// Returns the release's directory below the source, for an entry in the index for `arch`.
    #[must_use]
    pub fn path_for(&self, arch: Arch) -> String {
        format!("{}/{}", self.version, arch.release_directory(self.flavor))
    }

    /// Returns the release's id.
    #[must_use]
    pub fn id(&self) -> ReleaseId {
        ReleaseId { version: self.version.to_string(), digest: self.digest.clone() }
    }

    /// Returns the time at which the rollout reaches a machine. The time comes from a hash of the machine's id and the
    /// release's digest, so each machine can compute it without a server, and each release reaches the machines in a
    /// different order.
    fn due(&self, machine_id: &str) -> u64 {
        let hash = Sha256::digest(format!("{machine_id}{}", self.digest));
        let position = u64::from(u16::from_be_bytes([hash[0], hash[1]]));
        self.rollout_start.saturating_add(self.rollout_seconds.saturating_mul(position) >> 16)
    }
}

/// Why a correctly signed index is not used.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChannelError {
    /// The index has a newer format.
    #[error("it has format {0}, and this release reads format {FORMAT}; update with `rmachine upgrade`")]
    Format(u32),
    /// The index belongs to another channel.
    #[error("it is the index of the channel `{0}`; publish it under its own name")]
    Name(String),
    /// The index is older than one already seen, because of a stale mirror or a replay.
    #[error("it is older than an index that this machine has seen; refresh the mirror, or publish it again")]
    Replayed,
    /// The machine's clock is this many days behind the index's date.
    #[error("this machine's clock is {0} days behind the index; set the clock")]
    ClockBehind(u64),
    /// The index has expired, because the mirror is frozen or the machine's clock is ahead.
    #[error("it has expired; publish it again, or correct this machine's clock")]
    Expired,
}

/// The machine for which a release is chosen.
#[derive(Clone, Debug)]
pub struct Subscriber<'a> {
    /// The machine's id, which determines its position in rollouts.
    pub machine_id: &'a str,
    /// The version that the machine runs.
    pub version: &'a Version,
    /// The flavour that the machine runs.
    pub flavor: Flavor,
    /// The releases that failed on the machine or in its cluster.
    pub rejected: &'a [Rejection],
    /// The machine's current time, or `None` for a manual update, which does not wait for a rollout.
    pub now: Option<u64>,
}

/// The result of choosing a release from a channel for a machine.
#[derive(Debug, PartialEq, Eq)]
pub enum Choice<'a> {
    /// The channel has no newer release.
    UpToDate,
    /// The machine should install this release.
    Take(&'a Entry),
    /// The machine should install this release once the rollout reaches the machine.
    NotYet(&'a Entry),
    /// The newest release has failed before, and the machine may install no other release.
    Rejected(&'a Rejection),
}

impl Channel {
    /// Checks that this is the current index of the channel `name`. `seen` is the date of the newest index that the
    /// machine has seen.
    pub fn check(&self, name: &str, seen: u64, now: u64) -> Result<(), ChannelError> {
        if self.format != FORMAT {
            Err(ChannelError::Format(self.format))
        } else if self.name != name {
            Err(ChannelError::Name(self.name.clone()))
        } else if self.date < seen {
            Err(ChannelError::Replayed)
        } else if self.date.saturating_sub(now) >= 2 * DAY {
            Err(ChannelError::ClockBehind((self.date - now) / DAY))
        } else if self.expires.is_some_and(|expires| expires < now) {
            Err(ChannelError::Expired)
        } else {
            Ok(())
        }
    }

    /// Chooses the newest release that the machine may install. If there is none, returns why the newest release is
    /// held back.
    #[must_use]
    pub fn choose<'a>(&'a self, machine: &Subscriber<'a>) -> Choice<'a> {
        let mut newer: Vec<&Entry> = self
            .releases
            .iter()
            .filter(|entry| entry.flavor == machine.flavor && entry.version > *machine.version)
            .filter(|entry| Some(&entry.version) >= self.minimum_version.as_ref())
            .collect();
        newer.sort_by_key(|entry| &entry.version);
        if let Some(barrier) = newer.iter().position(|entry| entry.barrier) {
            newer.truncate(barrier + 1);
        }
        let mut choices = newer.into_iter().rev().map(|entry| machine.consider(entry));
        let taken = choices.clone().find(|choice| matches!(choice, Choice::Take(_)));
        taken.or_else(|| choices.next()).unwrap_or(Choice::UpToDate)
    }
}

impl<'a> Subscriber<'a> {
    fn consider(&self, entry: &'a Entry) -> Choice<'a> {
        let is_early =
            entry.rollout_seconds > 0 && self.now.is_some_and(|now| now < entry.due(self.machine_id));
        match self.rejected.iter().find(|rejection| rejection.release.digest == entry.digest) {
            Some(rejection) => Choice::Rejected(rejection),
            None if is_early => Choice::NotYet(entry),
            None => Choice::Take(entry),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 20_000 * DAY;
    static RUNNING: Version = Version::new(1, 2, 0);

    fn channel(minors: &[u64]) -> Channel {
        let entry = |minor: &u64| Entry {
            version: Version::new(1, *minor, 0),
            flavor: Flavor::Vm,
            digest: minor.to_string(),
            rollout_start: NOW,
            rollout_seconds: 0,
            barrier: false,
        };
        let releases = minors.iter().map(entry).collect();
        Channel {
            format: 1,
            name: "stable".into(),
            date: NOW,
            expires: Some(NOW + DAY),
            minimum_version: None,
            releases,
        }
    }

    fn machine<'a>() -> Subscriber<'a> {
        Subscriber { machine_id: "m", version: &RUNNING, flavor: Flavor::Vm, rejected: &[], now: Some(NOW) }
    }

    #[test]
    fn the_newest_release_up_to_the_next_barrier_is_taken() {
        assert_eq!(channel(&[1, 2]).choose(&machine()), Choice::UpToDate);
        let mut channel = channel(&[10, 3, 9]);
        assert_eq!(channel.choose(&machine()), Choice::Take(&channel.releases[0]));
        assert_eq!(channel.choose(&Subscriber { flavor: Flavor::Metal, ..machine() }), Choice::UpToDate);
        channel.releases[2].barrier = true;
        assert_eq!(channel.choose(&machine()), Choice::Take(&channel.releases[2]));
    }

    /// Checks that build metadata, which holds the kernel's version, affects the order of releases. The semver
    /// specification ignores build metadata, but machines rely on the crate `semver` comparing it anyway.
    #[test]
    fn a_newer_kernel_makes_a_newer_release() {
        let versions = [
            "1.2.0",
            "1.2.0+6.1.99.1.20261201",
            "1.2.0+6.1.100.1.20261216",
            "1.2.0+6.1.100.2.20261216",
            "1.2.0+6.12.9.1.20261215",
            "1.2.1-dev+6.12.9.1.20261215",
            "1.2.1+6.1.99.1.20261201",
        ];
        for pair in versions.map(|text| Version::parse(text).unwrap()).windows(2) {
            let mut channel = channel(&[0]);
            channel.releases[0].version = pair[1].clone();
            let choice = channel.choose(&Subscriber { version: &pair[0], ..machine() });
            assert_eq!(choice, Choice::Take(&channel.releases[0]));
        }
    }

    #[test]
    fn a_rejected_release_is_skipped_but_not_for_one_below_the_minimum() {
        let mut channel = channel(&[3, 4]);
        let rejected =
            [Rejection { release: channel.releases[1].id(), machine: "a".into(), reason: "x".into() }];
        let machine = Subscriber { rejected: &rejected, ..machine() };
        assert_eq!(channel.choose(&machine), Choice::Take(&channel.releases[0]));
        channel.minimum_version = Some(Version::new(1, 4, 0));
        assert_eq!(channel.choose(&machine), Choice::Rejected(&rejected[0]));
    }

    #[test]
    fn a_rollout_reaches_machines_evenly() {
        let mut channel = channel(&[3]);
        channel.releases[0].rollout_seconds = DAY;
        let reached = |now| {
            let takes = |id: &String| {
                matches!(channel.choose(&Subscriber { machine_id: id, now, ..machine() }), Choice::Take(_))
            };
            (0..1000).map(|id| id.to_string()).filter(takes).count()
        };
        assert_eq!([Some(NOW - 1), Some(NOW + DAY), None].map(reached), [0, 1000, 1000]);
        assert!((200..300).contains(&reached(Some(NOW + DAY / 4))));
    }

    #[test]
    fn stale_indexes_and_wrong_clocks_are_refused() {
        let channel = channel(&[]);
        assert_eq!(channel.check("stable", NOW, NOW - 60), Ok(()));
        assert_eq!(channel.check("beta", 0, NOW), Err(ChannelError::Name("stable".into())));
        assert_eq!(channel.check("stable", NOW + 1, NOW), Err(ChannelError::Replayed));
        assert_eq!(channel.check("stable", 0, 0), Err(ChannelError::ClockBehind(20_000)));
        assert_eq!(channel.check("stable", 0, NOW + 2 * DAY), Err(ChannelError::Expired));
    }
}
