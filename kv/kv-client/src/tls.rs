//! The client's TLS support, which `net-tls` provides.

pub use net_transport::tls::{PEER_PROTOCOL, Tls, Trust, identity, is_trusted_itself};
