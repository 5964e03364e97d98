//! Discovers machines through a URL that names their source.
//!
//! - `nodes://a:1,b:[2:4]`: the listed addresses, with ranges expanded
//! - `file:///path`: a file with one entry or range per line and `#` comments, which is read again at every lookup
//! - `token://HOST[:PORT]/ID`: a token service (`POST /v1/clusters`, then `GET` and `POST /v1/clusters/ID`);
//!   `token://ID` uses the default service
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
