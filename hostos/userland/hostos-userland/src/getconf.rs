//! `getconf`. It leaves `GNU_LIBC_VERSION` undefined, because installers that found a value would choose a build that
//! needs glibc.

use std::ffi::OsString;
use std::io;
use std::process::ExitCode;

use clap::Parser;
use nix::unistd::{SysconfVar, sysconf};

/// Print a value of the system's configuration
#[derive(Debug, Parser)]
#[command(name = "getconf")]
struct Call {
    /// Variable to print, such as LONG_BIT, PAGESIZE or _NPROCESSORS_ONLN
    variable: String,
}

pub(crate) fn run(args: Vec<OsString>) -> ExitCode {
    crate::with_options(args, |call: Call| {
        let query =
            |variable| sysconf(variable).map(|value| value.map_or("undefined".into(), |it| it.to_string()));
        let value = match call.variable.as_str() {
            "LONG_BIT" => libc::c_long::BITS.to_string(),
            "PATH" => "/bin:/usr/bin".into(),
            "ARG_MAX" => query(SysconfVar::ARG_MAX)?,
            "CLK_TCK" => query(SysconfVar::CLK_TCK)?,
            "HOST_NAME_MAX" => query(SysconfVar::HOST_NAME_MAX)?,
            "OPEN_MAX" => query(SysconfVar::OPEN_MAX)?,
            "PAGESIZE" | "PAGE_SIZE" => query(SysconfVar::PAGE_SIZE)?,
            "_NPROCESSORS_CONF" => query(SysconfVar::_NPROCESSORS_CONF)?,
            "_NPROCESSORS_ONLN" => query(SysconfVar::_NPROCESSORS_ONLN)?,
            "_PHYS_PAGES" => query(SysconfVar::_PHYS_PAGES)?,
            other => return Err(io::Error::other(format!("Unrecognized variable `{other}'"))),
        };
        println!("{value}");
        Ok(0)
    })
}
