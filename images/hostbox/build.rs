//! Links the static program at a fixed address, merges identical functions, and groups the functions that a boot runs.
//!
//! At a random address, each process would relocate its pointer tables and so use 2 MB of private memory. At a fixed
//! address, all processes share them. Merging identical functions saves 3 MB, and Rust does not guarantee distinct
//! function addresses.
//!
//! The price is that the program itself is at a known address. There are no libraries, and stack, heap and mappings
//! stay random.
//!
//! Only lld merges and orders the functions. Without it the program works, but is larger and starts more slowly.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs, io};

/// The functions that `src/terminal_speed.rs` replaces. The `libc` crate links to symbol versions of these functions
/// that exist only in a shared glibc.
const REPLACED: [(&str, &str); 5] = [
    ("cfgetispeed", "hostbox_get_speed"),
    ("cfgetospeed", "hostbox_get_speed"),
    ("cfsetispeed", "hostbox_set_input_speed"),
    ("cfsetospeed", "hostbox_set_speed"),
    ("cfsetspeed", "hostbox_set_speed"),
];

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    if !variable("CARGO_CFG_TARGET_FEATURE").split(',').any(|feature| feature == "crt-static") {
        return;
    }
    let mut arguments = ["-static", "-no-pie"].map(String::from).to_vec();
    if let Some(dir) = lld_dir() {
        arguments.extend([format!("-B{}", dir.display()), "-fuse-ld=lld".to_owned()]);
        arguments.extend(layout_arguments(&dir));
    } else {
        println!("cargo:warning=lld is not installed, so the image will be larger and boot more slowly");
    }
    let glibc = if variable("CARGO_CFG_TARGET_ARCH") == "x86_64" { "2.2.5" } else { "2.17" };
    arguments.extend(REPLACED.map(|(name, ours)| format!("-Wl,--defsym=\"{name}@GLIBC_{glibc}\"={ours}")));
    for argument in arguments {
        println!("cargo:rustc-link-arg-bins={argument}");
    }
}

/// The directory with `ld.lld`. The toolchains of rustup include that linker, while distributions package it separately.
fn lld_dir() -> Option<PathBuf> {
    let shown = Command::new(variable("RUSTC")).args(["--print", "sysroot"]).output().expect("rustc runs");
    let sysroot = String::from_utf8_lossy(&shown.stdout);
    let bundled = Path::new(sysroot.trim()).join("lib/rustlib").join(variable("HOST")).join("bin");
    // `gcc-ld/ld.lld` only starts `rust-lld`, which a distribution may leave out.
    if bundled.join("rust-lld").is_file() && bundled.join("gcc-ld/ld.lld").is_file() {
        return Some(bundled.join("gcc-ld"));
    }
    env::split_paths(&variable("PATH")).find(|dir| dir.join("ld.lld").is_file())
}

/// The arguments with which lld merges and orders sections.
fn layout_arguments(lld_dir: &Path) -> Vec<String> {
    let mut arguments = Vec::new();
    let mut scripts = vec!["sorted.ld"];
    // These cost the linker time, and the order is that of optimised code.
    if variable("PROFILE") == "release" {
        scripts.push("rare.ld");
        let wrapper = install_wrapper(lld_dir).expect("OUT_DIR is writable");
        arguments.push(format!("-B{}", wrapper.display()));
        arguments.extend(["-Wl,--icf=all", "-Wl,-O2"].map(String::from));
        // Beside the program, for `cargo xtask startup-order`.
        arguments.push(format!("-Wl,-Map={}/hostbox.map", profile_dir().display()));
    }
    for script in scripts {
        println!("cargo:rerun-if-changed={script}");
        arguments.push(format!("-T{}/{script}", variable("CARGO_MANIFEST_DIR")));
    }
    arguments
}

/// Installs `real-ld`, which orders the functions, with the files that it needs. Returns their directory.
fn install_wrapper(lld_dir: &Path) -> io::Result<PathBuf> {
    let dir = Path::new(&variable("OUT_DIR")).join("linker");
    if dir.exists() {
        fs::remove_dir_all(&dir)?;
    }
    fs::create_dir(&dir)?;
    for file in ["real-ld", "startup.txt"] {
        println!("cargo:rerun-if-changed={file}");
        fs::copy(file, dir.join(file))?;
    }
    std::os::unix::fs::symlink(lld_dir, dir.join("lld"))?;
    Ok(dir)
}

/// Returns the directory of the finished program. The depth of `OUT_DIR` below that directory's `build` varies with
/// Cargo's version.
fn profile_dir() -> PathBuf {
    let out_dir = PathBuf::from(variable("OUT_DIR"));
    out_dir.ancestors().find(|dir| dir.join("build").is_dir()).unwrap_or(&out_dir).to_owned()
}

fn variable(name: &str) -> String {
    env::var(name).unwrap_or_default()
}
