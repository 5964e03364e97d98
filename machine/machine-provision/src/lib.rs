//! Installs the daemons on a Linux host over ssh: the engine, and the store and scheduler of a cluster member.
//!
//! Creating the host is a driver's job.

mod cloud_init;
mod host;
mod install;
mod login;
mod member;
mod settings;
mod shell;

pub use install::{check_engine, find_hostbox, provision, provision_host, require_hostbox};
pub use login::{generate_login_key, read_private_key, replace_login_key, wait_for_login};
pub use member::{install_member_units, write_member_files};
pub use shell::Shell;
