//! `jq` on its own, for tests and for trying it outside an image.

fn main() -> std::process::ExitCode {
    hostos_jq::run(std::env::args_os().collect())
}
