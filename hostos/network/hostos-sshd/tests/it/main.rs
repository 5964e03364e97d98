//! Tests the server with OpenSSH's clients, on loopback.

mod certificates;
mod config;
mod forward;
mod keys;
mod scp;
mod server;
mod session;
