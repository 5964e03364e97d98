//! Lets machines that boot with one shared config find each other and form a cluster. `fleetctl discover` calls [`run`]
//! on each machine. rmachine writes their [`Settings`], and finds the cluster with the same [`survey`] that the
//! machines use.
//!
//! A join token consists of a secret and the digest of a CA. The config contains the secret, but not the digest,
//! because the CA does not exist yet. The first machine makes the secret the cluster's worker token, with the config's
//! expiry time. The other machines learn the digest from a [`survey`], whose answers are authenticated with the secret.
//! From there on, fleetd's ordinary joining and promotion apply. A config for an existing cluster contains the digest
//! too. `discovery-core` makes the decisions.
//!
//! The tests with real daemons are `discovery` in `swarm-tests`.

mod agent;
mod daemons;
mod machine;
mod promotion;
mod settings;
pub mod survey;
mod token;

pub use agent::run;
pub use discovery_core::agreed_cluster;
pub use settings::{Settings, address_of};
pub use token::Token;

const FLEET_PORT: u16 = 49153;
/// The timeout of one request to a daemon or to the token service.
const REQUEST_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);
