//! Replaces the CAs and the service accounts' key in [`Stage`]s, so that any two programs accept each other throughout.
//!
//! The caller begins a stage when every node has completed the previous one. Each stage can be repeated.
//!
//! The key that encrypts Secrets may change in the same stages: managers get the new key in [`Stage::Sign`], and
//! encrypt with it from [`Stage::Finish`] on. The former keys go on decrypting, for the sake of older backups.

use serde::{Deserialize, Serialize};

use crate::state::Cluster;

/// The stages, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Stage {
    /// All nodes trust the new keys too.
    Trust,
    /// Managers sign with the new keys. This is the only stage that is run on every manager.
    Sign,
    /// Workers renew their certificates.
    Renew,
    /// All nodes trust only the new keys.
    Finish,
}

/// The public halves of one or more sets of keys, in PEM.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Trusted {
    /// The CA certificates for servers and clients.
    pub ca: String,
    /// The CA certificates for the aggregation layer.
    pub front_proxy_ca: String,
    /// The public keys that verify the tokens of service accounts.
    pub service_account: String,
}

impl Trusted {
    /// Creates a value that trusts one set of keys.
    #[must_use]
    pub fn new(ca: String, front_proxy_ca: String, service_account: String) -> Self {
        Self { ca, front_proxy_ca, service_account }
    }
}

impl Cluster {
    /// Returns the installation's original CA certificate. It distinguishes this installation from others, even after a
    /// rotation.
    pub(crate) fn identity(&self) -> &str {
        self.first_ca.as_ref().unwrap_or(&self.ca)
    }

    /// The CAs that nodes trust.
    #[must_use]
    pub fn roots(&self) -> &str {
        self.trusted.as_ref().map_or(&self.ca, |trusted| &trusted.ca)
    }

    /// Whether a rotation has ever begun.
    #[must_use]
    pub fn has_rotated(&self) -> bool {
        self.first_ca.is_some()
    }

    /// Returns the cluster's state after one `stage` of a key rotation. `present` holds the old keys, and `next` holds
    /// the new keys.
    ///
    /// # Errors
    /// Fails if an earlier stage is missing.
    pub fn rotated(&self, stage: Stage, present: Trusted, next: &Trusted) -> Result<Self, String> {
        let mut cluster = self.clone();
        let is_trusted = self.roots().contains(&next.ca);
        match stage {
            Stage::Trust | Stage::Sign if is_trusted => {}
            Stage::Trust => {
                cluster.first_ca = Some(self.identity().to_owned());
                // Some nodes may have certificates from a rotation that was abandoned.
                let trusted = cluster.trusted.get_or_insert(present);
                trusted.ca += &next.ca;
                trusted.front_proxy_ca += &next.front_proxy_ca;
                trusted.service_account += &next.service_account;
            }
            Stage::Renew if is_trusted => cluster.ca.clone_from(&next.ca),
            Stage::Finish if self.ca == next.ca => {
                cluster.trusted = None;
                cluster.writing_key = None;
            }
            _ => return Err(format!("the stages before {stage:?} have not been run with these keys")),
        }
        cluster.settings.serial += u64::from(cluster != *self);
        Ok(cluster)
    }
}

#[test]
fn stages_come_in_order_can_be_repeated_and_keep_the_identity() {
    let keys = |name: &str| Trusted::new(name.into(), name.into(), name.into());
    let first = Cluster::new(crate::Settings::new("k", crate::Version::DEFAULT), "a".into());
    let mut cluster = first.rotated(Stage::Trust, keys("a"), &keys("x")).unwrap();
    for stage in [Stage::Sign, Stage::Renew, Stage::Finish] {
        assert!(cluster.rotated(stage, keys("a"), &keys("b")).is_err());
    }
    let stages = [
        (Stage::Trust, "a", "axb"),
        (Stage::Sign, "a", "axb"),
        (Stage::Renew, "b", "axb"),
        (Stage::Finish, "b", "b"),
    ];
    for (index, (stage, ca, roots)) in stages.into_iter().enumerate() {
        cluster = cluster.rotated(stage, keys("a"), &keys("b")).unwrap();
        assert_eq!((cluster.ca.as_str(), cluster.roots(), cluster.identity()), (ca, roots, "a"));
        for (earlier, ..) in &stages[..=index] {
            assert_eq!(cluster.rotated(*earlier, keys("b"), &keys("b")).as_ref(), Ok(&cluster));
        }
    }
    assert_eq!(cluster.settings.serial, 4);
}
