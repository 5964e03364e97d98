//! A client for the link-local metadata services of clouds. It fetches the user data, which is the machine's Ignition
//! config, as well as the machine's names, addresses and ssh keys.
//!
//! - **DigitalOcean**: `/metadata/v1/user-data`, and everything else as `/metadata/v1.json`
//! - **EC2**: a session token first (IMDSv2), then `/latest/user-data` and `/latest/meta-data/…`
//! - **Hetzner**: `/hetzner/v1/userdata` and `/hetzner/v1/metadata/…`
//! - **OpenStack**: `/openstack/latest/user_data`, `/openstack/latest/meta_data.json` and `/latest/meta-data/…`
//!
//! The cloud is identified by `ignition.platform.id=` on the kernel command line, or by the firmware's vendor. A
//! machine outside a cloud sends no request.

mod attributes;
mod network;
mod platform;
mod service;

pub use platform::{Firmware, Platform};
pub use service::{Metadata, MetadataError, Service};
