//! The entry point of the standalone engine. All logic is in the libraries.
//!
//! When invoked as `engine-shim`, the program acts as the shim, so the engine works without a separate shim binary.
//! When invoked as `engine-dns`, it acts as the containers' resolver.

use std::process::ExitCode;

fn main() -> ExitCode {
    engined::built_from(option_env!("RMACHINE_COMMIT"), option_env!("RMACHINE_COMMIT_TIME"));
    let args: Vec<_> = std::env::args_os().collect();
    let called = args.first().map(std::path::Path::new).and_then(|p| p.file_name());
    if called == Some("engine-shim".as_ref()) {
        return engine_shim::run(args);
    }
    if called == Some(engine_dns::PROGRAM.as_ref()) {
        return engined::run_resolver(args);
    }
    engined::run(args)
}
