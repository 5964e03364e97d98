//! A single-use invitation for one specific machine. An unattended machine gets the invitation in its config. At worst,
//! an eavesdropper can use the invitation first and join as that machine. The theft is noticed when the real machine
//! fails to join.
//!
//! The store holds only the digest of the invitation's secret.

use serde::{Deserialize, Serialize};
use time::OffsetDateTime;

use crate::record::TokenRefusal;
use crate::{MemberRole, Secret};

/// An invitation in the store, keyed by the digest of its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Invitation {
    /// The id of the invited machine.
    #[serde(rename = "machineID")]
    pub machine_id: String,
    /// The role that the machine gets.
    pub role: MemberRole,
    /// The names and addresses for the machine's certificate, regardless of what it requests.
    pub names: Vec<String>,
    /// The expiry time, in seconds since 1970.
    pub expires: i64,
}

/// An [`Invitation`] with the terms that release 0.5.0 does not know, and ignores.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct StoredInvitation {
    #[serde(flatten)]
    pub invitation: Invitation,
    /// The lifetime of the machine's first certificate, if it is not the cluster's usual one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate_days: Option<u16>,
}

impl From<Invitation> for StoredInvitation {
    fn from(invitation: Invitation) -> Self {
        Self { invitation, certificate_days: None }
    }
}

impl Invitation {
    /// Checks a machine that has presented the invitation's secret.
    ///
    /// # Errors
    /// The invitation has expired or is for another machine.
    pub fn check(&self, machine_id: &str, now: OffsetDateTime) -> Result<(), TokenRefusal> {
        if self.machine_id != machine_id {
            return Err(TokenRefusal::OtherMachine);
        }
        match OffsetDateTime::from_unix_timestamp(self.expires) {
            Ok(at) if at > now => Ok(()),
            _ => Err(TokenRefusal::expired(self.expires)),
        }
    }
}

impl Secret {
    /// Returns the secret under which a used invitation stays valid for one signing request. Only the machine has that
    /// request, so the invitation itself admits nobody else.
    #[must_use]
    pub fn bound_to(&self, request: &str) -> Self {
        let digest = ring::digest::digest(&ring::digest::SHA256, &[&self.0, request.as_bytes()].concat());
        Self(digest.as_ref()[..16].try_into().expect("16 of 32 bytes"))
    }

    /// Returns the SHA-256 of the secret in hexadecimal, which is safe to store.
    #[must_use]
    pub fn digest(&self) -> String {
        let digest = ring::digest::digest(&ring::digest::SHA256, &self.0);
        digest.as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invitation_is_for_one_machine_and_not_for_long() {
        let invitation = Invitation {
            machine_id: "m1".into(),
            role: MemberRole::Worker,
            names: vec!["metal1".into()],
            expires: 1_800_000_000,
        };
        let at = |second: i64| OffsetDateTime::from_unix_timestamp(second).expect("a time");
        assert_eq!(invitation.check("m1", at(1_799_999_999)), Ok(()));
        assert_eq!(invitation.check("m2", at(1_799_999_999)), Err(TokenRefusal::OtherMachine));
        let late = invitation.check("m1", at(1_800_000_000)).expect_err("late");
        assert!(late.to_string().contains("expired at 2027-01-15T08:00:00Z"), "{late}");
    }
}
