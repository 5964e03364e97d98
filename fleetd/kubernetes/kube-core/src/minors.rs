//! The table of Kubernetes' minor versions: when the support of each ends, which of its releases is pinned, and how its
//! programs differ.
//!
//! A row is never removed, because a cluster upgrades through every minor version. The dates are those of Kubernetes'
//! release schedule. The hashes and the flags are from `CHANGELOG/CHANGELOG-1.N.md` in kubernetes/kubernetes.

use std::time::SystemTime;

use time::macros::date;
use time::{Date, Duration, OffsetDateTime};

use crate::Version;

/// What rmachine knows about a minor version.
#[derive(Debug)]
pub(crate) struct Minor {
    pub(crate) number: u16,
    /// The last day on which the version gets security fixes.
    end_of_support: Date,
    pinned: Option<Pinned>,
    /// The flags that kubelet refuses from this version on.
    removed_kubelet_flags: &'static [&'static str],
    /// The versions of the API `metrics.k8s.io` that this version introduces.
    added_metrics_apis: &'static [&'static str],
    /// The format of the settings that keeps away the releases of kubed that cannot run this version.
    format: u32,
}

/// A patch release, with the SHA-512 of its server archives.
#[derive(Debug)]
struct Pinned {
    patch: u16,
    amd64: &'static str,
    arm64: &'static str,
}

pub(crate) const MINORS: [Minor; 5] = [
    Minor {
        number: 33,
        end_of_support: date!(2026 - 06 - 28),
        pinned: None,
        removed_kubelet_flags: &[],
        added_metrics_apis: &["v1beta1"],
        format: 1,
    },
    Minor {
        number: 34,
        end_of_support: date!(2026 - 10 - 27),
        pinned: Some(Pinned {
            patch: 3,
            amd64: "6dacc62cf3def4873c680bd308fa88eb0ee857e4ca4e19723921172f7e6d4f7f774ea7742d59fa051807856896affb4fe86e55fc2612e2c3f729e5e10cde3200",
            arm64: "788e89509219b22e08ec436bc4ba39ccf47237b78253bdb26b1d2287c22d2edabacb8f2102d657fd259e3c7d2d2b671ba33ca60383beabd480873bcc30773d7b",
        }),
        removed_kubelet_flags: &[],
        added_metrics_apis: &[],
        format: 1,
    },
    Minor {
        number: 35,
        end_of_support: date!(2027 - 02 - 28),
        pinned: Some(Pinned {
            patch: 8,
            amd64: "e7817aa41a95b4a14966c2ec99f4b37cf2cb75809a9d427bffa3ead127bef51d778b8b1c937efa940b05dd670e82c88b6f474e975827e37ff900ffdd2cfb63ed",
            arm64: "88aef6f356ac84577b5608a3dc06cef0ca1b0c1a0390da89807900e5ad0a13da897232d69596e913578ba6ea29c4bda53bbd80882fd1410502d0bbbadb13a86c",
        }),
        removed_kubelet_flags: &[],
        added_metrics_apis: &[],
        format: 1,
    },
    Minor {
        number: 36,
        end_of_support: date!(2027 - 06 - 28),
        pinned: Some(Pinned {
            patch: 2,
            amd64: "0c617cb74f6a8ddc142afd453b3ece4b39268d78febdbe9df91faf3a01031d364e9347bf8dfdc336e9ed0fe64ad82ce0209ef9fc0340e7d2f784d37bfa7e0d18",
            arm64: "7226d91204980892f593307f06acefd5579337ec5758c8615a0e46541a990083c6be9809b01fb9e06da7e9b6d7208a673fd5129b7145436c3fe6e726d1fa469d",
        }),
        removed_kubelet_flags: &[],
        added_metrics_apis: &[],
        format: 1,
    },
    Minor {
        number: 37,
        end_of_support: date!(2027 - 10 - 28),
        pinned: Some(Pinned {
            patch: 3,
            amd64: "67652f4ad6ea361297dd3dfa1f97da0da43c3f174da7f11e6056338efe931e6884571188a863990de5473c2a02498ccbde64cfd540a5bab3fd1cbb0b0fee09af",
            arm64: "212549ca0035786df934f67c8bde2e52b603754ddd56ff8c5d1b1a14131eed9262d16ac1f744d52cb23a0928537b4ae588b8c7ebc81570fb4068b9c13c52eaf7",
        }),
        removed_kubelet_flags: &[
            "--application-metrics-count-limit",
            "--boot-id-file",
            "--container-hints",
            "--containerd",
            "--containerd-namespace",
            "--enable-load-reader",
            "--event-storage-age-limit",
            "--event-storage-event-limit",
            "--global-housekeeping-interval",
            "--log-cadvisor-usage",
            "--machine-id-file",
            "--storage-driver-buffer-duration",
            "--storage-driver-db",
            "--storage-driver-host",
            "--storage-driver-password",
            "--storage-driver-secure",
            "--storage-driver-table",
            "--storage-driver-user",
        ],
        added_metrics_apis: &["v1"],
        format: 3,
    },
];

