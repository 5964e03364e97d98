//! Tests the driver contract and boot failures on real virtual machines.
//!
//! These tests need qemu-system-x86_64 and an image, either from `RMACHINE_IMAGE` or built into the target directory by
//! `cargo xtask image`.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use machine_core::boot::panic_sentence;
use machine_core::contract;
use machine_core::driver::{Cancel, Driver, DriverError, ErrorKind, Event, MachineDir, Observer, Session};
use machine_driver_qemu::{QemuConfig, QemuDriver, Qmp, files};
use machine_store::{Image, Store};
use uuid::Uuid;

/// An empty Ignition config, with which the image starts only its default units.
const IGNITION: &[u8] = br#"{"ignition": {"version": "3.3.0"}}"#;
/// The boot timeout, long enough for emulation on a busy computer with two cores.
const READY_LIMIT: Duration = Duration::from_secs(180);

struct Quiet;

impl Observer for Quiet {
    fn notice(&self, event: Event) {
        println!("{event:?}");
    }
}

/// A store for one machine. Dropping it stops the machine.
struct Stage {
    _dir: tempfile::TempDir,
    place: MachineDir,
    image: String,
}

impl Stage {
    fn new() -> Option<Self> {
        let source = release().or_else(|| {
            must_run::skip("no image; build one with `cargo xtask image`");
            None
        })?;
        let path = std::env::var_os("PATH").unwrap_or_default();
        if !std::env::split_paths(&path).any(|dir| dir.join("qemu-system-x86_64").is_file()) {
            must_run::skip("qemu-system-x86_64 is not installed");
            return None;
        }
        let dir = tempfile::tempdir().expect("a directory");
        let store = Store::at(dir.path()).expect("a store");
        let image = Image::add(&store, &source).expect("an image").id;
        let name = "m1".parse().expect("a name");
        let place = MachineDir {
            store: store.root().to_owned(),
            dir: store.machine(&name),
            name,
            id: Uuid::new_v4(),
        };
        store.make_dir(&place.dir).expect("the machine's directory");
        Some(Self { _dir: dir, place, image })
    }

    fn driver(&self, change: impl FnOnce(&mut QemuConfig)) -> QemuDriver {
        let mut config = QemuConfig::new(self.place.name.as_str(), self.place.id, &self.image);
        config.memory = 512;
        change(&mut config);
        QemuDriver::new(config)
    }

    /// Starts a machine that is not expected to get ready. Returns the error from waiting for it, and how long that
    /// wait took.
    fn failure(&self, mut driver: QemuDriver, ignition: &[u8], limit: Duration) -> (DriverError, Duration) {
        let cancel = Cancel::default();
        let session = Session { place: &self.place, observer: &Quiet, cancel: &cancel, ready_limit: limit };
        driver.create(&session, ignition).expect("made");
        driver.start(&session).expect("started");
        let start = Instant::now();
        let error = driver.wait_ready(&session).expect_err("it cannot get ready");
        let took = start.elapsed();
        driver.remove(&session).expect("removed");
        println!("{error} {:?} {}", error.evidence, error.hint);
        (error, took)
    }
}

impl Drop for Stage {
    fn drop(&mut self) {
        // After a failed assertion a QEMU may still run.
        if let Err(error) = machine_driver_qemu::sweep(&self.place.dir) {
            eprintln!("{error}");
        }
    }
}

fn release() -> Option<PathBuf> {
    if let Some(dir) = std::env::var_os("RMACHINE_IMAGE") {
        return Some(dir.into());
    }
    let program = std::env::current_exe().ok()?;
    let built = |dir: &Path| [dir.join("image/vm"), dir.join("target/image/vm")];
    program.ancestors().flat_map(built).find(|dir| dir.join("manifest.json").exists())
}

#[test]
fn the_driver_keeps_the_contract() {
    let Some(stage) = Stage::new() else { return };
    contract::check(&contract::Subject {
        place: &stage.place,
        new: &|| Box::new(stage.driver(|_| {})),
        load: &|data| Ok(Box::new(QemuDriver::load(data)?)),
        ignition: IGNITION,
        ready_limit: READY_LIMIT,
    });
}

#[test]
fn a_panic_is_told_with_the_kernels_own_words() {
    let Some(stage) = Stage::new() else { return };
    let driver = stage.driver(|config| config.cmdline = "rdinit=/nope init=/nope".into());
    let serial = stage.place.dir.join(files::SERIAL);
    let panicked = std::thread::spawn(move || {
        let panicked = || std::fs::read(&serial).is_ok_and(|log| panic_sentence(&log).is_some());
        let deadline = Instant::now() + READY_LIMIT;
        while !panicked() && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(5));
        }
        Instant::now()
    });
    let (error, _) = stage.failure(driver, IGNITION, READY_LIMIT);
    let after = panicked.join().expect("watched").elapsed();
    println!("reported {after:?} after the panic");
    assert_eq!(error.kind, ErrorKind::Guest);
    assert!(error.message.contains("Kernel panic"), "{error}");
    assert!(!error.evidence.is_empty());
    assert!(after < Duration::from_secs(3), "reported {after:?} after the panic");
}

