//! Turning a droplet on and off: what is reported is what the droplet does.

use std::sync::Mutex;
use std::time::Duration;

use machine_core::driver::{Cancel, Driver, Event, Observer, Place, Session};
use machine_driver_digitalocean::{DigitalOceanDriver, files};
use uuid::Uuid;

use crate::faults::driver;
use crate::mock::{Fault, Mock};

#[derive(Default)]
struct Warnings(Mutex<Vec<String>>);

impl Observer for Warnings {
    fn notice(&self, event: Event) {
        if let Event::Warning(text) = event {
            self.0.lock().expect("no test panicked").push(text);
        }
    }
}

/// Runs `work` with a droplet that is on, and answers the warnings.
fn with_a_droplet(
    fault: Fault,
    work: impl FnOnce(&mut DigitalOceanDriver, &Session<'_>, &Mock),
) -> Vec<String> {
    let mock = Mock::start(fault);
    let dir = tempfile::tempdir().expect("a directory");
    let place = Place {
        store: dir.path().to_owned(),
        dir: dir.path().to_owned(),
        name: "w1".parse().expect("a name"),
        id: Uuid::new_v4(),
    };
    std::fs::write(place.dir.join(files::PUBLIC_KEY), "ssh-ed25519 AAAA w1\n").expect("written");
    let (cancel, warnings) = (Cancel::default(), Warnings::default());
    let session =
        Session { place: &place, observer: &warnings, cancel: &cancel, ready_limit: Duration::from_secs(1) };
    let mut driver = driver(&mock, place.id);
    driver.create(&session, b"{}").expect("made");
    work(&mut driver, &session, &mock);
    warnings.0.into_inner().expect("no test panicked")
}

fn status(mock: &Mock) -> &'static str {
    mock.world().droplets.values().next().expect("a droplet").status
}

#[test]
fn a_stopped_droplet_is_off_and_a_restarted_one_is_on() {
    for fault in [Fault::None, Fault::Busy, Fault::ActionLostAfter] {
        let warnings = with_a_droplet(fault, |driver, session, mock| {
            driver.restart(session).unwrap_or_else(|error| panic!("{fault:?}: {error}: {:?}", error.source));
            assert_eq!(status(mock), "active", "{fault:?}");
            driver.stop(session).expect("stopped");
            assert_eq!(status(mock), "off", "{fault:?}");
            driver.stop(session).expect("off already");
            driver.start(session).expect("started");
            assert_eq!(status(mock), "active", "{fault:?}");
            driver.kill(session).expect("powered off");
            assert_eq!(status(mock), "off", "{fault:?}");
            let mut actions = mock.world().actions.clone();
            // After a lost answer it may be asked for twice.
            actions.dedup();
            assert_eq!(actions, ["shutdown", "power_on", "shutdown", "power_on", "power_off"], "{fault:?}");
        });
        assert!(warnings.is_empty(), "{fault:?}: {warnings:?}");
    }
}

#[test]
fn a_droplet_that_ignores_a_shutdown_is_powered_off() {
    let warnings = with_a_droplet(Fault::IgnoresShutdown, |driver, session, mock| {
        driver.stop(session).expect("stopped");
        assert_eq!(status(mock), "off");
        assert_eq!(mock.world().actions, ["shutdown", "power_off"]);
    });
    assert!(warnings.len() == 1 && warnings[0].contains("does not shut down"), "{warnings:?}");
}

#[test]
fn a_busy_droplet_is_removed_once_it_is_idle() {
    with_a_droplet(Fault::None, |driver, session, mock| {
        mock.world().begin_snapshot();
        driver.remove(session).expect("removed");
        assert!(mock.world().droplets.is_empty());
    });
}

#[test]
fn an_interrupted_stop_ends() {
    with_a_droplet(Fault::IgnoresShutdown, |driver, session, _| {
        session.cancel.cancel();
        let error = driver.stop(session).expect_err("interrupted");
        assert_eq!(error.kind, machine_core::driver::ErrorKind::Cancelled);
    });
}
