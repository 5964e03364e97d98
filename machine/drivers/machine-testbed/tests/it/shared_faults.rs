//! Injects faults into every request that a driver sends for a `--hostos --cluster` machine. With these flags, the
//! driver also creates shared resources: an image at EC2, or a firewall and a network at other providers. Each request
//! gets one transient fault. With `ALL_FAULTS=1`, each request is tested with every fault.

use machine_cloud::CloudKind;
use machine_core::driver::{Driver, DriverError, Protocol};
use machine_core::firewall::{Ports, Rules, Source, admitting};
use machine_driver::DriverKind;
use machine_driver_amazonec2::AmazonEc2;
use machine_driver_digitalocean::DigitalOceanKind;
use machine_driver_hetzner::Hetzner;
use machine_testbed::{DigitalOceanMock, Ec2Mock, Fault, Fixture, HetznerMock, Mock, QUICK, Service};

use crate::faults::{TRANSIENT, assert_one_of_each, collect_garbage};
use crate::{create, first_of_cluster, launch};

fn open_and_close_a_port(fixture: &Fixture, driver: &dyn Driver) -> Result<(), DriverError> {
    let session = &fixture.session();
    let before = driver.firewall_rules(session)?;
    let web = admitting(&[Ports::one(Protocol::Tcp, 80)], &Source::ANYWHERE);
    driver.change_firewall(session, &web, &Rules::new())?;
    assert_eq!(driver.firewall_rules(session)?, &before | &web);
    driver.change_firewall(session, &Rules::new(), &web)?;
    assert_eq!(driver.firewall_rules(session)?, before);
    Ok(())
}

/// Asserts that no resource is left except an image, which outlives its machines.
fn assert_removed<S: Service>(mock: &Mock<S>) {
    assert!(
        mock.resources().iter().all(|kind| ["image", "snapshot"].contains(kind)),
        "{:?}",
        mock.resources()
    );
}

/// Runs a machine's life cycle, and returns the number of requests.
fn life<S: Service>(kind: &dyn DriverKind, fault: Option<(Fault, usize)>) -> usize {
    println!("{fault:?}");
    let mock = Mock::<S>::start();
    mock.world().fault = fault;
    let fixture = first_of_cluster();
    let mut driver = create(kind, &mock, &fixture, "").unwrap();
    assert_one_of_each(&mock);
    assert_eq!(mock.resources().len(), 5);
    if driver.cluster_network().is_some() {
        open_and_close_a_port(&fixture, driver.as_ref()).unwrap();
    }
    driver.remove(&fixture.session()).unwrap();
    assert_removed(&mock);
    collect_garbage(kind, &mock.flags());
    assert_eq!(mock.resources(), [""; 0]);
    mock.world().requests.len()
}

fn transient_faults<S: Service>(kind: &dyn DriverKind) {
    let count = if std::env::var_os("ALL_FAULTS").is_some() { TRANSIENT.len() } else { 1 };
    for at in 0..life::<S>(kind, None) {
        for fault in TRANSIENT.into_iter().cycle().skip(at).take(count) {
            life::<S>(kind, Some((fault, at)));
        }
    }
}

/// Creates and removes a machine, aborts at request `at`, and then runs the command `next`. Returns one entry for each
/// request sent before `next`. An entry is true if its request may change the provider's state.
fn aborted<S: Service>(kind: &dyn DriverKind, at: usize, next: &str) -> Vec<bool> {
    println!("{next} after request {at}");
    let mock = Mock::<S>::start();
    mock.world().fault = Some((Fault::Abort, at));
    let fixture = first_of_cluster();
    let mut driver = fixture.configure(kind, &mock.flags()).unwrap();
    let is_created = launch(&fixture, driver.as_mut()).is_ok();
    let record = driver.data();
    if is_created {
        println!("rm: {:?}", driver.remove(&fixture.session()));
    }
    mock.world().fault = None;
    let requests = mock.world().requests.clone();

    let mut driver = kind.load(&fixture.machine, record).unwrap();
    if next == "create" && !is_created {
        launch(&fixture, driver.as_mut()).unwrap();
        // A snapshot that was not listed yet stays until `gc`.
        assert_eq!(
            mock.resources().iter().filter(|kind| **kind != "snapshot").count(),
            4 + usize::from(driver.has_own_ssh())
        );
    }
    if next != "gc" {
        match driver.remove(&fixture.session()) {
            // All of the machine's own resources were deleted, so the driver suspects that it is using the wrong
            // account.
            Err(error) => assert!(is_created && error.message.contains("lists nothing"), "{error}"),
            Ok(()) => assert_removed(&mock),
        }
    }
    collect_garbage(kind, &mock.flags());
    assert_eq!(mock.resources(), [""; 0]);
    requests
}

fn aborts<S: Service>(kind: &dyn DriverKind) {
    let requests = aborted::<S>(kind, usize::MAX, "gc");
    for at in (0..requests.len()).filter(|at| requests[*at]) {
        for next in ["create", "rm", "gc"] {
            aborted::<S>(kind, at, next);
        }
    }
}

macro_rules! suite {
    ($name:ident, $kind:expr, $mock:ty) => {
        mod $name {
            use super::*;

            #[test]
            fn overcomes_transient_faults() {
                transient_faults::<$mock>(&$kind(QUICK));
            }

            #[test]
            fn an_aborted_create_or_removal_leaves_nothing() {
                aborts::<$mock>(&$kind(QUICK));
            }
        }
    };
}

suite!(amazonec2, CloudKind::<AmazonEc2>::new, Ec2Mock);
suite!(digitalocean, DigitalOceanKind, DigitalOceanMock);
suite!(hetzner, CloudKind::<Hetzner>::new, HetznerMock);
