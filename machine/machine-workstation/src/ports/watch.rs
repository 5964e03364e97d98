//! A thread that waits for two kernel events of a machine: the exit of its QEMU, and a write to its report file.

use std::os::fd::{AsFd as _, OwnedFd};
use std::path::Path;
use std::{fs, io, thread};

use hostos_api::{Report, Stage};
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use tokio::sync::watch::{Receiver, Sender, channel};
use workstation_os::WriteWatch;

/// Returns a channel with the number of times that the engine has started since the machine was started. The channel
/// closes when QEMU exits.
///
/// Callers need this to notice a restart: connections to the previous engine hang without an error, because QEMU keeps
/// its end open.
pub(super) fn engine_starts(process: OwnedFd, report: &Path) -> io::Result<Receiver<usize>> {
    let writes = WriteWatch::new(report)?;
    let (sender, receiver) = channel(count(&fs::read(report)?));
    let report = report.to_owned();
    thread::Builder::new()
        .name("machine".into())
        .spawn(move || follow(&process, &writes, &report, &sender))?;
    Ok(receiver)
}

fn follow(process: &OwnedFd, writes: &WriteWatch, report: &Path, starts: &Sender<usize>) {
    loop {
        let mut waiting = [process.as_fd(), writes.as_fd()].map(|fd| PollFd::new(fd, PollFlags::POLLIN));
        match poll(&mut waiting, PollTimeout::NONE) {
            Ok(_) => {}
            Err(Errno::EINTR) => continue,
            Err(_) => return,
        }
        let [ended, reported] = waiting.map(|fd| fd.revents().is_some_and(|events| !events.is_empty()));
        if ended {
            return;
        }
        if reported {
            // Discard the notifications, because all that matters is that the file was written to.
            writes.clear();
            let count = count(&fs::read(report).unwrap_or_default());
            starts.send_if_modified(|seen| std::mem::replace(seen, count) != count);
        }
    }
}

fn count(reports: &[u8]) -> usize {
    let text = String::from_utf8_lossy(reports);
    let is_engine =
        |line: &&str| matches!(Report::from_line(line), Some(Report::Stage { stage: Stage::Engine, .. }));
    text.lines().filter(is_engine).count()
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::io::Write as _;

    use super::*;

    #[test]
    fn each_return_of_the_engine_is_seen_and_the_end_of_the_machine() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("report.log");
        let mut report = File::create(&path).expect("a file");
        let mut report_stage = |stage| {
            let line = Report::Stage { stage, uptime_ms: 1, detail: String::new() }.to_line();
            report.write_all(line.as_bytes()).expect("written");
        };
        report_stage(Stage::Engine);
        // The pipe stands in for a process descriptor: it becomes readable when `alive` is dropped.
        let (process, alive) = io::pipe().expect("a pipe");
        let mut starts = engine_starts(process.into(), &path).expect("watched");
        assert_eq!(*starts.borrow_and_update(), 1);
        report_stage(Stage::Ssh);
        report_stage(Stage::Engine);
        let runtime = machine_control::tasks::runtime().expect("a runtime");
        runtime.block_on(starts.changed()).expect("the machine runs");
        assert_eq!(*starts.borrow_and_update(), 2);
        drop(alive);
        runtime.block_on(starts.changed()).expect_err("it ended");
    }
}
