//! The settings of `kvd`: etcd's flags, variables and configuration file, and the files that they name.
//!
//! - [`flags`] only parses; [`Config`] is the checked result
//! - [`tls`]: certificates; [`Jwt`]: signed tokens; [`CertRules`] and [`Scope`]: what a certificate's holder may not do
//! - [`role`], [`etcd_dir`]: what the data directory overrides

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
