//! The program `hostos` for workstations. In the image, it is an applet of hostbox. If it is invoked under the name of
//! another program in this crate, it runs that program instead.

use std::path::Path;
use std::process::ExitCode;

fn main() -> ExitCode {
    let args: Vec<_> = std::env::args_os().collect();
    let run = match args.first().and_then(|name| Path::new(name).file_name()?.to_str()) {
        Some("groupadd") => hostos_provision::groupadd,
        Some("groupdel") => hostos_provision::groupdel,
        Some("groupmod") => hostos_provision::groupmod,
        Some("mkfs.ext4") => hostos_provision::mkfs_ext4,
        Some("mkswap") => hostos_provision::mkswap,
        Some("useradd") => hostos_provision::useradd,
        Some("userdel") => hostos_provision::userdel,
        Some("usermod") => hostos_provision::usermod,
        _ => hostos_provision::run,
    };
    run(args)
}
