//! Mounts the workstation's directories on a machine. With a virtiofs device, it follows the orders of
//! `hostos_api::shares`. Otherwise it serves each directory's port in a thread, including hot-plugged ports, as
//! `hostos_api::directories` describes.
//!
//! This crate knows nothing about the files. The machine's kernel and a server on the workstation handle them.

mod binds;
mod changes;
mod mount;
mod port;
mod session;
mod shares;

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::mpsc::{Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

use hostos_api::directories::{KERNEL_ARGUMENT, PORT_PREFIX};
use nix::sys::inotify::{AddWatchFlags, InitFlags, Inotify};
use scaled_timeout::scaled;
use sd_notify::NotifyState;

const USAGE: &str = "Usage: hostos-directories\n\nMounts the directories that the workstation shares. directories.service runs it.";

/// The longest time that the engine waits for the directories that are mounted at boot.
const START_LIMIT: Duration = Duration::from_secs(10);

/// How many times to check for the name of a hot-plugged port.
const NAME_LOOKS: u32 = 20;
const NAME_PAUSE: Duration = Duration::from_millis(50);

const PORTS: &str = "/sys/class/virtio-ports";

/// Mounts and serves the shared directories until the machine shuts down.
pub fn run(args: Vec<OsString>) -> ExitCode {
    if let Some(argument) = args.get(1) {
        if argument == "--help" || argument == "-h" {
            println!("{USAGE}");
            return ExitCode::SUCCESS;
        }
        eprintln!("hostos-directories: unexpected argument `{}`\n{USAGE}", argument.display());
        return ExitCode::from(2);
    }
    let command_line = fs::read_to_string("/proc/cmdline").unwrap_or_default();
    let has_device = announced(&command_line) == Some(hostos_api::shares::FEATURE);
    let result = if has_device { shares::follow() } else { watch(&command_line) };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("hostos-directories: {error}");
            ExitCode::FAILURE
        }
    }
}

fn watch(command_line: &str) -> io::Result<()> {
    let events = Inotify::init(InitFlags::IN_CLOEXEC)?;
    events.add_watch("/dev", AddWatchFlags::IN_CREATE | AddWatchFlags::IN_DELETE)?;
    let (decided, decisions) = channel();
    let mut served = BTreeSet::new();
    look_after_new(&mut served, &decided);
    let expected = expected(command_line).max(served.len());
    scaled_timeout::set_from_firmware();
    let deadline = Instant::now() + scaled(START_LIMIT);
    for _ in 0..expected {
        if decisions.recv_timeout(deadline.saturating_duration_since(Instant::now())).is_err() {
            eprintln!("not all directories were mounted within {} s", scaled(START_LIMIT).as_secs());
            break;
        }
        look_after_new(&mut served, &decided);
    }
    // An error is ignored, because outside a unit nothing waits for the notification.
    let _ = sd_notify::notify(&[NotifyState::Ready]);
    loop {
        // The kernel learns a port's name a moment after it has made the device.
        for _ in 0..NAME_LOOKS {
            look_after_new(&mut served, &decided);
            thread::sleep(NAME_PAUSE);
        }
        events.read_events()?;
    }
}

/// Returns the number of shared directories that the kernel command line announces.
fn expected(command_line: &str) -> usize {
    announced(command_line).and_then(|count| count.parse().ok()).unwrap_or(0)
}

fn announced(command_line: &str) -> Option<&str> {
    command_line.split_whitespace().find_map(|word| word.strip_prefix(KERNEL_ARGUMENT)?.strip_prefix('='))
}

fn look_after_new(served: &mut BTreeSet<PathBuf>, decided: &Sender<()>) {
    let ports = ports(Path::new(PORTS), PORT_PREFIX);
    // A port that was unplugged may come again under the same name.
    served.retain(|port| ports.contains(port));
    for port in ports {
        if served.insert(port.clone()) {
            let decided = decided.clone();
            thread::spawn(move || session::look_after(&port, &decided));
        }
    }
}

/// The devices of all ports whose names begin with `prefix`.
fn ports(class: &Path, prefix: &str) -> BTreeSet<PathBuf> {
    let Ok(entries) = fs::read_dir(class) else { return BTreeSet::new() };
    let carries = |entry: &fs::DirEntry| {
        fs::read_to_string(entry.path().join("name")).is_ok_and(|name| name.starts_with(prefix))
    };
    entries.flatten().filter(carries).map(|entry| Path::new("/dev").join(entry.file_name())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_known_by_their_names() {
        let dir = tempfile::tempdir().expect("a directory");
        for (port, name) in
            [("vport1p1", "org.rmachine.agent.0\n"), ("vport1p2", "org.rmachine.directory.7\n")]
        {
            fs::create_dir(dir.path().join(port)).expect("made");
            fs::write(dir.path().join(port).join("name"), name).expect("written");
        }
        assert_eq!(ports(dir.path(), PORT_PREFIX), BTreeSet::from([PathBuf::from("/dev/vport1p2")]));
        assert_eq!(ports(&dir.path().join("none"), PORT_PREFIX), BTreeSet::new());
    }

    #[test]
    fn an_argument_is_an_error() {
        let with = |argument: &str| run(vec!["hostos-directories".into(), argument.into()]);
        assert_eq!([with("--no-such-option"), with("/mnt")], [ExitCode::from(2); 2]);
        assert_eq!(with("--help"), ExitCode::SUCCESS);
    }

    #[test]
    fn the_kernel_says_how_many_there_are() {
        assert_eq!(expected("quiet rmachine.directories=2 panic=-1\n"), 2);
        assert_eq!(expected("quiet rmachine.directories.x=2"), 0);
    }
}
