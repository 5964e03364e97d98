//! The entry point of the benchmark. All logic is in the library.

fn main() -> std::process::ExitCode {
    engine_bench::run(std::env::args_os().collect())
}
