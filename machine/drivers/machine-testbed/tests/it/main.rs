//! The built-in cloud drivers against their mocks.

mod droplets;
mod faults;
mod providers;

use machine_cloud::{Cloud, CloudKind};
use machine_core::driver::{Driver, DriverError};
use machine_testbed::{Fixture, QUICK};

fn kind<C: Cloud>() -> CloudKind<C> {
    CloudKind::new(QUICK)
}

/// Everything that `create` does at the provider, without the installation over ssh.
fn launch(fixture: &Fixture, driver: &mut dyn Driver) -> Result<(), DriverError> {
    let session = &fixture.session();
    if driver.has_own_ssh() { driver.allocate(session) } else { driver.create(session, &fixture.ignition) }
}
