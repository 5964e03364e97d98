//! Machines that boot with one shared config find each other and form a cluster. `fleetctl discover` calls [`run`] on
//! each of them; rmachine writes their [`Settings`], and finds the cluster by the same [`survey`].
//!
//! A join token is a secret and the digest of a CA. The config has the secret, but the CA does not exist yet. So the
//! first machine makes that secret the cluster's worker token, with the config's expiry, and the others learn the
//! digest in a [`survey`], whose answers the secret authenticates. The rest is fleetd's ordinary joining and promotion.
//! A config for a cluster that exists has the digest too. `discovery-core` makes the decisions.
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
