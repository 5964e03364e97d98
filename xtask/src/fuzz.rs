//! `cargo xtask fuzz`: runs the targets of `tests/fuzz` with libFuzzer. CI does not run this task.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::cargo;

/// The wrapper for fuzz targets. The targets get no network and, because they create files, a small private `/tmp`. The
/// wrapper also ignores SIGPIPE. Rust programs normally ignore that signal themselves, but libFuzzer's `main` does not.
const SANDBOX: &str = r#"trap '' PIPE; mount -t tmpfs -o size=256m tmpfs /tmp && exec "$@""#;

/// Flags of `fuzz`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// How long each target runs
    #[arg(long, default_value_t = 180)]
    seconds: u32,
    /// Names of files in tests/fuzz/targets, without `.rs` [default: all]
    targets: Vec<String>,
}

/// Runs every target even if one crashes. Corpora and crashing inputs stay in `target/fuzz`.
pub(crate) fn run(args: &Args) -> Result<()> {
    let source = cargo::root().join("tests/fuzz");
    let output = cargo::target_dir().join("fuzz");
    if cargo::output(&mut cargo::cargo(["fuzz", "--version"])).is_err() {
        cargo::run(&mut cargo::cargo(["install", "--locked", "--quiet", "cargo-fuzz"]))?;
    }
    // Use the same dependency versions as the product.
    fs::copy(cargo::root().join("Cargo.lock"), source.join("Cargo.lock"))
        .context("could not copy Cargo.lock")?;
    // Sanitizers need a nightly compiler, and the parsers have no unsafe code.
    let mut build = cargo::cargo(["fuzz", "build", "--dev", "--sanitizer=none", "--fuzz-dir=tests/fuzz"]);
    cargo::run(build.arg("--target-dir").arg(&output))?;

    let mut targets = args.targets.clone();
    if targets.is_empty() {
        for file in fs::read_dir(source.join("targets"))? {
            targets.extend(file?.path().file_stem().map(|name| name.display().to_string()));
        }
    }
    let mut crashed = Vec::new();
    for target in targets {
        let corpus = output.join("corpus").join(&target);
        let seeds = source.join("seeds").join(&target);
        fs::create_dir_all(&corpus).with_context(|| format!("could not create {}", corpus.display()))?;
        let mut fuzzer = Command::new("unshare");
        fuzzer.args(["--map-root-user", "--mount", "--net", "sh", "-c", SANDBOX, "sh"]).current_dir(&output);
        fuzzer.arg(output.join(images::programs::TARGET).join("debug").join(&target));
        fuzzer.args([format!("-max_total_time={}", args.seconds), format!("-artifact_prefix={target}-")]);
        fuzzer.args(["-timeout=10", "-max_len=4096"]).arg(corpus).args(seeds.exists().then_some(seeds));
        if cargo::run(&mut fuzzer).is_err() {
            crashed.push(target);
        }
    }
    ensure!(crashed.is_empty(), "{} failed; the inputs are in {}", crashed.join(", "), output.display());
    Ok(())
}
