//! Installs the daemons on a Linux host over ssh: the engine, and the store and scheduler of a cluster member.
//!
//! Creating the host is a driver's job.

mod clock;
mod cloud_init;
mod emulation;
pub mod first_config;
mod host;
mod hostbox;
mod install;
pub mod installer;
mod login;
mod member;
mod our_image;
mod owner;
mod settings;
mod shell;
mod upgrade;

pub use cloud_init::wait as wait_for_cloud_init;
pub use emulation::{Emulators, remove_emulators};
pub use hostbox::{find_hostbox, host_arch, hostbox_for, require_hostbox};
pub use install::{check_engine, claim_and_provision, provision, provision_host};
pub use login::{
    generate_login_key, is_from_docker_machine, read_private_key, replace_login_key, wait_for_login,
};
pub use member::{install_member_units, write_member_files};
pub use our_image::{mark_our_image, runs_our_image};
pub use owner::{Claim, check_owner, check_unclaimed};
pub use shell::{Shell, quote};
pub use upgrade::{deliver_daemons, has_daemons, installed_daemons, upgrade};
