//! The entry point of `kvd`. All logic is in the library.

fn main() -> std::process::ExitCode {
    kvd::run(std::env::args_os().collect())
}
