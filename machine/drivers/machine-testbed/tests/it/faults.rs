//! Injects faults into the requests of a machine's life cycle, and checks that no resource is created twice or left
//! behind.
//!
//! Each request that creates a resource is tested with every fault. Other requests get a sample of the faults, or all
//! of them with `ALL_FAULTS=1`.

use std::collections::BTreeSet;
use std::time::Duration;

use machine_cloud::{CloudKind, Timing};
use machine_core::driver::Cancel;
use machine_driver::DriverKind;
use machine_driver_amazonec2::AmazonEc2;
use machine_driver_digitalocean::DigitalOceanKind;
use machine_driver_hetzner::Hetzner;
use machine_driver_proxmox::Proxmox;
use machine_testbed::{
    DigitalOceanMock, Ec2Mock, Fault, Fixture, HetznerMock, Mock, ProxmoxMock, QUICK, Service,
};

use crate::launch;

pub(crate) const TRANSIENT: [Fault; 6] = [
    Fault::Unavailable,
    Fault::RateLimit(0),
    Fault::ErrorAfter,
    Fault::ResetAfter,
    Fault::Truncated,
    Fault::Garbage,
];

pub(crate) fn assert_one_of_each<S: Service>(mock: &Mock<S>) {
    let resources = mock.resources();
    assert!(
        !resources.is_empty() && BTreeSet::from_iter(&resources).len() == resources.len(),
        "{resources:?}"
    );
}

/// Runs a machine's life cycle. Returns one entry for each request, which says whether that request may change the
/// provider's state. Also returns how many requests were sent to create the machine.
fn life<S: Service>(kind: &dyn DriverKind, fault: Option<(Fault, usize)>) -> (Vec<bool>, usize) {
    println!("{fault:?}");
    let mock = Mock::<S>::start();
    let fixture = Fixture::default();
    mock.world().fault = fault;
    let mut driver = fixture.configure(kind, &mock.flags()).unwrap();
    launch(&fixture, driver.as_mut()).unwrap();
    assert_one_of_each(&mock);
    let of_create = mock.world().requests.len();
    if fault.is_none_or(|(_, at)| at >= of_create) {
        driver.stop(&fixture.session()).unwrap();
        driver.start(&fixture.session()).unwrap();
    }
    driver.remove(&fixture.session()).unwrap();
    assert_eq!(mock.resources(), [""; 0]);
    (mock.world().requests.clone(), of_create)
}

fn transient_faults<K: DriverKind, S: Service>(kind: fn(Timing) -> K) {
    let (requests, of_create) = life::<S>(&kind(QUICK), None);
    for (at, is_change) in requests.iter().enumerate() {
        let is_all = *is_change && at < of_create || std::env::var_os("ALL_FAULTS").is_some();
        let count = if is_all { TRANSIENT.len() } else { usize::from(*is_change || at % 5 == 0) };
        for fault in TRANSIENT.into_iter().cycle().skip(at).take(count) {
            life::<S>(&kind(QUICK), Some((fault, at)));
        }
    }
    let last_change = requests[..of_create].iter().rposition(|is_change| *is_change).unwrap();
    let impatient = kind(Timing { request: Duration::from_secs(2), ..QUICK });
    life::<S>(&impatient, Some((Fault::HangAfter, last_change)));
}

/// Checks that `create`, `rm` and `gc` each recover from a `create` that was aborted midway. They see only the record
/// that was saved before the first request.
fn aborted_creates<K: DriverKind, S: Service>(kind: fn(Timing) -> K) {
    let kind = &kind(Timing { settle: Duration::from_secs(3), ..QUICK });
    let (requests, of_create) = life::<S>(kind, None);
    for at in (0..of_create).filter(|at| requests[*at]) {
        for next in ["create", "rm", "gc"] {
            println!("{next} after request {at}");
            let mock = Mock::<S>::start();
            let fixture = Fixture::default();
            mock.world().fault = Some((Fault::Abort, at));
            let mut driver = fixture.configure(kind, &mock.flags()).unwrap();
            let record = driver.data();
            launch(&fixture, driver.as_mut()).unwrap_err();
            mock.world().fault = None;
            let mut driver = kind.load(&fixture.machine, record).unwrap();
            if next == "create" {
                launch(&fixture, driver.as_mut()).unwrap();
                assert_one_of_each(&mock);
            }
            if next == "gc" {
                collect_garbage(kind, &mock.flags())
            } else {
                driver.remove(&fixture.session()).unwrap()
            }
            assert_eq!(mock.resources(), [""; 0]);
        }
    }
}

