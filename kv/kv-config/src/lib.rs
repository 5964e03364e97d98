//! The settings of `kvd`: etcd's flags, variables and configuration file, and the files that they name.
//!
//! - [`flags`] only parses the settings, and [`Config`] is the validated result.
//! - [`tls`] handles certificates, and [`Jwt`] handles signed tokens.
//! - [`CertRules`] and [`Scope`] restrict what a certificate's holder may do.
//! - [`role`] and [`etcd_dir`] detect contents of the data directory that override the flags.

mod applications;
mod cert_rules;
mod config;
pub mod etcd_dir;
pub mod flags;
mod jwt;
pub mod role;
pub mod tls;

pub use applications::Scope;
pub use cert_rules::{CertRules, CertRulesError, Restrictions};
pub use config::{
    Allowed, Config, ConfigError, Connections, MAX_SAMPLING_RATE, ProtocolError, Retention, TlsFiles, host,
    is_same_address, items, parse_cluster,
};
pub use jwt::{Jwt, JwtError};
