//! Derives routes, published ports and firewall openings from networks and the endpoints of running containers.

pub mod endpoint;
pub mod firewall;
pub mod gateway;
pub mod links;
pub mod ports;
