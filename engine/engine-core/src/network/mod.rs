//! From networks and the endpoints of running containers to routes, published ports and firewall openings.

pub mod endpoint;
pub mod firewall;
pub mod gateway;
pub mod links;
pub mod ports;
