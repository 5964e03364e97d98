//! `sed` as a standalone program, for tests. In the image it is part of `hostbox`.

fn main() -> std::process::ExitCode {
    hostos_sed::run(std::env::args_os().collect())
}
