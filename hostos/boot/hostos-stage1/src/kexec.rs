//! Boots a release from another Linux system, which need not have kexec-tools. Stage 1 does this job because it is
//! small and static, and because it also receives the files that are handed over. See [`install_api::takeover`].
#![allow(unsafe_code, reason = "nix has no wrapper for kexec_file_load")]

use std::ffi::CString;
use std::fs::{self, File};
use std::io::{self, Seek as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use install_api::takeover::DIRECTORY;
use nix::sys::reboot::{RebootMode, reboot};

/// The name of the directory that is appended to the initramfs in order to pass files to the new system.
const APPENDED: &str = "takeover";
/// How long to wait for a remount, which the kernel performs in the background.
const REMOUNT_TIME: Duration = Duration::from_secs(3);

/// Handles the command line when this program is not running as PID 1.
pub(crate) fn main() -> ExitCode {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let result = match words.as_slice() {
        [verb, directory, kernel, initramfs, line] if verb == "load" => {
            load(Path::new(directory), kernel, initramfs, line)
        }
        [verb] if verb == "start" => start(),
        _ => {
            eprintln!(
                "hostos-stage1: this is the first program of an initramfs; elsewhere, only rmachine runs it"
            );
            return ExitCode::from(2);
        }
    };
    let Err(error) = result else { return ExitCode::SUCCESS };
    eprintln!("{error}");
    ExitCode::FAILURE
}

/// Saves any files that the former system appended to the initramfs. They must be copied out before the initramfs is
/// deleted.
pub(crate) fn receive() -> io::Result<()> {
    let Ok(entries) = fs::read_dir(Path::new("/").join(APPENDED)) else { return Ok(()) };
    fs::DirBuilder::new().mode(0o700).create(DIRECTORY)?;
    for entry in entries {
        let entry = entry?;
        fs::copy(entry.path(), Path::new(DIRECTORY).join(entry.file_name()))?;
        fs::remove_file(entry.path())?;
    }
    Ok(())
}

/// Loads a kernel for kexec, with the command line `line`. `kernel` and `initramfs` are files in `directory`. The
/// directory's files are appended to a copy of the initramfs, which is written beside the directory.
fn load(directory: &Path, kernel: &str, initramfs: &str, line: &str) -> io::Result<()> {
    let whole = directory.with_extension("initramfs");
    fs::copy(directory.join(initramfs), &whole)?;
    append(File::options().write(true).open(&whole)?, directory)?;
    // The kernel refuses a file that is open for writing.
    let initramfs = File::open(&whole)?;
    let kernel = File::open(directory.join(kernel))?;
    let line = CString::new(line)?;
    let length = line.as_bytes_with_nul().len();
    // SAFETY: both files are open, and the line has that length and outlives the call.
    let result = unsafe {
        libc::syscall(
            libc::SYS_kexec_file_load,
            kernel.as_raw_fd(),
            initramfs.as_raw_fd(),
            length,
            line.as_ptr(),
            0_usize,
        )
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Appends a `newc` cpio archive of the directory's files, without loading any file into memory.
fn append(mut archive: File, directory: &Path) -> io::Result<()> {
    archive.seek(io::SeekFrom::End(0))?;
    write_header(&mut archive, APPENDED, 0o040_700, 0)?;
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = format!("{APPENDED}/{}", entry.file_name().display());
        write_header(&mut archive, &name, 0o100_600, entry.metadata()?.len())?;
        io::copy(&mut File::open(entry.path())?, &mut archive)?;
    }
    write_header(&mut archive, "TRAILER!!!", 0, 0)
}

fn write_header(archive: &mut File, name: &str, mode: u64, size: u64) -> io::Result<()> {
    align(archive)?;
    let fields = [0, mode, 0, 0, 1, 0, size, 0, 0, 0, 0, name.len() as u64 + 1, 0];
    write!(archive, "070701{}{name}\0", fields.map(|field| format!("{field:08X}")).concat())?;
    align(archive)
}

fn align(archive: &mut File) -> io::Result<()> {
    let position = archive.stream_position()?;
    archive.write_all(&[0; 3][..(position.next_multiple_of(4) - position) as usize])
}

/// Starts the loaded kernel directly, for a system whose init cannot do so. The system's services are not stopped.
fn start() -> io::Result<()> {
    nix::unistd::sync();
    // This makes all filesystems read-only. Without it they replay their journals, should the old system return.
    if fs::write("/proc/sysrq-trigger", "u").is_ok() {
        std::thread::sleep(REMOUNT_TIME);
    }
    let Err(errno) = reboot(RebootMode::RB_KEXEC);
    Err(errno.into())
}
