//! The server as a program of its own, for tests and for trying it outside an image; `--scp` as the first
//! argument stands for the program `scp`.

use std::ffi::OsString;
use std::process::ExitCode;

fn main() -> ExitCode {
    let mut args: Vec<OsString> = std::env::args_os().collect();
    if args.get(1).is_some_and(|arg| arg == "--scp") {
        args.remove(1);
        return hostos_sshd::run_scp(args);
    }
    hostos_sshd::run(args)
}
