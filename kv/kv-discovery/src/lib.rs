//! Discovers machines through a URL that names one of five kinds of source.
//!
//! - `nodes://a:1,b:[2:4]`: these, ranges written out
//! - `file:///path`: one entry or range a line, `#` comments; read again at every look
//! - `token://HOST[:PORT]/ID`: a token service (`POST /v1/clusters`, then `GET` and `POST /v1/clusters/ID`); with
//!   `token://ID` the service is the one given as default
//! - `etcd://HOST,HOST/PREFIX`: keys under a prefix of an etcd or kvd
//!
//! [`Source::parse`] parses a URL, [`Source::entries`] lists the members, and [`Source::register`] adds a member.
//! [`Service`] is a self-hosted token service. kvd's own bootstrap over the v2 discovery protocol is in `kv-bootstrap`.
//! `consul://` and `zk://` are rejected.

mod pattern;
mod registry;
mod service;
mod source;

pub use pattern::{PatternError, expand};
pub use registry::{InitialMember, Registry, RegistryError};
pub use service::Service;
pub use source::{DiscoveryError, Source};

// Names of earlier releases.
#[doc(hidden)]
pub use registry::RegistryError as Refusal;
#[deprecated = "use `InitialMember`"]
#[doc(hidden)]
pub type Founder = InitialMember;