/// Checks that the driver refuses to remove a machine, or to resume its interrupted `create`, in a different account. A
/// second mock represents that account.
fn another_account<K: DriverKind, S: Service>(kind: fn(Timing) -> K) {
    let kind = kind(QUICK);
    let mock = Mock::<S>::start();
    let other = Mock::<S>::start();
    let fixture = Fixture::default();
    let mut driver = fixture.configure(&kind, &mock.flags()).unwrap();
    let interrupted = driver.data();
    launch(&fixture, driver.as_mut()).unwrap();
    let in_other = |record: &serde_json::Value| {
        let record = serde_json::from_str(&record.to_string().replace(&mock.url, &other.url)).unwrap();
        kind.load(&fixture.machine, record).unwrap()
    };
    for result in [
        in_other(&driver.data()).remove(&fixture.session()),
        in_other(&interrupted).remove(&fixture.session()),
        launch(&fixture, in_other(&interrupted).as_mut()),
    ] {
        assert!(result.unwrap_err().message.contains("another account"));
    }
    kind.load(&fixture.machine, driver.data()).unwrap().remove(&fixture.session()).unwrap();
    assert_eq!([mock.resources(), other.resources()].concat(), [""; 0]);
}

/// Hetzner reports no account, so an empty project looks like another project.
#[test]
fn a_removal_at_hetzner_that_was_interrupted_after_its_last_request_can_be_repeated() {
    let kind = CloudKind::<Hetzner>::new(QUICK);
    let mock = Mock::<HetznerMock>::start();
    let other = Mock::<HetznerMock>::start();
    let fixture = Fixture::default();
    let mut driver = fixture.configure(&kind, &mock.flags()).unwrap();
    launch(&fixture, driver.as_mut()).unwrap();
    let record = driver.data().to_string();
    let remove = |record: &str| {
        kind.load(&fixture.machine, serde_json::from_str(record).unwrap()).unwrap().remove(&fixture.session())
    };
    let list = fixture.machine.dir.join("cleanup.json");
    let requested = std::fs::read(&list).unwrap();
    remove(&record).unwrap();
    std::fs::write(&list, requested).unwrap();
    assert!(remove(&record.replace(&mock.url, &other.url)).unwrap_err().message.contains("another account"));
    remove(&record).unwrap();
}

#[test]
fn a_colleague_finishes_a_removal_at_hetzner_if_the_project_lists_a_machine_of_the_same_creator() {
    let kind = CloudKind::<Hetzner>::new(QUICK);
    let mock = Mock::<HetznerMock>::start();
    let gone = Fixture::default();
    let staying = gone.beside("w2");
    let [mut driver, _] = [&gone, &staying].map(|fixture| {
        let mut driver = fixture.configure(&kind, &mock.flags()).unwrap();
        launch(fixture, driver.as_mut()).unwrap();
        driver
    });
    let record = driver.data();
    let list = gone.machine.dir.join("cleanup.json");
    let requested = std::fs::read(&list).unwrap();
    driver.remove(&gone.session()).unwrap();
    // The colleague's copy of the machine knows nothing of that removal, and names another token as its creator.
    std::fs::write(&list, requested).unwrap();
    std::fs::remove_file(gone.machine.dir.join("removed-with")).unwrap();
    let set_creator = |fixture: &Fixture| {
        let text = format!("0123 {}", fixture.machine.id);
        std::fs::write(fixture.machine.dir.join("created-with"), text).unwrap();
    };
    let remove = || kind.load(&gone.machine, record.clone()).unwrap().remove(&gone.session());
    set_creator(&gone);
    assert!(remove().unwrap_err().message.contains("another account"));
    set_creator(&staying);
    remove().unwrap();
}

pub(crate) fn collect_garbage(kind: &dyn DriverKind, flags: &[String]) {
    let inventory = kind.inventory(&Fixture::parse(kind, flags)).unwrap();
    let cancel = Cancel::default();
    // Lets the mock's time pass.
    inventory.list(&cancel).unwrap();
    for resource in inventory.list(&cancel).unwrap() {
        assert!(resource.store.is_some());
        inventory.delete(&cancel, &resource).unwrap();
    }
}

macro_rules! suite {
    ($name:ident, $kind:expr, $mock:ty) => {
        mod $name {
            use super::*;

            #[test]
            fn passes_the_conformance_suite() {
                let mock = Mock::<$mock>::start();
                Fixture::default().check_conformance(&$kind(QUICK), &mock.flags());
                assert_eq!(mock.resources(), [""; 0]);
            }

            #[test]
            fn a_server_is_not_forgotten_in_another_account() {
                another_account::<_, $mock>($kind);
            }

            #[test]
            fn overcomes_transient_faults() {
                transient_faults::<_, $mock>($kind);
            }

            #[test]
            fn an_aborted_create_can_be_resumed_removed_or_collected() {
                aborted_creates::<_, $mock>($kind);
            }
        }
    };
}

suite!(amazonec2, CloudKind::<AmazonEc2>::new, Ec2Mock);
suite!(digitalocean, DigitalOceanKind, DigitalOceanMock);
suite!(hetzner, CloudKind::<Hetzner>::new, HetznerMock);
suite!(proxmox, CloudKind::<Proxmox>::new, ProxmoxMock);
