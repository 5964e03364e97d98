//! The entry point of `swarm`. The implementation is in the library, so that the image's single executable can include
//! it too.

fn main() -> std::process::ExitCode {
    swarm_classic::run(std::env::args_os().collect())
}
