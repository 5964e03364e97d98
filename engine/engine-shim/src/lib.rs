//! The process that supervises one container.
//!
//! `engined` spawns one `engine-shim` per container. The shim is small and single-threaded, and outlives `engined`. It
//! owns everything that must survive the daemon: the container's stdio or terminal, log file, exec sessions and exit
//! code. [`spec`] describes the container to run, and [`wire`] defines the shim's protocol. The shim knows nothing
//! about images, networks or names.
//!
//! The engine runs it from a sealed memory file, so that a container that gets
//! hold of `/proc/PID/exe` has nothing to write to.

mod attributes;
pub mod binary_text;
mod cgroup;
mod child;
mod connection;
mod devices;
pub mod empty_namespace;
mod exec;
pub mod failure;
mod foreign;
mod init;
mod launch;
mod log;
mod mount_order;
pub mod overlay;
pub mod pod;
mod process_group;
mod program;
mod rootfs;
pub mod rootpath;
mod server;
mod session;
pub mod status;
pub mod sys;
pub mod timestamp;
pub mod user;
mod user_mounts;
pub mod wire;

pub use engine_types::{caps, spec};

use std::ffi::OsString;
use std::os::fd::OwnedFd;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use crate::failure::{During, Failure};
use crate::log::LogWriter;
use crate::pod::PodOptions;
use crate::server::Server;
use crate::spec::Spec;
use crate::wire::{Kind, Reply};

pub use mount_order::mount_order;
pub use rootfs::{mount_root, open_source, propagation_flags};

const IGNORED_SIGNALS: [i32; 4] = [libc::SIGPIPE, libc::SIGHUP, libc::SIGINT, libc::SIGTERM];

/// Runs `engine-shim STATE-DIRECTORY`. Stdin is a control socket, and stdout may be the [`empty_namespace`].
pub fn run(args: Vec<OsString>) -> ExitCode {
    if let Some(code) = attributes::run(&args) {
        return code;
    }
    let [_, state] = args.as_slice() else {
        eprintln!(
            "error: usage: engine-shim STATE-DIRECTORY\nhint: engined starts it; it is of no use by hand"
        );
        return ExitCode::from(2);
    };
    let (control, empty) = match prepare_process(Path::new(state)) {
        Ok((control, empty)) => (UnixStream::from(control), empty),
        Err((step, error)) => {
            eprintln!("error: {step}: {error}");
            return ExitCode::FAILURE;
        }
    };
    match start(&control, empty) {
        Ok(mut server) => match server.run() {
            Ok(()) => ExitCode::SUCCESS,
            Err(_) => ExitCode::FAILURE,
        },
        Err(failure) => {
            let reply = Reply::Failed { code: failure.code, message: failure.message };
            let bytes = wire::message(Kind::Reply, &serde_json::to_vec(&reply).unwrap_or_default());
            // This fails only if the engine is gone.
            let _ = std::io::Write::write_all(&mut &control, &bytes);
            ExitCode::FAILURE
        }
    }
}

/// Detaches this process from the engine: closes inherited descriptors, starts a new session, disables dumps and
/// becomes a subreaper. Returns the control socket, and the empty mount namespace if the engine passed one. An error
/// includes the name of the step that failed.
fn prepare_process(state: &Path) -> Result<(OwnedFd, Option<OwnedFd>), (&'static str, std::io::Error)> {
    sys::close_from(3);
    let control = sys::take_inherited(0).map_err(|e| ("stdin is not a control socket", e))?;
    let null = sys::openat2(sys::CWD, PathBuf::from("/dev/null"), libc::O_RDWR, 0, 0)
        .map_err(|e| ("/dev/null", e))?;
    sys::dup_to(std::os::fd::AsFd::as_fd(&null), 0).map_err(|e| ("stdin", e))?;
    let empty = empty_namespace::take_inherited(&null).map_err(|e| ("stdout", e))?;
    // The shim was executed as `/proc/self/fd/N`, so its name would otherwise be that number.
    sys::set_process_name(c"engine-shim");
    sys::setsid();
    // Reset all signals once here, so that each child has to restore only the signals that the shim changes.
    sys::reset_signals();
    for signal in IGNORED_SIGNALS {
        sys::ignore_signal(signal);
    }
    sys::prctl(libc::PR_SET_DUMPABLE, 0).map_err(|e| ("prctl", e))?;
    sys::prctl(libc::PR_SET_CHILD_SUBREAPER, 1).map_err(|e| ("prctl", e))?;
    std::env::set_current_dir(state).map_err(|e| ("state directory", e))?;
    Ok((control, empty))
}

fn start(control: &UnixStream, empty: Option<OwnedFd>) -> Result<Server, Failure> {
    let text = std::fs::read(wire::SPEC_FILE).during(|| "reading the spec".into())?;
    let mut spec: Spec = serde_json::from_slice(&text)
        .map_err(|error| Failure::new(failure::SETUP, format!("reading the spec: {error}")))?;
    spec.process.env.extend((0..).map_while(|number| std::env::var(wire::secret_variable(number)).ok()));
    let pod = PodOptions::read()?;
    let signals = sys::child_signal_fd().during(|| "signalfd".into())?;
    let mut container = launch::clone_container(&spec, pod.as_ref(), Path::new("."), empty)?;
    // Bind the socket and open the log while the child sets itself up.
    let listener = UnixListener::bind(wire::SOCKET_FILE).during(|| "binding the shim's socket".into())?;
    let log = match pod.as_ref().and_then(|pod| pod.log.as_deref()) {
        Some(path) => LogWriter::open_cri(path),
        None => LogWriter::open(&spec.log),
    };
    let log = log.during(|| "opening the log file".into())?;
    let control = control.try_clone().during(|| "control socket".into())?;
    match container.await_setup() {
        Err(failure) if empty_namespace::may_have_caused(&failure) => {
            sys::kill_and_reap(container.pid).during(|| "ending the first attempt".into())?;
            container = launch::clone_container(&spec, pod.as_ref(), Path::new("."), None)?;
            container.await_setup()?;
        }
        outcome => outcome?,
    }
    Server::new(spec, pod, container, log, listener, signals, control).during(|| "starting to serve".into())
}
