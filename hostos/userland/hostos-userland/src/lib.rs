//! The small programs that units and people expect on a machine.
//!
//! coreutils, find and most of diffutils come from uutils, and sed and awk from separate crates. This crate only
//! registers their names. There is no editor, pager or package manager.

mod accounts;
mod bc;
mod compare;
mod compress;
mod cp;
mod disks;
mod fallocate;
mod find;
mod findmnt;
mod flock;
mod foreign;
mod fsck;
mod fstrim;
mod getconf;
mod getent;
mod getopt;
mod grep;
mod hexdump;
mod hostname;
mod identity;
mod lines;
mod ln;
mod losetup;
mod modules;
mod mounts;
mod mv;
mod network;
mod nologin;
mod notices;
mod nsenter;
mod openssl;
mod processes;
mod setsid;
mod shasum;
mod shutdown;
mod signals;
mod su;
mod sudo;
mod system;
mod systemd_escape;
mod systemd_run;
mod tar;
mod timedatectl;
mod tmpfiles;
mod tput;
mod unshare;
mod unzip;
mod uuidgen;
mod which;
mod words;
mod xargs;
mod zipinfo;
pub mod zone;

use std::ffi::OsString;
use std::io::{self, BufRead, Read as _};
use std::path::Path;
use std::process::ExitCode;

pub use network::dial;

/// A program: its name, and what runs when it is started under that name.
#[derive(Clone, Copy)]
pub struct Program {
    /// The program's name, such as `ls`.
    pub name: &'static str,
    /// The entry point, whose first argument is the program's name.
    pub run: fn(Vec<OsString>) -> ExitCode,
}

/// Programs of uutils, sorted by name.
pub const FOREIGN: &[Program] = foreign::PROGRAMS;

/// Declares a program of our own. It exits silently when its output pipe is closed, as in `ss | head -1`.
macro_rules! own {
    ($name:literal, $run:path) => {
        Program {
            name: $name,
            run: |args| {
                uucore::panic::mute_sigpipe_panic();
                $run(args)
            },
        }
    };
}

/// Programs of our own, sorted by name.
pub const OWN: &[Program] = &[
    own!("awk", awk),
    own!("bc", bc::run),
    own!("blkid", disks::blkid),
    own!("bunzip2", compress::run),
    own!("bzcat", compress::run),
    own!("bzip2", compress::run),
    own!("clear", tput::clear),
    own!("cmp", compare::cmp),
    own!("column", lines::column),
    own!("diff", compare::diff),
    own!("dmesg", processes::dmesg),
    own!("egrep", grep::run),
    own!("fallocate", fallocate::run),
    own!("fgrep", grep::run),
    own!("findmnt", findmnt::run),
    own!("flock", flock::run),
    own!("free", processes::free),
    own!("fsck", fsck::run),
    own!("fstrim", fstrim::run),
    own!("getconf", getconf::run),
    own!("getent", getent::run),
    own!("getopt", getopt::run),
    own!("grep", grep::run),
    own!("gunzip", compress::run),
    own!("gzip", compress::run),
    own!("hexdump", hexdump::run),
    own!("hostname", hostname::run),
    own!("hostnamectl", identity::hostnamectl),
    own!("killall", processes::killall),
    own!("logger", notices::logger),
    own!("losetup", losetup::run),
    own!("lsblk", disks::lsblk),
    own!("lsmod", modules::lsmod),
    own!("modprobe", modules::modprobe),
    own!("mount", mounts::mount),
    own!("mountpoint", mounts::mountpoint),
    own!("nc", network::nc),
    own!("nologin", nologin::run),
    own!("nsenter", nsenter::run),
    own!("openssl", openssl::run),
    own!("pgrep", processes::pgrep),
    own!("pidof", processes::pidof),
    own!("ping", network::ping),
    own!("pkill", processes::pkill),
    own!("ps", processes::ps),
    own!("rev", lines::rev),
    own!("runuser", su::run),
    own!("sed", hostos_sed::run),
    own!("setsid", setsid::run),
    own!("shasum", shasum::run),
    own!("shutdown", shutdown::run),
    own!("ss", network::ss),
    own!("su", su::run),
    own!("sudo", sudo::run),
    own!("systemd-cat", notices::cat),
    own!("systemd-escape", systemd_escape::run),
    own!("systemd-notify", notices::notify),
    own!("systemd-run", systemd_run::run),
    own!("systemd-tmpfiles", tmpfiles::run),
    own!("tar", tar::run),
    own!("timedatectl", timedatectl::run),
    own!("top", processes::top),
    own!("tput", tput::run),
    own!("umount", mounts::unmount),
    own!("unshare", unshare::run),
    own!("unxz", compress::run),
    own!("unzip", unzip::run),
    own!("unzstd", compress::run),
    own!("uuidgen", uuidgen::run),
    own!("which", which::run),
    own!("who", processes::who),
    own!("xargs", xargs::run),
    own!("xxd", hexdump::xxd),
    own!("xz", compress::run),
    own!("xzcat", compress::run),
    own!("zcat", compress::run),
    own!("zipinfo", zipinfo::run),
    own!("zstd", compress::run),
    own!("zstdcat", compress::run),
];

