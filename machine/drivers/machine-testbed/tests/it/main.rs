//! Tests the built-in cloud drivers against their mocks.

mod clusters;
mod droplets;
mod faults;
mod habits;
mod images;
mod providers;
mod security_groups;
mod shared_faults;

use machine_cloud::{Cloud, CloudKind};
use machine_core::driver::{Driver, DriverError};
use machine_driver::DriverKind;
use machine_testbed::{Fixture, Mock, QUICK, Service};

fn kind<C: Cloud>() -> CloudKind<C> {
    CloudKind::new(QUICK)
}

/// Everything that `create` does at the provider, without the installation over ssh.
fn launch(fixture: &Fixture, driver: &mut dyn Driver) -> Result<(), DriverError> {
    let session = &fixture.session();
    if driver.has_own_ssh() { driver.allocate(session) } else { driver.create(session, &fixture.ignition) }
}

/// The first machine of `create --hostos --cluster prod`.
fn first_of_cluster() -> Fixture {
    let mut fixture = Fixture::default();
    fixture.hostos = true;
    fixture.cluster = Some("prod");
    std::fs::create_dir_all(fixture.machine.store.join("clusters/prod")).unwrap();
    fixture
}

/// Runs the driver's checks and launches a machine. `flags` are added to the mock's own flags.
fn create<S: Service>(
    kind: &dyn DriverKind,
    mock: &Mock<S>,
    fixture: &Fixture,
    flags: &str,
) -> Result<Box<dyn Driver>, DriverError> {
    let flags = [mock.flags(), flags.split_whitespace().map(str::to_owned).collect()].concat();
    let mut driver = fixture.configure(kind, &flags)?;
    driver.check(&fixture.session())?;
    launch(fixture, driver.as_mut())?;
    kind.load(&fixture.machine, driver.data())
}
