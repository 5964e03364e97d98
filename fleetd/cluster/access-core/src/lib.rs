//! Decides who may use a cluster and what they may do. fleetd enforces these decisions. Time and randomness are passed
//! in as arguments.
//!
//! A user's credential is a certificate issued by the cluster's CA. The certificate's serial number is the user's id.
//! Renewals keep that number, so one revocation covers all of the user's certificates. Unless the user is an
//! administrator, the certificate has the organisational unit `read-only`. The store therefore treats the user as
//! read-only, and so do daemons of earlier releases.
//!
//! | module | decides |
//! | --- | --- |
//! | [`table`] | which role a request needs |
//! | [`deploy`] | which services and networks have access to a host |
//! | [`stacks`] | what a credential that owns named stacks may change and use |
//! | [`images`] | which images run with access to a host |
//! | [`kubernetes`] | which Kubernetes permissions each role has |
//! | [`redact`] | what is hidden in an engine's answers |
//! | [`users`] | who is a user, also after a restore |
//! | [`ssh`] | the administrators' lines of `authorized_keys` |
//! | [`audit`] | what the audit log keeps |
//! | [`change`] | how the audit log describes a change and its outcome |
//! | [`wire`] | tokens, and the messages below `/fleet/v1/access` |

pub mod audit;
pub mod change;
pub mod deploy;
pub mod images;
pub mod kubernetes;
pub mod redact;
pub mod ssh;
pub mod stacks;
pub mod table;
pub mod users;
pub mod wire;

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// A user's role. Each role includes the rights of the roles before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Role {
    Read,
    Deploy,
    Admin,
}

impl Role {
    /// The message for a user of this role who requested `what`.
    pub fn refusal(self, what: &str, needed: Self) -> String {
        format!("the role `{self}` does not allow {what}: that needs the role `{needed}`")
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Read => "read",
            Self::Deploy => "deploy",
            Self::Admin => "admin",
        })
    }
}

impl FromStr for Role {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = [Self::Read, Self::Deploy, Self::Admin].into_iter().find(|role| role.to_string() == text);
        found.ok_or_else(|| format!("`{text}` is not a valid role: use read, deploy or admin"))
    }
}

/// Returns the SHA-256 digest in hexadecimal. The digest of a DER certificate identifies a CA, and that of a secret
/// identifies a token.
pub fn digest(bytes: &[u8]) -> String {
    hex::encode(Sha256::digest(bytes))
}
