//! `ip` as a standalone program, for tests and for trying it outside an image.

fn main() -> std::process::ExitCode {
    hostos_ip::run(std::env::args_os().collect())
}
