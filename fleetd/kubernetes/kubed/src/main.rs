//! The entry point of `kubed`. The implementation is in the library, so that the image's single executable can include
//! it too.

fn main() -> std::process::ExitCode {
    kubed::run(std::env::args_os().collect())
}
