//! The small programs that units and people expect on a machine.
//!
//! coreutils, findutils, diffutils and grep come from uutils, sed and awk from crates of their own; here they only get
//! their names. There is no editor, no pager and no package manager.

mod accounts;
mod compare;
mod compress;
mod disks;
mod fallocate;
mod findmnt;
mod flock;
mod foreign;
mod fstrim;
mod getent;
mod identity;
mod modules;
mod mounts;
mod network;
mod nologin;
mod notices;
mod nsenter;
mod openssl;
mod processes;
mod shutdown;
mod su;
mod sudo;
mod system;
mod systemd_run;
mod tar;
mod timedatectl;
mod tmpfiles;
mod unzip;
mod which;
pub mod zone;

use std::ffi::OsString;
use std::process::ExitCode;

pub use network::dial;

/// A program: its name, and what runs when it is started under that name.
#[derive(Clone, Copy)]
pub struct Program {
    /// Such as `ls`.
    pub name: &'static str,
    /// Arguments start with the name.
    pub run: fn(Vec<OsString>) -> ExitCode,
}

/// Programs of uutils, sorted by name.
pub const FOREIGN: &[Program] = foreign::PROGRAMS;

/// A program of ours. It ends without a word when its reader has seen enough, as in `ss | head -1`.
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
    own!("blkid", disks::blkid),
    own!("bunzip2", compress::run),
    own!("bzcat", compress::run),
    own!("bzip2", compress::run),
    own!("cmp", compare::cmp),
    own!("diff", compare::diff),
    own!("dmesg", processes::dmesg),
    own!("fallocate", fallocate::run),
    own!("findmnt", findmnt::run),
    own!("flock", flock::run),
    own!("free", processes::free),
    own!("fstrim", fstrim::run),
    own!("getent", getent::run),
    own!("gunzip", compress::run),
    own!("gzip", compress::run),
    own!("hostnamectl", identity::hostnamectl),
    own!("killall", processes::killall),
    own!("logger", notices::logger),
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
    own!("runuser", su::run),
    own!("sed", hostos_sed::run),
    own!("shutdown", shutdown::run),
    own!("ss", network::ss),
    own!("su", su::run),
    own!("sudo", sudo::run),
    own!("systemd-cat", notices::cat),
    own!("systemd-notify", notices::notify),
    own!("systemd-run", systemd_run::run),
    own!("systemd-tmpfiles", tmpfiles::run),
    own!("tar", tar::run),
    own!("timedatectl", timedatectl::run),
    own!("top", processes::top),
    own!("umount", mounts::unmount),
    own!("unxz", compress::run),
    own!("unzip", unzip::run),
    own!("unzstd", compress::run),
    own!("which", which::run),
    own!("xz", compress::run),
    own!("xzcat", compress::run),
    own!("zcat", compress::run),
    own!("zstd", compress::run),
    own!("zstdcat", compress::run),
];

fn awk(args: Vec<OsString>) -> ExitCode {
    system::complete_time_zone();
    hostos_awk::run(args)
}

/// Says what went wrong, as `program: problem`.
fn failed(program: &str, problem: &str) -> ExitCode {
    eprintln!("{program}: {problem}");
    ExitCode::FAILURE
}

/// An error with the file that it is about.
fn named(path: &std::path::Path, error: &std::io::Error) -> std::io::Error {
    std::io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

/// Why a program does not run, in a shell's words and with its code.
fn not_started(by: &str, program: &str, error: &std::io::Error) -> ExitCode {
    if error.kind() == std::io::ErrorKind::NotFound {
        if let Some(reason) = missing_loader::explain(program.as_ref()).filter(|_| program.contains('/')) {
            eprintln!("{by}: {program}: {reason}");
            return ExitCode::from(127);
        }
        eprintln!("{by}: {program}: command not found");
        return ExitCode::from(127);
    }
    eprintln!("{by}: {program}: {error}");
    ExitCode::from(126)
}

/// A shell's code for how a process ended.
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
