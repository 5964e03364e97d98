//! The ssh server as a standalone program, for tests and for trying it outside an image. With `--scp` as the first
//! argument, it acts as `scp`.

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