/// How long the default version must still be supported when a release of rmachine is published: three months.
const LEAST_SUPPORT: Duration = Duration::days(92);

impl Version {
    /// Returns the SHA-512 of this release's server archive for `amd64` or `arm64`, if the release is pinned.
    #[must_use]
    pub fn pinned_sha512(self, arch: &str) -> Option<&'static str> {
        let pinned = row(self.minor)?.pinned.as_ref().filter(|pinned| pinned.patch == self.patch)?;
        match arch {
            "amd64" => Some(pinned.amd64),
            "arm64" => Some(pinned.arm64),
            _ => None,
        }
    }

    /// Returns a warning if this version gets no more security fixes at the time `now`, or is newer than the versions
    /// that were tested. `cluster` is the name of the cluster that runs it.
    #[must_use]
    pub fn warning(self, cluster: &str, now: SystemTime) -> Option<String> {
        let minor = self.minor;
        if let Some(end) = row(minor).map(|row| row.end_of_support).filter(|end| *end < day_of(now)) {
            let advice = match pinned_release(minor + 1) {
                Some(next) => {
                    format!(
                        "run `rmachine cluster kubernetes --cluster {cluster} --kubernetes-version {next}`"
                    )
                }
                None => "a newer rmachine knows the next version".to_owned(),
            };
            return Some(format!("Kubernetes 1.{minor} has had no security fixes since {end}: {advice}"));
        }
        let tested = Self::DEFAULT.minor;
        (minor > tested).then(|| {
            format!("Kubernetes 1.{minor} is newer than 1.{tested}, the newest version that this rmachine is tested with")
        })
    }

    /// Checks that a release of rmachine that is published at the time `now` may have this version as its default.
    ///
    /// # Errors
    /// The version's support ends within three months, or the table does not have the version.
    pub fn check_fit_as_default(self, now: SystemTime) -> Result<(), String> {
        let row =
            row(self.minor).ok_or_else(|| format!("the table of minor versions lacks Kubernetes {self}"))?;
        let end = row.end_of_support;
        if end - day_of(now) < LEAST_SUPPORT {
            return Err(format!(
                "the default Kubernetes, {self}, is supported only until {end}, and a release needs three months"
            ));
        }
        Ok(())
    }

    /// Returns whether this version's kubelet refuses a flag such as `--containerd=PATH`, which an earlier one took.
    #[must_use]
    pub fn has_removed_kubelet_flag(self, flag: &str) -> bool {
        // Kubernetes' programs read `_` in a flag's name as `-`.
        let name = flag.split('=').next().unwrap_or(flag).replace('_', "-");
        self.rows().any(|row| row.removed_kubelet_flags.contains(&name.as_str()))
    }

    /// Returns the versions of the API `metrics.k8s.io` that clients of this version may use, oldest first.
    #[must_use]
    pub fn metrics_apis(self) -> Vec<&'static str> {
        self.rows().flat_map(|row| row.added_metrics_apis).copied().collect()
    }

    /// Returns the oldest format of settings that may name this version.
    pub(crate) fn format(self) -> u32 {
        self.rows().map(|row| row.format).max().unwrap_or(1)
    }

    /// Returns the rows up to this version. A version beyond the table is thus treated like the newest row.
    fn rows(self) -> impl Iterator<Item = &'static Minor> {
        MINORS.iter().filter(move |row| row.number <= self.minor)
    }
}

