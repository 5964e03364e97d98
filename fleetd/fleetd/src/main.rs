//! The entry point of `fleetd`. The implementation is in the library, so that the image's single executable can include
//! it too.

fn main() -> std::process::ExitCode {
    fleetd::run(std::env::args_os().collect())
}
