//! How a machine joins a cluster and renews its membership.
//!
//! A [`JoinToken`] (`SWMTKN-1-<digest>-<secret>`, Docker's format) identifies the cluster's CA by its digest and proves
//! that its holder was invited. The joining machine fetches the CA certificate from any member over unverified TLS and
//! compares the digest. Only then does it send the secret, over verified TLS, so no third party can impersonate the
//! cluster. The machine generates its key locally and sends a signing request. The member returns a certificate with
//! the machine's id, names, addresses and [`MemberRole`]. Before the certificate expires, the machine uses it to
//! request a new one.
//!
//! The CA's key exists only on the managers' disks. The store holds each token's secret encrypted with that key
//! ([`TokenRecord`]), so neither a worker nor someone with a copy of the store can invite a machine.
//!
//! Tokens, the CA and records are pure: time and randomness are arguments. [`client`] uses the network, and
//! [`Identity`] reads and writes the files.

mod application;
mod authority;
pub mod client;
mod erasure;
mod files;
mod invitation;
mod record;
mod reply;
mod request;
mod revocation;
mod role;
mod seal;
mod token;
mod wire;

pub use application::ApplicationPrefix;
pub use authority::{Authority, Holder, MEMBER_LIFE, Pair, canonical_pem, digest_of};
pub use client::{JoinError, JoinOrder, Joined, RenewOrder, join, leave, renew};
pub use erasure::{erase, write_secret};
pub use files::{Identity, IdentityError, Validity, write_durably};
pub use invitation::{Invitation, StoredInvitation};
pub use record::{TokenRecord, TokenRefusal};
pub use request::SigningRequest;
pub use revocation::Issued;
pub use role::{CertificateRole, MemberRole, READ_ONLY, names_of};
pub use seal::SealError;
pub use token::{JoinToken, Secret, TokenError};
pub use wire::{
    AuthorityReply, InviteReply, InviteRequest, InviteTerms, JoinReply, JoinRequest, ManagersReply, Member,
    MemberPage, RenewRequest, RotateRequest, TokenReply,
};

/// An error in an operation on certificates or keys.
#[derive(Debug, thiserror::Error)]
pub enum PkiError {
    /// A key could not be made.
    #[error("could not create a key")]
    MakeKey(#[source] rcgen::Error),
    /// A key could not be parsed.
    #[error("the CA's key is unreadable")]
    ReadKey(#[source] rcgen::Error),
    /// A certificate could not be parsed.
    #[error("the certificate is unreadable: {0}")]
    ReadCertificate(String),
    /// The key does not match the certificate.
    #[error("the CA's key does not belong to its certificate")]
    KeyOfAnother,
    /// A signing request is invalid, or its sender does not hold the key.
    #[error("the signing request is not valid")]
    Request(#[source] rcgen::Error),
    /// A name is not allowed in a certificate.
    #[error("`{}` cannot be used in a certificate: it is neither an address nor a host name", .0.escape_debug())]
    Name(String),
    /// A serial number is invalid.
    #[error("`{0}` is not a valid serial number in hexadecimal digits")]
    Serial(String),
    /// Signing failed.
    #[error("could not sign a certificate")]
    Sign(#[source] rcgen::Error),
}
