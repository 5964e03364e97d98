//! Programs for processes (`ps`, `top`, `pgrep`, `pkill`, `killall`, `pidof`), memory (`free`) and the kernel log
//! (`dmesg`).

mod ps;
mod signal;
mod table;
mod top;
mod who;

use std::ffi::OsString;
use std::fs;
use std::io::Write;
use std::process::ExitCode;

use clap::Parser;

pub(crate) use ps::run as ps;
pub(crate) use signal::{killall, pgrep, pidof, pkill};
pub(crate) use top::run as top;
pub(crate) use who::run as who;

/// Show how much memory is used, in KiB
#[derive(Debug, Parser)]
#[command(name = "free", disable_help_flag = true)]
struct Free {
    /// Unit of the sizes: -b, -k, -m or -g, or -h for human-readable units
    #[arg(value_parser = ["-b", "-k", "-m", "-g", "-h"], allow_hyphen_values = true, default_value = "-k")]
    unit: String,
}

pub(crate) fn free(args: Vec<OsString>) -> ExitCode {
    let call = match Free::try_parse_from(args) {
        Ok(call) => call,
        Err(usage) => return crate::misused(&usage),
    };
    let text = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let value = |name: &str| {
        let line = text.lines().find(|line| line.split(':').next() == Some(name));
        let number = line.and_then(|line| line.split_whitespace().nth(1)?.parse::<u64>().ok());
        number.unwrap_or(0)
    };
    let total = value("MemTotal");
    let free = value("MemFree");
    let available = value("MemAvailable");
    let shared = value("Shmem");
    let cache = value("Buffers") + value("Cached") + value("SReclaimable");
    let swap = value("SwapTotal");
    let swap_free = value("SwapFree");
    println!(
        "{:15}{:>11} {:>11} {:>11} {:>11} {:>11} {:>11}",
        "", "total", "used", "free", "shared", "buff/cache", "available"
    );
    let row = |numbers: &[u64]| {
        numbers.iter().map(|kib| format!("{:>11}", amount(*kib, &call.unit))).collect::<Vec<_>>().join(" ")
    };
    println!(
        "{:15}{}",
        "Mem:",
        row(&[total, total.saturating_sub(available), free, shared, cache, available])
    );
    println!("{:15}{}", "Swap:", row(&[swap, swap - swap_free, swap_free]));
    ExitCode::SUCCESS
}

fn amount(kib: u64, unit: &str) -> String {
    match (unit, kib) {
        ("-b", _) => (kib << 10).to_string(),
        ("-m", _) => (kib >> 10).to_string(),
        ("-g", _) => (kib >> 20).to_string(),
        ("-h", 0) => "0B".to_owned(),
        ("-h", ..1024) => format!("{kib}Ki"),
        ("-h", ..1_048_576) => format!("{}Mi", kib >> 10),
        ("-h", _) => format!("{:.1}Gi", kib as f64 / 1_048_576.0),
        _ => kib.to_string(),
    }
}

/// Show the kernel's log
#[derive(Debug, Parser)]
#[command(name = "dmesg")]
struct Dmesg {
    /// Wait for further messages
    #[arg(short = 'w', long)]
    follow: bool,
    /// Show the time of day instead of seconds since the boot
    #[arg(short = 'T', long)]
    ctime: bool,
}

pub(crate) fn dmesg(args: Vec<OsString>) -> ExitCode {
    use std::io::Read;
    use std::os::unix::fs::OpenOptionsExt;
    let call = match Dmesg::try_parse_from(args) {
        Ok(call) => call,
        Err(usage) => return crate::misused(&usage),
    };
    let boot = call.ctime.then(table::boot_time);
    let opened = fs::OpenOptions::new()
        .read(true)
        .custom_flags(if call.follow { 0 } else { libc::O_NONBLOCK })
        .open("/dev/kmsg");
    let mut log = match opened {
        Ok(log) => log,
        Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => {
            return crate::failed("dmesg", "only root may read the kernel's log: use sudo");
        }
        Err(error) => return crate::failed("dmesg", &format!("cannot read the kernel's log: {error}")),
    };
    let mut out = std::io::stdout().lock();
    let mut record = [0; 8192];
    loop {
        match log.read(&mut record) {
            Ok(0) => return ExitCode::SUCCESS,
            Ok(count) => {
                if let Some(line) = line(&String::from_utf8_lossy(&record[..count]), boot)
                    && writeln!(out, "{line}").is_err()
                {
                    return ExitCode::SUCCESS;
                }
            }
            // Records that were overwritten meanwhile are skipped.
            Err(error) if error.raw_os_error() == Some(libc::EPIPE) => {}
            Err(_) => return ExitCode::SUCCESS,
        }
    }
}

/// Formats a kernel log record. For example, `6,339,5140900,-;text` was logged 5.140900 s after boot.
fn line(record: &str, boot: Option<u64>) -> Option<String> {
    let (head, text) = record.split_once(';')?;
    let micros: u64 = head.split(',').nth(2)?.parse().ok()?;
    let text = text.lines().next()?;
    if let Some(boot) = boot {
        return Some(format!("[{}] {text}", table::local_time(boot + micros / 1_000_000, "%a %b %e %T %Y")));
    }
    Some(format!("[{:5}.{:06}] {text}", micros / 1_000_000, micros % 1_000_000))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_of_the_kernel_becomes_a_line() {
        assert_eq!(line("6,339,5140900,-;NET: up\n SUBSYSTEM=x\n", None).unwrap(), "[    5.140900] NET: up");
    }

    #[test]
    fn memory_is_shown_in_the_requested_unit() {
        let shown = |unit: &str| amount(3 << 19, &Free::try_parse_from(["free", unit]).unwrap().unit);
        assert_eq!(["-b", "-m", "-g", "-h"].map(shown), ["1610612736", "1536", "1", "1.5Gi"]);
        assert!(Free::try_parse_from(["free", "-x"]).is_err());
    }
}
