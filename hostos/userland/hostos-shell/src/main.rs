//! The shell on its own, for tests and for trying it outside an image.

fn main() -> std::process::ExitCode {
    hostos_shell::run(std::env::args_os().collect())
}
