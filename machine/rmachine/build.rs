//! Embeds the source path and commit in a plain cargo build, so that `rmachine image build` can build the matching
//! image. Some builds, such as xtask's, keep this computer's paths out of their programs. Those builds embed neither
//! the path nor the commit.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    if env::var("CARGO_ENCODED_RUSTFLAGS").is_ok_and(|flags| flags.contains("--remap-path-prefix")) {
        return;
    }
    let package = PathBuf::from(env::var_os("CARGO_MANIFEST_DIR").expect("cargo sets it"));
    let source = package.ancestors().nth(2).expect("this package is machine/rmachine");
    println!("cargo:rustc-env=RMACHINE_SOURCE={}", source.display());
    if let Some(commit) = rev_parse(source, &["--short=12", "HEAD"]) {
        println!("cargo:rustc-env=RMACHINE_COMMIT={commit}");
    }
    // Git appends to this file whenever HEAD moves. Cargo would take a missing file for a changed one.
    let log = rev_parse(source, &["--git-path", "logs/HEAD"]).map(|path| source.join(path));
    if let Some(log) = log.filter(|path| path.exists()) {
        println!("cargo:rerun-if-changed={}", log.display());
    }
}

fn rev_parse(source: &Path, arguments: &[&str]) -> Option<String> {
    // Without `--git-dir`, an unpacked archive would take the commit of a repository around it.
    let output = Command::new("git")
        .current_dir(source)
        .args(["--git-dir=.git", "rev-parse"])
        .args(arguments)
        .output()
        .ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
