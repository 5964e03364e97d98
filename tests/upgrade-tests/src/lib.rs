//! Simulates machines by running real daemons on a private loopback, from either the current build or the previous
//! release.

use std::fs;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use fleet_testbed::{call, eventually};
use nix::mount::{MsFlags, mount};
use serde_json::Value;

/// The timeout of any step that normally takes seconds.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// Gives this thread, and the threads and processes that it starts, a private network and private mounts. Returns a
/// directory to work in. Fails the test if the namespaces cannot be created.
pub fn isolate() -> Option<tempfile::TempDir> {
    if !test_kit::own_mounts_and_network() {
        return None;
    }
    let none = None::<&str>;
    // Default socket paths must not lead to daemons of the workstation.
    mount(Some("tmpfs"), "/run", Some("tmpfs"), MsFlags::empty(), none).expect("an empty /run");
    Some(tempfile::tempdir().expect("a temporary directory"))
}

/// The directory with the programs of the current build.
pub fn current_build() -> PathBuf {
    test_kit::built("")
}

/// A file that was recorded from a release.
pub fn released_by(release: &str, name: &str) -> PathBuf {
    test_kit::released::file(release, name)
}

/// A process that is terminated when the value is dropped. A failing test prints its log.
pub struct Daemon {
    process: test_kit::Daemon,
}

impl Daemon {
    /// Starts the command with its output in `log`.
    pub fn start(command: &mut Command, log: PathBuf) -> Self {
        let daemon = test_kit::Daemon::spawn_with_log(command, log);
        Self { process: daemon.unwrap_or_else(|error| panic!("{command:?}: {error}; is it built?")) }
    }

    /// Waits until the daemon accepts connections.
    pub fn listening_on(self, socket: &Path) -> Self {
        eventually(&format!("{} accepts", socket.display()), TIMEOUT, || UnixStream::connect(socket).is_ok());
        self
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        self.process.stop(TIMEOUT);
    }
}

/// Where the store's member with this number, counted from 1, serves clients.
pub fn client_url(number: usize) -> String {
    format!("http://127.0.0.{number}:2379")
}

/// Starts member `number` of a store that has `size` members.
pub fn store_member(programs: &Path, data: &Path, number: usize, size: usize) -> Daemon {
    let peer_url = |number| format!("http://127.0.0.{number}:2380");
    let members: Vec<String> = (1..=size).map(|number| format!("n{number}={}", peer_url(number))).collect();
    let client = client_url(number);
    let peer = peer_url(number);
    let mut kvd = Command::new(programs.join("kvd"));
    kvd.args(["--name", &format!("n{number}"), "--initial-cluster", &members.join(","), "--enable-v2=true"]);
    kvd.args(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
    kvd.args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer]);
    Daemon::start(kvd.arg("--data-dir").arg(data), data.with_extension("log"))
}

/// A fleetd and its supervisor. Dropping it is a shutdown: its units stop.
pub struct Machine {
    /// The socket of fleet's API.
    pub socket: PathBuf,
    _fleetd: Daemon,
    _supervisor: Daemon,
}

impl Machine {
    /// Boots a machine with an empty `/run/ID`, as a client of a store of `store_size` members.
    pub fn boot(programs: &Path, id: &str, metadata: &str, store_size: usize) -> Self {
        let dir = Path::new("/run").join(id);
        let _ = fs::remove_dir_all(&dir);
        fs::create_dir(&dir).expect("a directory");
        let units_socket = dir.join("run/units.sock");
        let socket = dir.join("fleet.sock");
        let mut supervisor = Command::new(current_build().join("hostos-units"));
        supervisor.arg("--below").arg(&dir).args(["--cgroup", "/run/no/cgroup", "--start", "basic.target"]);
        let supervisor = Daemon::start(&mut supervisor, dir.join("units.log")).listening_on(&units_socket);
        let store: Vec<String> = (1..=store_size).map(client_url).collect();
        let mut fleetd = Command::new(programs.join("fleetd"));
        fleetd.args(["--config", "/dev/null", "--etcd-servers", &store.join(",")]);
        for setting in [
            format!("machine_id={id}"),
            format!("metadata={metadata}"),
            "public_ip=127.0.0.1".to_owned(),
            format!("units_socket={}", units_socket.display()),
            format!("units_directory={}", dir.join("fleet").display()),
            format!("listen={}", socket.display()),
        ] {
            fleetd.args(["--set", &setting]);
        }
        let fleetd = Daemon::start(&mut fleetd, dir.join("fleetd.log")).listening_on(&socket);
        Self { socket, _fleetd: fleetd, _supervisor: supervisor }
    }

    /// Returns the array `field` of a resource in fleet's API, or an empty list while the store is unavailable.
    pub fn list(&self, resource: &str, field: &str) -> Vec<Value> {
        let answer = call(&self.socket, "GET", &format!("/fleet/v1/{resource}"), &[], "");
        answer.json()[field].as_array().cloned().unwrap_or_default()
    }
}
