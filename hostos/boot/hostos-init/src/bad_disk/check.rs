//! Runs `e2fsck` on a state disk that is marked with errors or cannot be mounted. For a healthy disk, this costs only
//! one read per boot.
//!
//! The kernel arguments are the same as systemd's. Unlike in systemd, all repairs are made by default. Otherwise the
//! machine would have no network and would wait for a person to answer "yes" on its console.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::process::{Command, Stdio};

use filesystem_errors::{REPAIR_FILE, REPAIRED};
use hostos_stage1::console;
use hostos_stage1::mounts::MountError;
use update_core::kernel_argument;

use crate::report::Reporter;
use crate::system::COMMAND_LINE;
use crate::{keep, watchdog};

const LOG: &str = "/var/log/e2fsck.log";
const LARGEST_LOG: usize = 1 << 20;
/// The maximum number of lines of e2fsck's output to show. If a disk is badly damaged, printing every line on a serial
/// console would slow down the repair.
const LINES_SHOWN: usize = 200;

/// The check policy that the kernel arguments request.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Policy {
    is_forced: bool,
    /// The flag that answers e2fsck's questions, or `None` if e2fsck must not run.
    answer: Option<&'static str>,
    problems: Vec<String>,
}

impl Policy {
    pub(super) fn of(command_line: &str) -> Self {
        let mut policy = Self { is_forced: false, answer: Some("-y"), problems: Vec::new() };
        match kernel_argument(command_line, "fsck.repair") {
            None | Some("yes" | "1" | "true" | "on") => {}
            Some("preen") => policy.answer = Some("-p"),
            Some("no" | "0" | "false" | "off") => policy.answer = Some("-n"),
            Some(other) => {
                policy.answer = Some("-p");
                policy.problems.push(format!("fsck.repair={other} counts as preen: use yes, preen or no"));
            }
        }
        match kernel_argument(command_line, "fsck.mode") {
            None | Some("auto") => {}
            Some("force") => policy.is_forced = true,
            Some("skip") => policy.answer = None,
            Some(other) => {
                policy.problems.push(format!("fsck.mode={other} has no effect: use auto, force or skip"))
            }
        }
        policy
    }

    pub(super) fn repairs(&self) -> bool {
        self.answer.is_some_and(|answer| answer != "-n")
    }
}

/// Calls `mount`, after checking the filesystem if that is necessary. Returns whether the disk had errors.
///
/// The disk is mounted even if the check could not repair it, because logins need the disk.
pub(crate) fn mount_checked(
    device: &Path,
    at: &Path,
    reporter: &Reporter,
    mount: impl Fn() -> Result<(), MountError>,
) -> Result<bool, MountError> {
    let policy = Policy::of(&COMMAND_LINE);
    policy.problems.iter().for_each(|problem| reporter.warn(problem));
    let mut had_errors = is_marked(device);
    let Some(answer) = policy.answer else { return mount().map(|()| had_errors) };
    if !had_errors && !policy.is_forced {
        if let Err(error) = mount() {
            // A repair through a bad cable would do harm.
            if !is_damage(&error) {
                return Err(error);
            }
            reporter.warn(error_causes::with_causes(&error));
        } else {
            // Check again, because mounting copies errors to the superblock that only the filesystem's journal had
            // recorded.
            if !is_marked(device) {
                return Ok(false);
            }
            if let Err(error) = nix::mount::umount(at) {
                reporter.warn(format!("cannot unmount the state disk to check it: {error}"));
                return Ok(true);
            }
        }
        had_errors = true;
    }
    let name = device.display();
    let reason = if had_errors { "it has filesystem errors" } else { "fsck.mode=force requests it" };
    reporter.warn(format!("checking the state disk {name}, because {reason}"));
    let (code, output) = watchdog::without_trial_deadline(|| e2fsck(device, answer))
        .unwrap_or_else(|error| (None, format!("cannot run e2fsck: {error}\n")));
    mount()?;
    store(LOG, &output);
    if !matches!(code, Some(0..=3)) || is_marked(device) {
        reporter.warn(format!("e2fsck has not repaired the state disk {name}; see {LOG}"));
    } else if had_errors || code != Some(0) {
        let note = format!("{REPAIRED} {name}; see {LOG} and /var/lost+found.");
        store(REPAIR_FILE, &format!("{note}\n"));
        reporter.warn(note);
    }
    Ok(had_errors)
}

fn is_damage(error: &MountError) -> bool {
    let cause = std::error::Error::source(error).and_then(|cause| cause.downcast_ref::<io::Error>());
    matches!(cause.and_then(io::Error::raw_os_error), Some(libc::EUCLEAN | libc::EBADMSG | libc::EINVAL))
}

fn store(path: &str, text: &str) {
    if let Err(error) = keep::replace(Path::new(path), text) {
        tracing::warn!(path, %error, "could not record the check of the state disk");
    }
}

/// Runs e2fsck, and returns its exit code and output. There is no deadline, since a large disk may take hours. Waiting
/// for the child is safe because the supervisor does not reap processes yet.
fn e2fsck(device: &Path, answer: &str) -> io::Result<(Option<i32>, String)> {
    let (reader, writer) = io::pipe()?;
    let mut child = Command::new("/usr/bin/e2fsck")
        .args(["-f", answer])
        .arg(device)
        .stdin(Stdio::null())
        .stdout(writer.try_clone()?)
        .stderr(writer)
        .spawn()?;
    let mut output = String::new();
    let lines = BufReader::new(reader).split(b'\n').map_while(Result::ok);
    for (number, line) in lines.filter(|line| !line.is_empty()).enumerate() {
        let line = String::from_utf8_lossy(&line);
        if number < LINES_SHOWN {
            console::say(&line);
        }
        if output.len() < LARGEST_LOG {
            output.extend([&line, "\n"]);
        }
    }
    Ok((child.wait()?.code(), output))
}

/// Returns whether the superblock on the disk records an error. The kernel's cached copy is bypassed, because it may
/// have a mark that could not be written.
pub(super) fn is_marked(device: &Path) -> bool {
    /// The offsets of `s_state` and `s_error_count` on the disk.
    const STATE: usize = 1024 + 0x3A;
    const ERROR_COUNT: usize = 1024 + 0x194;
    const HAS_ERRORS: u8 = 2;
    #[repr(align(4096))]
    struct Block {
        bytes: [u8; 4096],
    }

    let mut block = Block { bytes: [0; 4096] };
    let disk = File::options().read(true).custom_flags(libc::O_DIRECT).open(device);
    if disk.and_then(|disk| disk.read_exact_at(&mut block.bytes, 0)).is_err() {
        return false;
    }
    block.bytes[STATE] & HAS_ERRORS != 0 || block.bytes[ERROR_COUNT..][..4] != [0; 4]
}

#[test]
fn kernel_arguments_limit_the_repair() {
    assert!(Policy::of("quiet").repairs() && Policy::of("fsck.repair=preen").repairs());
    assert!(!Policy::of("fsck.repair=no").repairs() && !Policy::of("fsck.repair=0").repairs());
    assert_eq!(Policy::of("fsck.mode=skip fsck.repair=yes").answer, None);
    assert!(Policy::of("fsck.mode=force").is_forced);
    assert_eq!(Policy::of("fsck.mode=always fsck.repair=maybe").problems.len(), 2);
}
