//! The resolver at 127.0.0.11 inside each container on a user-defined network.
//!
//! Its sockets are bound to free ports in the container's network namespace, and a NAT rule there redirects port 53 to
//! them. Queries for containers' names are answered here. All other queries are forwarded. Unless
//! [`Names::cache_limit`] turns on the cache, they are forwarded byte for byte.

mod cache;
mod failover;
mod message;
mod quota;
mod server;
pub mod zone;

pub use server::{DnsServer, Interception, Names, Reverse};
