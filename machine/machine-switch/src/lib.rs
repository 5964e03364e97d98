//! A learning Ethernet switch that connects a cluster's machines through a Unix socket, without root.
//!
//! Each QEMU connects with `-netdev stream`, where each frame is preceded by its length as four big-endian bytes.
//! [`Forwarding`] decides where a frame goes, and [`serve`] does the I/O. The switch includes a small DHCP server
//! ([`Leases`]), so a guest gets an address on the cluster's network without configuration. It offers no route or name
//! server, because outside traffic uses each machine's other interface.
//!
//! The switch does not need root, does not connect to the workstation's other networks, and implements no TCP/IP beyond
//! DHCP.

mod dhcp;
mod forwarding;
mod frame;
mod lease;
mod serve;

pub use forwarding::{Egress, Forwarding, Port};
pub use frame::{MAX_FRAME, Mac};
pub use lease::{Leases, Network};
pub use serve::{DISMISS, Options, ServeError, serve};