fn awk(args: Vec<OsString>) -> ExitCode {
    system::complete_time_zone();
    hostos_awk::run(args)
}

/// Parses a command line and runs the program. An error exits with 1.
fn with_options<T: clap::Parser, C: Into<ExitCode>>(
    args: Vec<OsString>,
    run: impl FnOnce(T) -> io::Result<C>,
) -> ExitCode {
    match T::try_parse_from(args) {
        Ok(call) => finish(T::command().get_name(), 1, run(call)),
        Err(usage) => misused(&usage),
    }
}

/// Converts a program's result to an exit code, which is `failure` for an error. A closed pipe silently gives the exit
/// code of SIGPIPE.
fn finish(program: &str, failure: u8, outcome: io::Result<impl Into<ExitCode>>) -> ExitCode {
    match outcome {
        Ok(code) => code.into(),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => ExitCode::from(141),
        Err(error) => {
            eprintln!("{program}: {error}");
            ExitCode::from(failure)
        }
    }
}

/// Opens a file, or standard input for `-`.
fn open_input(path: &Path) -> io::Result<Box<dyn BufRead>> {
    if path == Path::new("-") {
        return Ok(Box::new(io::stdin().lock()));
    }
    Ok(Box::new(io::BufReader::new(std::fs::File::open(path).map_err(|error| named(path, &error))?)))
}

/// Reads the non-empty lines of a file, or of standard input for `-`.
fn read_lines(path: &Path) -> io::Result<Vec<String>> {
    let mut bytes = Vec::new();
    open_input(path)?.read_to_end(&mut bytes).map_err(|error| named(path, &error))?;
    let text = text_input::decode(&bytes).unwrap_or_else(|_| String::from_utf8_lossy(&bytes));
    Ok(text.lines().filter(|line| !line.is_empty()).map(str::to_owned).collect())
}

/// Formats permission bits as in `rwxr-xr-x`.
fn permissions(mode: u32) -> String {
    uucore::fs::display_permissions_unix(mode, false)
}

/// Prints `program: problem` and returns a failure exit code.
fn failed(program: &str, problem: &str) -> ExitCode {
    eprintln!("{program}: {problem}");
    ExitCode::FAILURE
}

/// Adds a file's path to an error.
fn named(path: &std::path::Path, error: &std::io::Error) -> std::io::Error {
    std::io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

/// Reports that a program could not start, with the message and exit code that a shell would use.
fn not_started(by: &str, program: &str, error: &std::io::Error) -> ExitCode {
    if error.kind() == std::io::ErrorKind::NotFound {
        if program.contains('/')
            && let Some(reason) = missing_loader::explain(program.as_ref())
        {
            eprintln!("{by}: {program}: {reason}");
            return ExitCode::from(127);
        }
        eprintln!("{by}: {program}: command not found");
        return ExitCode::from(127);
    }
    eprintln!("{by}: {program}: {error}");
    ExitCode::from(126)
}

/// Converts an exit status to the code that a shell would report.
fn exit_code(status: std::process::ExitStatus) -> u8 {
    use std::os::unix::process::ExitStatusExt as _;
    let code = status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or(0));
    u8::try_from(code).unwrap_or(u8::MAX)
}

fn misused(usage: &clap::Error) -> ExitCode {
    let _ = usage.print();
    ExitCode::from(if usage.use_stderr() { 2 } else { 0 })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_names_are_sorted_and_unique() {
        assert!(OWN.windows(2).all(|pair| pair[0].name < pair[1].name));
    }
}