#[test]
fn a_machine_that_says_nothing_ends_at_the_limit() {
    let Some(stage) = Stage::new() else { return };
    let limit = Duration::from_millis(1500);
    // The kernel waits for a root that never appears.
    let driver =
        stage.driver(|config| config.cmdline = "loglevel=0 rdinit=/nope root=/dev/vdz rootwait".into());
    let (error, took) = stage.failure(driver, IGNITION, limit);
    assert!(
        error.evidence.concat().contains("accelerator") && error.hint.contains("ignore_loglevel"),
        "{error:?}"
    );
    assert_eq!(error.kind, ErrorKind::TimedOut);
    assert!(error.message.contains("within 1 s"), "{error}");
    assert!(took >= limit && took < limit + Duration::from_secs(3), "it took {took:?}");
}

#[test]
fn a_config_that_cannot_be_applied_is_told_by_the_machine_itself() {
    let Some(stage) = Stage::new() else { return };
    let (error, _) = stage.failure(stage.driver(|_| {}), b"{\"ignition\": {}", READY_LIMIT);
    assert_eq!(error.kind, ErrorKind::Guest);
    assert!(error.message.starts_with("machine `m1` failed: "), "{error}");
}

#[test]
fn a_port_that_the_user_chose_does_not_move() {
    let Some(stage) = Stage::new() else { return };
    let taken = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = taken.local_addr().expect("its address").port();
    let mut driver = stage.driver(|config| config.open(machine_driver_qemu::ENGINE_PORT, port));
    let cancel = Cancel::default();
    let session =
        Session { place: &stage.place, observer: &Quiet, cancel: &cancel, ready_limit: READY_LIMIT };
    driver.create(&session, IGNITION).expect("made");
    let error = driver.start(&session).expect_err("the port is taken");
    assert!(error.message.contains(&port.to_string()), "{error}");
    let state = driver.state(&stage.place, Duration::from_secs(5)).expect("a state");
    assert_eq!(state, machine_types::State::Stopped);
    drop(taken);
    driver.start(&session).expect("the port is free");
    assert_eq!(driver.engine_url(), Some(format!("tcp://127.0.0.1:{port}")));
    driver.remove(&session).expect("removed");
}

#[test]
fn a_qemu_whose_folder_was_removed_by_hand_is_found_by_the_disk_it_holds() {
    let Some(stage) = Stage::new() else { return };
    let mut driver = stage.driver(|_| {});
    let cancel = Cancel::default();
    let session =
        Session { place: &stage.place, observer: &Quiet, cancel: &cancel, ready_limit: READY_LIMIT };
    driver.create(&session, IGNITION).expect("made");
    driver.start(&session).expect("started");
    assert_eq!(machine_driver_qemu::sweep_orphans(&stage.place.dir), 0, "its directory is there");
    std::fs::remove_dir_all(&stage.place.dir).expect("removed by hand");
    assert_eq!(machine_driver_qemu::sweep_orphans(&stage.place.dir), 1);
    assert_eq!(machine_driver_qemu::sweep_orphans(&stage.place.dir), 0);
}

#[test]
fn a_start_waits_for_a_qemu_that_is_exiting() {
    let Some(stage) = Stage::new() else { return };
    let dir = &stage.place.dir;
    let limit = Duration::from_secs(5);
    let mut driver = stage.driver(|_| {});
    let cancel = Cancel::default();
    let session =
        Session { place: &stage.place, observer: &Quiet, cancel: &cancel, ready_limit: READY_LIMIT };
    driver.create(&session, IGNITION).expect("made");
    driver.start(&session).expect("started");
    let mut old = Qmp::connect(dir, files::CONTROL, limit).expect("it answers").expect("it runs");
    // Simulate an exiting QEMU, which removes its sockets first. On a busy workstation, the process can outlive them by
    // a long time.
    for socket in [files::CONTROL, files::QUERY] {
        std::fs::remove_file(dir.join(socket)).expect("removed");
    }
    std::thread::scope(|scope| {
        scope.spawn(|| {
            std::thread::sleep(Duration::from_secs(1));
            old.execute("quit", serde_json::json!({}), limit)
        });
        driver.start(&session).expect("started again");
    });
    assert_ne!(driver.state(&stage.place, limit).expect("a state"), machine_types::State::Stopped);
    driver.remove(&session).expect("removed");
}

