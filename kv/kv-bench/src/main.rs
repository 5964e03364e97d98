//! The entry point of `kv-bench`. All logic is in the library.

fn main() -> std::process::ExitCode {
    kv_bench::run(std::env::args_os().collect())
}
