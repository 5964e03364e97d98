//! Waits for a machine to report that it is ready.
//!
//! Only cancellation is polled. The kernel signals when the report file or the console log grows, and QEMU's socket
//! closes when QEMU exits.
//!
//! Reports go to a file, not to a socket: the guest never blocks, and later commands (`inspect`, `logs` or a resumed
//! `create`) can read the reports from the beginning.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::os::fd::AsFd;
use std::path::Path;
use std::time::{Duration, Instant};

use hostos_config::KernelArguments;
use machine_core::boot::{BootWatch, Phase, last_lines, panic_sentence};
use machine_core::driver::{DriverError, ErrorKind, Session};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use workstation_os::WriteWatch;

use crate::files;
use crate::qmp::{Qmp, QmpError};

/// How long to let a panicking kernel finish its output before the panic is reported.
const PANIC_OUTPUT_TIME: Duration = Duration::from_millis(700);
const TICK: Duration = Duration::from_millis(50);
/// The maximum number of stages that count as progress. No boot has this many stages, so any further reports are
/// repeats.
const MAX_STAGES: usize = 20;
const SHOWN_LINES: usize = 12;

/// The outcome of waiting for a machine.
pub(crate) enum Outcome {
    /// The machine reported that it is ready.
    Ready,
    /// The machine printed and reported nothing within the limit.
    Silent,
    /// The machine shut down in order to be started with other kernel arguments.
    Restart(KernelArguments),
    /// QEMU exited without announcing a shutdown, before the machine had reported anything.
    QemuCrashed,
}

/// Waits until the machine is ready. The `ready_limit` timeout restarts at each new boot stage. If `silence_limit` is
/// set, gives up early when the machine produces neither console output nor reports.
pub(crate) fn wait(
    session: &Session<'_>,
    qmp: &mut Qmp,
    silence_limit: Option<Duration>,
) -> Result<Outcome, DriverError> {
    let dir = &session.place.dir;
    let mut progress = Progress { stages: 0, since: Instant::now() };
    let growth = WriteWatch::new(dir)
        .map(|watch| Growth { watch })
        .map_err(|error| DriverError::failed("could not watch the machine's directory").source(error))?;
    let mut report = Tail::new(&dir.join(files::REPORT));
    let mut serial = Tail::new(&dir.join(files::SERIAL));
    let mut watch = BootWatch::default();
    let mut console = Console::default();
    let mut ended = false;
    let mut has_shut_down = false;
    loop {
        // The reports come first: a machine that reported and then ended has said why.
        for event in watch.feed(&report.more()) {
            session.observer.notice(event);
        }
        match watch.phase() {
            Phase::Ready { .. } => return Ok(Outcome::Ready),
            Phase::Failed(failure) => return Err(guest_failed(session, failure)),
            Phase::Stopping(reason) if ended => {
                return Err(DriverError::new(
                    ErrorKind::Guest,
                    format!("machine `{}` went down before it was ready: {reason}", session.place.name),
                ));
            }
            // The report only requests a restart. Act on it once QEMU has exited, which happens when the guest goes
            // down.
            Phase::Restarting { should_exist, should_not_exist } if ended => {
                return Ok(Outcome::Restart(KernelArguments {
                    should_exist: should_exist.clone(),
                    should_not_exist: should_not_exist.clone(),
                }));
            }
            Phase::Silent if ended && !has_shut_down => return Ok(Outcome::QemuCrashed),
            Phase::Silent | Phase::Booting(_) | Phase::Stopping(_) | Phase::Restarting { .. } => {}
        }
        console.feed(&serial.more());
        if ended || console.shows_fatal_panic() {
            return Err(crashed(session, &console));
        }
        session.cancel.check()?;
        let is_silent = *watch.phase() == Phase::Silent && console.is_empty();
        let elapsed = progress.stalled_for(watch.stages().len(), Instant::now());
        if is_silent && elapsed >= silence_limit.unwrap_or(session.ready_limit) {
            return Ok(Outcome::Silent);
        }
        if elapsed >= session.ready_limit {
            return Err(never_ready(session, watch.phase()));
        }
        match growth.wait(qmp, TICK)? {
            QemuEvent::Nothing => {}
            QemuEvent::Shutdown => has_shut_down = true,
            QemuEvent::End => ended = true,
            QemuEvent::NoSpace => return Err(no_space(session)),
        }
    }
}

/// The highest number of stages that any boot has reported, and when that number was reached. Tracking the maximum
/// keeps a boot loop from counting as progress.
struct Progress {
    stages: usize,
    since: Instant,
}

impl Progress {
    fn stalled_for(&mut self, stages: usize, now: Instant) -> Duration {
        if stages > self.stages && stages <= MAX_STAGES {
            *self = Self { stages, since: now };
        }
        now - self.since
    }
}

/// The console output that is kept to detect a panic.
#[derive(Default)]
struct Console {
    text: Vec<u8>,
    panicked: Option<Instant>,
}

impl Console {
    fn feed(&mut self, bytes: &[u8]) {
        self.text.extend_from_slice(bytes);
        if self.text.len() > 1 << 20 {
            self.text.drain(..1 << 19);
        }
        if self.panicked.is_none() && !bytes.is_empty() && panic_sentence(&self.text).is_some() {
            self.panicked = Some(Instant::now());
        }
    }

    fn shows_fatal_panic(&self) -> bool {
        // A panic during an update's trial boot is not fatal, because the boot loader returns to the old release.
        self.panicked.is_some_and(|at| at.elapsed() >= PANIC_OUTPUT_TIME)
            && !String::from_utf8_lossy(&self.text).contains(boot_disk::TRIAL_MESSAGE)
    }

