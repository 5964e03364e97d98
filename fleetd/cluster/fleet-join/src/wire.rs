//! The messages of the fleet API below `/fleet/v1/join`.
//!
//! | request | who may | body → answer |
//! | --- | --- | --- |
//! | `GET join/authority` | any client | → [`AuthorityReply`] |
//! | `GET join/authority?managers=true` | any client | → [`ManagersReply`] |
//! | `POST join` | holders of a token | [`JoinRequest`] → [`JoinReply`] |
//! | `POST join/renew` | machines | [`RenewRequest`] → [`JoinReply`] |
//! | `GET join/tokens` | administrators | → [`TokenReply`] |
//! | `POST join/tokens/ROLE/rotate` | administrators | [`RotateRequest`] → [`TokenReply`] |
//! | `POST join/invitations` | administrators | [`InviteRequest`] and [`InviteTerms`], in one object → [`InviteReply`] |
//! | `GET join/members` | any client with a certificate | → [`MemberPage`] |
//! | `DELETE machines/ID` | administrators, and the machine itself | → 204 |

use serde::{Deserialize, Serialize};

use crate::{Issued, MemberRole};

/// The response that carries the CA certificate, which the client compares with the digest in its token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuthorityReply {
    /// The CA certificate, in canonical PEM form.
    pub authority: String,
}

/// The managers to which a worker refers a joining machine. Release 0.5.0 names none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ManagersReply {
    /// The managers' addresses, as `IP:PORT`.
    pub managers: Vec<String>,
}

/// A machine's request to join the cluster.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct JoinRequest {
    /// The token's text.
    pub token: String,
    /// Id of the machine.
    #[serde(rename = "machineID")]
    pub machine_id: String,
    /// Host names and addresses for the certificate.
    pub names: Vec<String>,
    /// The PKCS #10 signing request, in PEM.
    pub request: String,
}

/// A member's request for a new certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RenewRequest {
    /// The host names and addresses for the certificate. If empty, the current names are kept.
    #[serde(default)]
    pub names: Vec<String>,
    /// The PKCS #10 signing request, in PEM.
    pub request: String,
}

/// The response that gives a member its credentials.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct JoinReply {
    /// The authority's certificate, PEM.
    pub authority: String,
    /// The member's certificate, PEM.
    pub certificate: String,
    /// The machine's role.
    pub role: MemberRole,
    /// The authority's key, PEM; for managers only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authority_key: Option<String>,
}

impl std::fmt::Debug for JoinReply {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("JoinReply").field("role", &self.role).finish_non_exhaustive()
    }
}

impl std::fmt::Debug for JoinRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("JoinRequest").field("machine_id", &self.machine_id).finish_non_exhaustive()
    }
}

/// A request to rotate a token.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RotateRequest {
    /// The token's lifetime in seconds. If absent, the token expires when the one that it replaces would have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub valid_seconds: Option<u32>,
}

/// The cluster's join tokens.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenReply {
    /// The join token for workers.
    pub worker: String,
    /// The join token for managers.
    pub manager: String,
}

impl std::fmt::Debug for TokenReply {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TokenReply").finish_non_exhaustive()
    }
}

/// A request for a single-use invitation for one machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct InviteRequest {
    /// Id of the machine.
    #[serde(rename = "machineID")]
    pub machine_id: String,
    /// The role that the machine gets.
    pub role: MemberRole,
    /// The host names and addresses for the machine's certificate.
    pub names: Vec<String>,
    /// The invitation's lifetime, in seconds.
    pub valid_seconds: u32,
}

/// The optional fields of an [`InviteRequest`]. Release 0.5.0 ignores them.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct InviteTerms {
    /// The token to accept, for a machine that got its token before the cluster could serve.
    pub token: Option<String>,
    /// The lifetime of the machine's first certificate.
    pub certificate_days: Option<u16>,
}

impl std::fmt::Debug for InviteTerms {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("InviteTerms").finish_non_exhaustive()
    }
}

/// The response to an [`InviteRequest`].
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InviteReply {
    /// A join token that works once, for the invited machine.
    pub token: String,
}

impl std::fmt::Debug for InviteReply {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("InviteReply").finish_non_exhaustive()
    }
}

/// A machine that was admitted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Member {
    /// The machine's id.
    #[serde(rename = "machineID")]
    pub machine_id: String,
    /// The machine's role.
    pub role: MemberRole,
    /// The names and addresses in the machine's certificate.
    pub names: Vec<String>,
    /// The expiry time of the machine's certificate, in seconds since 1970.
    pub valid_until: i64,
    /// The machine's unexpired certificates, which are revoked when it is removed.
    #[serde(default)]
    pub certificates: Vec<Issued>,
}

impl Member {
    /// Adds a certificate to the member, and drops its expired certificates.
    #[must_use]
    pub fn holding(mut self, issued: Issued, now: i64) -> Self {
        self.certificates.retain(|it| it.valid_until > now && it.serial != issued.serial);
        self.valid_until = issued.valid_until;
        self.certificates.push(issued);
        self
    }
}

/// The list of all members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberPage {
    /// The members, sorted by id.
    pub members: Vec<Member>,
}
