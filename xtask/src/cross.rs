//! Sets up the toolchain for cross-compiling, which consists of Debian's cross compiler and Rust's standard library for
//! the other architecture.
//!
//! Where rustup cannot add the target, the library is built from its source, once for each compiler, into a sysroot
//! below `target`. Only that build uses unstable flags.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use hostos_api::Arch;
use images::programs;

use crate::{cargo, fetch, setup};

/// The file that marks a complete sysroot. It holds the output of `rustc -V`.
const VERSION_FILE: &str = "rustc-version";
/// The path of the standard library's source below a toolchain or a conda prefix.
const SOURCE: &str = "lib/rustlib/src/rust";

/// Installs whatever is missing to cross-compile for `arch`.
pub(crate) fn prepare(arch: Arch) -> Result<()> {
    if arch == Arch::NATIVE {
        return Ok(());
    }
    setup::cross_tools(arch)?;
    library(arch, "build", &programs::sysroot(&cargo::target_dir()))
}

/// Installs whatever is missing to type-check crates without C code for `arch`, and returns the compiler's flags. A
/// type check needs only the standard library's metadata, which is faster to build than its code.
pub(crate) fn prepare_check(arch: Arch) -> Result<String> {
    let sysroot = cargo::target_dir().join("sysroot-check");
    library(arch, "check", &sysroot)?;
    Ok(if sysroot.exists() { format!("--sysroot={}", sysroot.display()) } else { String::new() })
}

/// Provides the standard library for `arch`. It tries the toolchain's own copy, and then rustup. If neither has the
/// library, it runs `cargo VERB` to build the library into `sysroot`. Afterwards, `sysroot` exists only if this call or
/// an earlier call has built the library there.
fn library(arch: Arch, verb: &str, sysroot: &Path) -> Result<()> {
    let version = rustc(&["-V"])?;
    if fs::read_to_string(sysroot.join(VERSION_FILE)).is_ok_and(|built_by| built_by == version) {
        return Ok(());
    }
    remove(sysroot)?;
    let toolchain = PathBuf::from(rustc(&["--print", "sysroot"])?.trim());
    if libraries(&toolchain, arch).exists() || rustup(&["target", "add", arch.rust_target()]) {
        return Ok(());
    }
    eprintln!("    rustup cannot add {}: compiling its standard library", arch.rust_target());
    let work = sysroot.with_extension("new");
    remove(&work)?;
    let built = compile(arch, verb, &source(&toolchain, &version, &work)?, &work)?;
    fs::write(built.join(VERSION_FILE), version)?;
    fs::rename(built, sysroot).with_context(|| format!("could not create {}", sysroot.display()))?;
    remove(&work)
}

/// The directory with the source of this compiler's standard library.
fn source(toolchain: &Path, version: &str, work: &Path) -> Result<PathBuf> {
    if toolchain.join(SOURCE).exists() || rustup(&["component", "add", "rust-src"]) {
        return Ok(toolchain.join(SOURCE));
    }
    ensure!(
        fetch::has_micromamba(),
        "there is no standard library for the other architecture: add the target or `rust-src` to the toolchain, \
         or put micromamba in PATH, which gets the source from conda-forge"
    );
    let number = version.split(' ').nth(1).context("`rustc -V` printed no version")?;
    let prefix = work.join("conda");
    fetch::conda_prefix(&prefix, &["--no-deps".to_owned(), format!("rust-src={number}")])?;
    Ok(prefix.join(SOURCE))
}

/// Compiles the standard library, and returns the new sysroot in `work`.
fn compile(arch: Arch, verb: &str, source: &Path, work: &Path) -> Result<PathBuf> {
    let remap = format!("--remap-path-prefix={}=/rustc", source.display());
    let flags = ["-Zforce-unstable-if-unmarked", "-Ctarget-feature=+crt-static", &remap].join("\x1f");
    let mut build = cargo::cargo([verb, "--quiet", "--release", "--features", "backtrace"]);
    build.args(["--target", arch.rust_target(), "--target-dir"]).arg(work);
    build.arg("--manifest-path").arg(source.join("library/sysroot/Cargo.toml"));
    cargo::run(build.env("RUSTC_BOOTSTRAP", "1").env("CARGO_ENCODED_RUSTFLAGS", flags))?;
    let sysroot = work.join("sysroot");
    let libraries = libraries(&sysroot, arch);
    fs::create_dir_all(&libraries)?;
    for entry in fs::read_dir(work.join(arch.rust_target()).join("release"))? {
        let path = entry?.path();
        // The files at the top are copies without a hash in their names.
        if path.is_dir() {
            move_libraries(&path, &libraries)?;
        }
    }
    Ok(sysroot)
}

/// Moves the compiled crates from `from` into `to`. All subdirectories are searched, since the crates' location depends
/// on Cargo's version.
fn move_libraries(from: &Path, to: &Path) -> Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let path = entry.path();
        if entry.file_type()?.is_dir() {
            move_libraries(&path, to)?;
        } else if path.extension().is_some_and(|extension| extension == "rlib" || extension == "rmeta") {
            fs::rename(path, to.join(entry.file_name()))?;
        }
    }
    Ok(())
}

fn libraries(sysroot: &Path, arch: Arch) -> PathBuf {
    sysroot.join("lib/rustlib").join(arch.rust_target()).join("lib")
}

fn rustc(words: &[&str]) -> Result<String> {
    cargo::output(Command::new("rustc").args(words).current_dir(cargo::root()))
}

/// Runs rustup, and returns whether it succeeded. rustup may be missing or unable to reach its server.
fn rustup(words: &[&str]) -> bool {
    let mut rustup = Command::new("timeout");
    rustup.args(["300", "rustup"]).args(words).current_dir(cargo::root());
    rustup.stdin(Stdio::null()).output().is_ok_and(|output| output.status.success())
}

fn remove(dir: &Path) -> Result<()> {
    if !dir.exists() {
        return Ok(());
    }
    fs::remove_dir_all(dir).with_context(|| format!("could not remove {}", dir.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn libraries_are_found_in_each_layout_of_cargo() {
        let from = tempfile::tempdir().unwrap();
        let to = tempfile::tempdir().unwrap();
        for file in ["deps/libcore-1.rlib", "deps/core-1.d", "build/std/2/out/libstd-2.rmeta"] {
            let path = from.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "").unwrap();
        }
        move_libraries(from.path(), to.path()).unwrap();
        let mut moved: Vec<_> = fs::read_dir(to.path()).unwrap().map(|it| it.unwrap().file_name()).collect();
        moved.sort();
        assert_eq!(moved, ["libcore-1.rlib", "libstd-2.rmeta"]);
    }
}
