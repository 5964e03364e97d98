//! The entry point of `fleet-sim`. The implementation is in the library.

fn main() -> std::process::ExitCode {
    fleet_sim::run(std::env::args_os().collect())
}
