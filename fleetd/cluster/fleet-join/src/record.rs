//! The stored form of a token. Any member can verify a token with it, but only a holder of the CA's key can recover the
//! token.

use serde::{Deserialize, Serialize};
use time::OffsetDateTime;

use crate::seal::{SealError, open, seal};
use crate::{Authority, JoinToken, MemberRole, Secret};

/// How many rotated tokens are remembered, to distinguish them from unknown tokens.
const REMEMBERED: usize = 16;

/// A role's token in the store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenRecord {
    /// The secret, sealed under the authority's key.
    pub sealed: String,
    /// SHA-256 of the secret, in hexadecimal digits.
    pub digest: String,
    /// The expiry time in seconds since 1970, or `None` if the token never expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<i64>,
    /// The digests of the tokens that this token replaced, latest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub retired: Vec<String>,
}

/// Why a token is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenRefusal {
    /// The token never belonged to this cluster.
    #[error("the join token is wrong: its secret is not one of this cluster")]
    Unknown,
    /// The token was replaced by a rotation.
    #[error("the join token was rotated and is no longer valid: ask an administrator for the present one")]
    Rotated,
    /// The token has expired.
    #[error("the join token expired at {0}: ask an administrator for a new one")]
    Expired(String),
    /// The token invites a different machine.
    #[error("the join token invites another machine")]
    OtherMachine,
    /// The token belongs to another cluster.
    #[error("the join token is of another cluster: its digest is not this CA's")]
    OtherCluster,
}

impl TokenRefusal {
    /// Creates the error for a token that expired at `at`, in seconds since 1970.
    pub(crate) fn expired(at: i64) -> Self {
        let at = OffsetDateTime::from_unix_timestamp(at).ok();
        let at = at.and_then(|at| at.format(&time::format_description::well_known::Rfc3339).ok());
        Self::Expired(at.unwrap_or_else(|| "a time that is over".into()))
    }
}

impl TokenRecord {
    /// Creates a token that replaces `old`, if any. `random` must be fresh; it supplies the secret and then the nonce.
    #[must_use]
    pub fn create(
        authority: &Authority,
        role: MemberRole,
        random: [u8; 28],
        expires: Option<OffsetDateTime>,
        old: Option<&Self>,
    ) -> Self {
        let (secret, nonce) = random.split_at(16);
        let secret = Secret(secret.try_into().expect("16 of 28 bytes"));
        let nonce = nonce.try_into().expect("12 of 28 bytes");
        let mut retired: Vec<String> = Vec::new();
        if let Some(old) = old {
            retired.push(old.digest.clone());
            retired.extend(old.retired.iter().cloned());
            retired.truncate(REMEMBERED);
        }
        Self {
            sealed: seal(authority, role.as_str(), &secret.0, nonce),
            digest: secret.digest(),
            expires: expires.map(OffsetDateTime::unix_timestamp),
            retired,
        }
    }

    /// Returns the time at which the token will expire, unless it never does or already has.
    #[must_use]
    pub fn pending_expiry(&self, now: OffsetDateTime) -> Option<OffsetDateTime> {
        OffsetDateTime::from_unix_timestamp(self.expires?).ok().filter(|at| *at > now)
    }

    /// Decrypts the token with the CA's key.
    ///
    /// # Errors
    /// The token was sealed under another key.
    pub fn reveal(&self, authority: &Authority, role: MemberRole) -> Result<JoinToken, SealError> {
        let secret = open(authority, role.as_str(), &self.sealed)?;
        Ok(authority.token(Secret(secret.try_into().map_err(|_| SealError)?)))
    }

    /// Verifies a secret that a client presented.
    ///
    /// # Errors
    /// The token is unknown, rotated or expired.
    pub fn check(&self, secret: &Secret, now: OffsetDateTime) -> Result<(), TokenRefusal> {
        // Digests are compared, so the comparison's timing reveals nothing about the secret.
        let shown = secret.digest();
        if shown != self.digest {
            let rotated = self.retired.contains(&shown);
            return Err(if rotated { TokenRefusal::Rotated } else { TokenRefusal::Unknown });
        }
        match self.expires.and_then(|at| OffsetDateTime::from_unix_timestamp(at).ok()) {
            Some(at) if at <= now => Err(TokenRefusal::expired(at.unix_timestamp())),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use time::Duration;

    use super::*;

    fn now() -> OffsetDateTime {
        OffsetDateTime::from_unix_timestamp(1_800_000_000).expect("a time")
    }

    #[test]
    fn a_token_is_judged_by_anybody_and_shown_by_the_authority_only() {
        let authority = Authority::create("demo", now()).expect("an authority");
        let role = MemberRole::Worker;
        let record = TokenRecord::create(&authority, role, [7; 28], None, None);
        let token = record.reveal(&authority, role).expect("it opens");
        assert_eq!(record.check(&token.secret, now()), Ok(()));
        assert_eq!(record.check(&Secret([8; 16]), now()), Err(TokenRefusal::Unknown));
        assert!(!record.sealed.contains(&token.secret.text()));
        assert!(record.reveal(&authority, MemberRole::Manager).is_err(), "a seal is for one role");
        let other = Authority::create("demo", now()).expect("an authority");
        assert!(record.reveal(&other, role).is_err());
    }

    #[test]
    fn rotated_and_expired_tokens_are_told_from_wrong_ones() {
        let authority = Authority::create("demo", now()).expect("an authority");
        let role = MemberRole::Manager;
        let mut record = TokenRecord::create(&authority, role, [1; 28], None, None);
        let first = record.reveal(&authority, role).expect("it opens");
        for number in 2..40 {
            let expires = (number == 39).then(|| now() + Duration::hours(1));
            record = TokenRecord::create(&authority, role, [number; 28], expires, Some(&record));
        }
        let last = record.reveal(&authority, role).expect("it opens");
        assert_eq!(record.check(&Secret([38; 16]), now()), Err(TokenRefusal::Rotated));
        assert_eq!(record.check(&first.secret, now()), Err(TokenRefusal::Unknown), "forgotten by now");
        assert_eq!(record.check(&last.secret, now()), Ok(()));
        let refused = record.check(&last.secret, now() + Duration::hours(2)).expect_err("expired");
        assert!(refused.to_string().contains("expired at 2027-01-15T09:00:00Z"), "{refused}");
        let json = serde_json::to_string(&record).expect("serialises");
        assert_eq!(serde_json::from_str::<TokenRecord>(&json).expect("parses"), record);
    }
}
