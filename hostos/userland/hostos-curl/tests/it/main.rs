//! Runs the real curl and ours against the same server, and compares output, exit code and request. If curl is not
//! installed, ours is only checked against the recorded results.

mod differential;
mod proxy;
mod server;
