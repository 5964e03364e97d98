//! TLS of the client side, from `net-tls`.

pub use net_transport::tls::{PEER_PROTOCOL, Tls, Trust, identity, is_trusted_itself};
