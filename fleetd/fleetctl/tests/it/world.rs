//! One machine: a daemon in a thread, an etcd and a fake supervisor.

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use fleet_testbed::{Etcd, Supervisor, eventually};
use test_kit::contains;

pub(crate) const ID: &str = "0123456789abcdef0123456789abcdef";
pub(crate) const LIMIT: Duration = Duration::from_secs(20);
pub(crate) const PLAIN: &str = "[Unit]\nDescription=sleeps\n\n[Service]\nExecStart=/bin/sleep infinity\n";

pub(crate) struct World {
    _etcd: Etcd,
    pub(crate) supervisor: Supervisor,
    pub(crate) dir: tempfile::TempDir,
}

/// What a run printed.
#[derive(Debug, PartialEq)]
pub(crate) struct Printed {
    pub(crate) code: Option<i32>,
    pub(crate) out: String,
    pub(crate) err: String,
}

impl World {
    /// Starts one machine. Returns `None` if etcd is not installed.
    pub(crate) fn start() -> Option<Self> {
        let etcd = Etcd::start()?;
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = |name: &str| dir.path().join(name).display().to_string();
        let supervisor = Supervisor::start(&dir.path().join("units.sock"));
        let mut args = vec!["fleetd".into(), "--etcd-servers".into(), etcd.endpoint().into()];
        for setting in [
            format!("machine_id={ID}"),
            "public_ip=10.0.0.1".into(),
            "hostname=alpha".into(),
            "metadata=zone=a,disk=ssd,ram=1024".into(),
            format!("units_socket={}", path("units.sock")),
            format!("units_directory={}", path("units")),
            format!("listen={}", path("fleet.sock")),
        ] {
            args.extend(["--set".into(), setting.into()]);
        }
        std::thread::spawn(move || fleetd::run(args));
        let world = Self { _etcd: etcd, supervisor, dir };
        eventually("the machine is registered", LIMIT, || {
            contains(&world.run(&["list-machines", "--no-legend"]).out, "10.0.0.1")
        });
        Some(world)
    }

    /// Returns an endpoint that lacks `route`, like an older release. It serves one request per connection.
    pub(crate) fn without_route(&self, route: &'static str) -> String {
        let path = self.dir.path().join("older.sock");
        let daemon = self.dir.path().join("fleet.sock");
        let listener = UnixListener::bind(&path).expect("binds");
        std::thread::spawn(move || -> std::io::Result<()> {
            for client in listener.incoming() {
                let mut client = client?;
                let mut request = BufReader::new(client.try_clone()?);
                let mut line = String::new();
                request.read_line(&mut line)?;
                let mut server = UnixStream::connect(&daemon)?;
                write!(server, "{}Connection: close\r\n", line.replace(route, "/unknown/"))?;
                let mut response = server.try_clone()?;
                std::thread::spawn(move || std::io::copy(&mut request, &mut server));
                std::thread::spawn(move || std::io::copy(&mut response, &mut client));
            }
            Ok(())
        });
        format!("unix://{}", path.display())
    }

    pub(crate) fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_fleetctl"));
        let endpoint = format!("unix://{}", self.dir.path().join("fleet.sock").display());
        command.args(args).env("FLEETCTL_ENDPOINT", endpoint).current_dir(self.dir.path());
        command
    }

    pub(crate) fn run(&self, args: &[&str]) -> Printed {
        printed(&mut self.command(args))
    }

    /// Runs a command that must succeed, and returns its output.
    pub(crate) fn ok(&self, args: &[&str]) -> String {
        let printed = self.run(args);
        assert_eq!(printed.code, Some(0), "{args:?}: {printed:?}");
        printed.out
    }

    /// Runs a command on a terminal, and returns its output.
    pub(crate) fn on_terminal(&self, args: &str) -> String {
        let fleetctl = self.command(&[]);
        let line = format!("{} {args}", fleetctl.get_program().display());
        let variables = fleetctl.get_envs().filter_map(|(name, value)| Some((name, value?)));
        printed(Command::new("script").args(["-qec", &line, "/dev/null"]).envs(variables)).out
    }

    pub(crate) fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.dir.path().join(name);
        std::fs::write(&path, text).expect("writes");
        path
    }
}

pub(crate) fn printed(command: &mut Command) -> Printed {
    let output = command.output().expect("fleetctl runs");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    Printed { code: output.status.code(), out: text(&output.stdout), err: text(&output.stderr) }
}
