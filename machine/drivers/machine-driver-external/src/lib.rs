//! Drivers that are other programs, found on `PATH`:
//!
//! - `rmachine-driver-NAME` speaks JSON-RPC 2.0 on its standard streams (`docs/reference/driver-protocol.md`);
//! - `docker-machine-driver-NAME`, and the drivers built into `docker-machine` and `rancher-machine`, speak Go's net/rpc.

mod flags;
mod jsonrpc;
mod lookup;
mod plugin;
mod process;

pub use lookup::{all, find};
pub use plugin::gob;