/// Returns the pinned release of a minor version.
pub(crate) fn pinned_release(minor: u16) -> Option<Version> {
    Some(Version { minor, patch: row(minor)?.pinned.as_ref()?.patch })
}

fn row(minor: u16) -> Option<&'static Minor> {
    MINORS.iter().find(|row| row.number == minor)
}

fn day_of(now: SystemTime) -> Date {
    OffsetDateTime::from(now).date()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(minor: u16) -> Version {
        Version { minor, patch: 0 }
    }

    fn at(day: Date) -> SystemTime {
        day.midnight().assume_utc().into()
    }

    #[test]
    fn every_version_that_was_ever_accepted_can_be_upgraded_through_pinned_releases() {
        let mut current = version(33);
        for row in &MINORS[1..] {
            let next = pinned_release(row.number).expect("a pinned release");
            assert_eq!(current.check_supported().and(current.check_change_to(next)), Ok(()));
            for hash in ["amd64", "arm64"].map(|arch| next.pinned_sha512(arch).expect("a hash")) {
                assert!(hash.len() == 128 && hash.bytes().all(|it| it.is_ascii_hexdigit()), "{hash}");
            }
            current = next;
        }
        assert_eq!(pinned_release(Version::DEFAULT.minor), Some(Version::DEFAULT));
        assert_eq!(version(34).pinned_sha512("amd64"), None);
        assert_eq!(version(99).check_supported(), Ok(()));
        assert!(version(32).check_supported().is_err());
    }

    #[test]
    fn a_version_gets_a_warning_after_its_support_or_beyond_the_tested_ones() {
        assert_eq!(version(34).warning("k", at(date!(2026 - 10 - 27))), None);
        assert_eq!(
            version(34).warning("k", at(date!(2026 - 10 - 28))).unwrap(),
            "Kubernetes 1.34 has had no security fixes since 2026-10-27: run \
             `rmachine cluster kubernetes --cluster k --kubernetes-version v1.35.8`"
        );
        let newest = version(MINORS[MINORS.len() - 1].number);
        assert!(newest.warning("k", at(date!(2099 - 01 - 01))).unwrap().contains("a newer rmachine"));
        assert!(version(99).warning("k", at(date!(2027 - 01 - 01))).unwrap().contains("is newer than"));
    }

    #[test]
    fn a_default_needs_three_months_of_support() {
        assert_eq!(version(36).check_fit_as_default(at(date!(2027 - 03 - 28))), Ok(()));
        assert!(
            version(36).check_fit_as_default(at(date!(2027 - 03 - 29))).unwrap_err().contains("2027-06-28")
        );
        assert!(version(99).check_fit_as_default(at(date!(2027 - 01 - 01))).is_err());
    }

    #[test]
    fn a_change_holds_for_all_later_versions() {
        for (minor, is_removed) in [(36, false), (37, true), (99, true)] {
            assert_eq!(version(minor).has_removed_kubelet_flag("--boot_id_file=/x"), is_removed);
            assert_eq!(version(minor).metrics_apis().contains(&"v1"), is_removed);
            assert!(!version(minor).has_removed_kubelet_flag("--housekeeping-interval=5s"));
        }
    }
}
