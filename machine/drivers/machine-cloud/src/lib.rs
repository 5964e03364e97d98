//! Shared code for the drivers of remote servers. A driver implements the few idempotent calls of [`Provider`], and
//! [`ServerDriver`] builds a machine's life cycle on them. A built-in cloud also implements [`Cloud`] and exports a
//! [`CloudKind`].
//!
//! Responses get lost and processes get killed. So every resource is tagged with its [`Owner`], is looked up before it is
//! created, and is entered in the machine's cleanup list before the request is sent.

mod account;
mod call;
pub mod claims;
pub mod cleanup;
mod cluster_network;
pub mod created;
pub mod credentials;
mod driver;
mod error;
mod firewall;
mod http;
mod image;
mod kind;
mod owner;
mod provider;
mod record;
pub mod retry;
mod rule_format;
mod tls;
mod user_data;

pub use call::{Call, Timing};
pub use cluster_network::ClusterNetwork;
pub use driver::ServerDriver;
pub use error::{ApiError, ApiResult, optional};
pub use firewall::Firewall;
pub use http::{Http, Request, Response, check_endpoint, form, http_client};
pub use image::UploadedImage;
pub use kind::{Cloud, CloudKind};
pub use owner::Owner;
pub use provider::{Launch, Power, Provider, Server, System};
pub use record::stored_settings;
pub use rule_format::RuleFormat;
pub use tls::Fingerprint;
pub use user_data::{binary_user_data, user_data};