    fn is_empty(&self) -> bool {
        self.text.is_empty()
    }
}

/// What QEMU reported while we waited.
enum QemuEvent {
    Nothing,
    /// QEMU is about to exit, at the request of the guest or the user.
    Shutdown,
    /// QEMU exited.
    End,
    /// QEMU halted the machine because its disk could not grow.
    NoSpace,
}

/// A watch for writes to the files in the machine's directory.
struct Growth {
    watch: WriteWatch,
}

impl Growth {
    /// Waits up to `limit` for a write or a QEMU event, and returns what QEMU reported.
    fn wait(&self, qmp: &mut Qmp, limit: Duration) -> Result<QemuEvent, DriverError> {
        let timeout = PollTimeout::try_from(limit).unwrap_or(PollTimeout::MAX);
        let mut fds =
            [PollFd::new(self.watch.as_fd(), PollFlags::POLLIN), PollFd::new(qmp.as_fd(), PollFlags::POLLIN)];
        match poll(&mut fds, timeout) {
            Ok(_) | Err(nix::errno::Errno::EINTR) => {}
            Err(errno) => return Err(DriverError::failed("could not wait for the machine").source(errno)),
        }
        let spoke = fds[1].revents().is_some_and(|events| !events.is_empty());
        // The watch's events serve only as a wake-up. The caller reads the files to find out what was appended.
        self.watch.clear();
        if !spoke {
            return Ok(QemuEvent::Nothing);
        }
        match qmp.event(Duration::from_millis(1)) {
            Ok(Some(event)) if event["event"] == "BLOCK_IO_ERROR" && event["data"]["nospace"] == true => {
                Ok(QemuEvent::NoSpace)
            }
            Ok(Some(event)) if event["event"] == "SHUTDOWN" => Ok(QemuEvent::Shutdown),
            Ok(_) => Ok(QemuEvent::Nothing),
            Err(QmpError::Closed) => Ok(QemuEvent::End),
            Err(error) => Err(DriverError::failed("could not listen to QEMU").source(error)),
        }
    }
}

/// A file that another process writes, read as it grows.
struct Tail {
    file: Option<File>,
    position: u64,
}

impl Tail {
    fn new(path: &Path) -> Self {
        Self { file: File::open(path).ok(), position: 0 }
    }

    fn more(&mut self) -> Vec<u8> {
        let mut bytes = Vec::new();
        if let Some(file) = &mut self.file
            && file.seek(SeekFrom::Start(self.position)).is_ok()
            && read_some(file, &mut bytes).is_ok()
        {
            self.position += bytes.len() as u64;
        }
        bytes
    }
}

fn read_some(file: &mut File, bytes: &mut Vec<u8>) -> io::Result<()> {
    file.take(4 << 20).read_to_end(bytes).map(|_| ())
}

fn guest_failed(session: &Session<'_>, failure: &hostos_api::Failure) -> DriverError {
    let message = format!("machine `{}` failed: {}", session.place.name, failure.message);
    DriverError::new(ErrorKind::Guest, message).hint(failure.hint.clone())
}

fn crashed(session: &Session<'_>, console: &Console) -> DriverError {
    let name = &session.place.name;
    let message = match panic_sentence(&console.text) {
        Some(sentence) => format!("machine `{name}` crashed while it started: {sentence}"),
        None => format!("machine `{name}` turned itself off before it was ready"),
    };
    let mut evidence = last_lines(&console.text, SHOWN_LINES);
    if evidence.is_empty() {
        let log = std::fs::read(session.place.dir.join(files::QEMU_LOG)).unwrap_or_default();
        evidence = last_lines(&log, SHOWN_LINES);
    }
    let hint = if String::from_utf8_lossy(&console.text).contains("ut of memory") {
        "give it more memory with `--qemu-memory`"
    } else {
        "try another image with `--qemu-image`, or try it without `--qemu-cmdline`"
    };
    DriverError::new(ErrorKind::Guest, message).evidence(evidence).hint(hint)
}

fn no_space(session: &Session<'_>) -> DriverError {
    let store = session.place.store.display();
    DriverError::failed(format!("machine `{}` is paused: the disk under {store} is full", session.place.name))
        .hint("make room, or keep machines elsewhere with `--storage-path`")
}

fn never_ready(session: &Session<'_>, phase: &Phase) -> DriverError {
    let so_far = match phase {
        Phase::Booting(stage) => format!("its last report was that `{stage:?}` is done").to_lowercase(),
        _ => "it reported nothing".to_owned(),
    };
    let serial = std::fs::read(session.place.dir.join(files::SERIAL)).unwrap_or_default();
    let message = format!(
        "machine `{}` was not ready within {} s; {so_far}",
        session.place.name,
        session.ready_limit.as_secs()
    );
    DriverError::new(ErrorKind::TimedOut, message)
        .evidence(last_lines(&serial, SHOWN_LINES))
        .hint("on a slow or busy workstation allow more with `--timeout SECONDS`")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_stage_restarts_the_timeout_and_a_repeated_one_does_not() {
        let start = Instant::now();
        let mut progress = Progress { stages: 0, since: start };
        let stalls = [(0, 100), (1, 110), (1, 200), (5, 220), (1, 250), (5, 300), (99, 400)]
            .map(|(stages, at)| progress.stalled_for(stages, start + Duration::from_secs(at)).as_secs());
        assert_eq!(stalls, [100, 0, 90, 0, 30, 80, 180]);
    }
}