#[test]
fn a_machine_gets_what_it_was_promised_at_its_next_start() {
    let Some(stage) = Stage::new() else { return };
    let mut driver = stage.driver(|config| config.disk_size = 1000);
    let cancel = Cancel::default();
    let session =
        Session { place: &stage.place, observer: &Quiet, cancel: &cancel, ready_limit: READY_LIMIT };
    driver.create(&session, IGNITION).expect("made");
    let query = |command: &str| {
        let qmp = Qmp::connect(&stage.place.dir, "query.sock", Duration::from_secs(5));
        let mut qmp = qmp.expect("it answers").expect("it runs");
        qmp.execute(command, serde_json::json!({}), Duration::from_secs(5)).expect("an answer")
    };
    driver.start(&session).expect("started");
    let change = machine_core::resources::Change { memory: Some(768), cpus: Some(2), disk: Some(3000) };
    driver.change_resources(&session, &change).expect("fine");
    assert_eq!(query("query-memory-size-summary")["base-memory"], 512 << 20, "it runs as it was started");
    driver.kill(&session).expect("off");
    driver.start(&session).expect("started");
    assert_eq!(query("query-memory-size-summary")["base-memory"], 768 << 20);
    assert_eq!(query("query-cpus-fast").as_array().map(Vec::len), Some(2));
    assert_eq!(query("query-block")[0]["inserted"]["image"]["virtual-size"], 3_000_000_000_u64);
    assert_eq!(query("query-status")["status"], "running");
    driver.wait_ready(&session).expect("its filesystem is as it was");
    driver.remove(&session).expect("removed");
}

#[test]
fn a_paused_machine_stands_still_until_it_is_resumed_or_started() {
    let Some(stage) = Stage::new() else { return };
    let mut driver = stage.driver(|_| {});
    let cancel = Cancel::default();
    let session =
        Session { place: &stage.place, observer: &Quiet, cancel: &cancel, ready_limit: READY_LIMIT };
    driver.create(&session, IGNITION).expect("made");
    assert!(driver.pause(&session).is_err() && driver.resume(&session).is_err(), "it is off");
    driver.start(&session).expect("started");
    let state = |driver: &QemuDriver| driver.state(&stage.place, Duration::from_secs(5)).expect("a state");
    let ways: [fn(&mut QemuDriver, &Session<'_>) -> Result<(), DriverError>; 2] =
        [QemuDriver::resume, QemuDriver::start];
    for go_on in ways {
        for _ in 0..2 {
            driver.pause(&session).expect("paused, and found paused");
            assert_eq!(state(&driver), machine_types::State::Paused);
        }
        go_on(&mut driver, &session).expect("it goes on");
        assert_ne!(state(&driver), machine_types::State::Paused);
    }
    driver.pause(&session).expect("paused");
    driver.remove(&session).expect("removed");
}

#[test]
fn a_disk_is_copied_while_its_machine_runs_and_replaced_while_it_does_not() {
    let Some(stage) = Stage::new() else { return };
    let mut driver = stage.driver(|config| config.disk_size = 1000);
    let cancel = Cancel::default();
    let session =
        Session { place: &stage.place, observer: &Quiet, cancel: &cancel, ready_limit: READY_LIMIT };
    driver.create(&session, IGNITION).expect("made");
    let file = |name: &str| stage.place.dir.join(name);
    driver.start(&session).expect("started");
    driver.wait_ready(&session).expect("ready");
    assert!(driver.replace_disk(&session, &file("disk.qcow2"), &file("old")).is_err(), "it is in use");
    driver.copy_disk(&session, &file("running")).expect("copied");
    assert!(driver.copy_disk(&session, &file("nowhere/copy")).is_err());
    driver.copy_disk(&session, &file("again")).expect("nothing is in the way of the next one");
    let header = machine_driver_qemu::DiskHeader::read(&file("running")).expect("a disk");
    assert!(header.is_alone && header.size == 1_000_000_000);
    driver.stop(&session).expect("off");
    driver.copy_disk(&session, &file("stopped")).expect("copied");
    let same = |a: &str, b: &str| std::fs::read(file(a)).expect("a") == std::fs::read(file(b)).expect("b");
    assert!(same("stopped", "disk.qcow2"));
    driver.replace_disk(&session, &file("running"), &file("old")).expect("replaced");
    assert!(same("running", "disk.qcow2") && same("stopped", "old"));
    // A disk that was copied from a running machine boots as it would after a power cut.
    driver.start(&session).expect("started");
    driver.wait_ready(&session).expect("ready");
    driver.remove(&session).expect("removed");
}
