//! One machine in a temporary store, for calling a driver without the command line.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::{ArgMatches, Command};
use machine_cloud::Timing;
use machine_core::contract::{self, Subject};
use machine_core::directory::Directory;
use machine_core::driver::{Cancel, Driver, DriverError, Event, MachineDir, Observer, Session};
use machine_driver::{Arch, CreateRequest, DriverKind, Workstation};
use machine_store::{Image, Store};
use tempfile::TempDir;

/// Short delays and generous timeouts.
pub const QUICK: Timing = Timing {
    request: Duration::from_secs(20),
    call: Duration::from_secs(60),
    pause: Duration::from_millis(1),
    poll: Duration::from_millis(2),
    settle: Duration::from_millis(300),
    boot: Duration::from_secs(60),
};

/// The file that stands in for both the disk image and the daemons.
const PAYLOAD: &str = "1.0.0.qcow2";

/// A machine `w1` whose directory exists.
pub struct Fixture {
    /// The machine.
    pub machine: MachineDir,
    /// An Ignition config with the machine's login key.
    pub ignition: Vec<u8>,
    /// Whether the program acts as if started as `docker-machine`, which is the default.
    pub is_docker_machine: bool,
    /// The value of `--hostos`.
    pub hostos: bool,
    /// The value of `--cluster`.
    pub cluster: Option<&'static str>,
    /// Whether the machine is a worker because it is not among the `--managers`.
    pub is_worker: bool,
    cancel: Cancel,
    store: Arc<TempDir>,
}

impl Default for Fixture {
    fn default() -> Self {
        // In memory where possible: drivers sync a file before each request.
        let store = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).expect("a directory");
        std::fs::write(store.path().join(PAYLOAD), "QFI").expect("room");
        Self::in_store(store.into(), "w1")
    }
}

impl Fixture {
    /// Another machine of the same store and cluster.
    #[must_use]
    pub fn beside(&self, name: &str) -> Self {
        Self { cluster: self.cluster, ..Self::in_store(self.store.clone(), name) }
    }

    fn in_store(store: Arc<TempDir>, name: &str) -> Self {
        let dir = store.path().join("machines").join(name);
        std::fs::create_dir_all(&dir).expect("room");
        let name = name.parse().expect("a name");
        let machine = MachineDir { store: store.path().into(), dir, name, id: uuid::Uuid::new_v4() };
        let key = machine_provision::generate_login_key(&machine).expect("a key");
        let ignition =
            serde_json::json!({ "passwd": { "users": [{ "name": "core", "sshAuthorizedKeys": [key] }] } });
        Self {
            machine,
            ignition: ignition.to_string().into(),
            is_docker_machine: true,
            cancel: Cancel::default(),
            hostos: false,
            cluster: None,
            is_worker: false,
            store,
        }
    }

    /// Returns a session for calling a driver.
    #[must_use]
    pub fn session(&self) -> Session<'_> {
        Session { place: &self.machine, observer: self, cancel: &self.cancel, ready_limit: QUICK.boot }
    }

    /// Parses flags while ignoring their environment variables, which may refer to a real account.
    pub fn parse(kind: &dyn DriverKind, flags: &[String]) -> ArgMatches {
        let command = kind.add_flags(Command::new("create")).expect("flags").mut_args(|flag| flag.env(None));
        command
            .no_binary_name(true)
            .args_override_self(true)
            .try_get_matches_from(flags)
            .expect("valid flags")
    }

    /// The driver that `create` would build.
    pub fn configure(&self, kind: &dyn DriverKind, flags: &[String]) -> Result<Box<dyn Driver>, DriverError> {
        let machine = &self.machine;
        let flags = &Self::parse(kind, flags);
        let size = Default::default();
        kind.configure(&CreateRequest {
            machine,
            flags,
            index: 0,
            count: 1,
            size,
            switch: None,
            workstation: self,
        })
    }

    /// Runs the conformance suite, and panics if it fails.
    pub fn check_conformance(&self, kind: &dyn DriverKind, flags: &[String]) {
        contract::check(&Subject {
            place: &self.machine,
            new: &|| self.configure(kind, flags).expect("valid flags"),
            load: &|data| kind.load(&self.machine, data),
            ignition: &self.ignition,
            ready_limit: QUICK.boot,
        });
    }
}

impl Observer for Fixture {
    fn notice(&self, _event: Event) {}
}

impl Workstation for Fixture {
    fn release(&self, _requested: Option<&str>) -> Result<String, DriverError> {
        Ok("1.0.0".into())
    }

    fn release_for(
        &self,
        _requested: Option<&str>,
        arch: Option<Arch>,
    ) -> Result<(String, Arch), DriverError> {
        let arch = arch.unwrap_or_default();
        let dir = self.machine.store.join(arch.name());
        boot_disk::testing::release_for(arch, &dir, "1.0.0").expect("room");
        Ok((Image::add(&Store::at(&self.machine.store).expect("a store"), &dir).expect("a release").id, arch))
    }

    fn wants_hostos(&self) -> bool {
        self.hostos
    }

    fn cluster(&self) -> Option<String> {
        self.cluster.map(str::to_owned)
    }

    fn is_worker(&self, _machine: &MachineDir) -> bool {
        self.is_worker
    }

    fn disk_image(&self, _requested: Option<&str>) -> Result<PathBuf, DriverError> {
        Ok(PAYLOAD.into())
    }

    fn disk_image_url(&self) -> Option<String> {
        None
    }

    fn hostbox(&self) -> Option<PathBuf> {
        Some(self.machine.store.join(PAYLOAD))
    }

    fn shared_directories(&self, _user: &str) -> Result<Vec<Directory>, DriverError> {
        Ok(Vec::new())
    }

    fn is_docker_machine(&self) -> bool {
        self.is_docker_machine
    }
}
