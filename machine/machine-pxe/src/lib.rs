//! Boots bare machines over the network, into a cluster.
//!
//! A machine starts with a DHCP request. An unapproved machine gets no answer, or a script that retries
//! ([`BootServer::holding`]). iPXE is directed to a boot script, and other firmware first loads iPXE over TFTP. The
//! script has the HTTP URLs of a release's kernel and initramfs, and the URL of an Ignition config. That config is
//! served only once, for a secret that is bound to the machine and expires within minutes. [`Inventory`] records each
//! machine's progress.
//!
//! On a real network, UEFI starts shim and GRUB in place of iPXE, for Secure Boot. [`installer`] is a second, smaller server
//! on the same sockets, which boots computers into the installer and knows no cluster.
//!
//! Groups, profiles and [`templates`] are matchbox's, as are the paths `/boot.ipxe`, `/ipxe`, `/grub`, `/ignition`,
//! `/generic`, `/metadata` and `/assets`.
//!
//! The decisions are pure functions ([`dhcp`], [`tftp`], [`groups`], [`Inventory`], [`BootServer`]). Two transports
//! move the bytes. [`wire`] is a port of a cluster's switch with its own TCP stack, and needs no root. [`sockets`]
//! serves a network of this workstation.
//!
//! While this server is on a switch, the switch leaves firmware's DHCP requests to it. The boot data is sent
//! unencrypted, so it contains no key. Instead, the machine creates its own key and presents its one-time invitation to
//! a member, which signs the key. That exchange uses TLS, pinned by the digest in the invitation token.

mod answer;
mod boot_server;
pub mod dhcp;
mod ether;
mod file_cache;
pub mod groups;
mod hold;
mod install;
pub mod installer;
mod interface;
mod inventory;
mod mac;
mod neighbours;
mod releases;
mod script;
mod shim;
pub mod sockets;
mod sublease;
mod subnet;
pub mod templates;
pub mod tftp;
pub mod wire;

pub use answer::Answer;
pub use boot_server::{BootServer, Config, Host};
pub use inventory::{Approval, Inventory, Known, Progress};
pub use mac::Mac;
pub use releases::{Release, loader_dirs, read_loader};
pub use subnet::Subnet;

#[deprecated(note = "use `BootServer`")]
#[doc(hidden)]
pub type Site = BootServer;

#[deprecated(note = "use `Inventory`")]
#[doc(hidden)]
pub type Book = Inventory;
