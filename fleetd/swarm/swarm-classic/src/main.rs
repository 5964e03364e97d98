//! The program `swarm`; all of it is in the library, which the image's one executable links too.

fn main() -> std::process::ExitCode {
    swarm_classic::run(std::env::args_os().collect())
}
