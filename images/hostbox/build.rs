//! Links the static program at a fixed address, merges identical functions, and groups the functions that a boot runs.
//!
//! At a random address, each process would relocate its pointer tables and so use 2 MB of private memory. At a fixed
//! address, all processes share these tables. The drawback is that an attacker knows the address of the program's code.
//! There are no shared libraries, and the stack, heap and mappings are still randomized.
//!
//! Merging identical functions saves 3 MB. It is safe because Rust does not guarantee distinct function addresses.
//!
//! The functions are merged and ordered only if lld is installed. With another linker the program works, but is larger
//! and starts more slowly.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs, io};

// Only its features are needed; see Cargo.toml.
use indexmap as _;

/// The glibc functions that `src/terminal_speed.rs` replaces, each with its replacement. They must be replaced because
/// the `libc` crate links to symbol versions that exist only in a shared glibc.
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
    // Only release builds use these options: they slow down linking, and the function order applies to optimised code.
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

/// Returns the directory in which Cargo puts the finished program. It is found by searching upwards from `OUT_DIR` for
/// a directory that contains `build`, because the depth of `OUT_DIR` depends on Cargo's version.
fn profile_dir() -> PathBuf {
    let out_dir = PathBuf::from(variable("OUT_DIR"));
    out_dir.ancestors().find(|dir| dir.join("build").is_dir()).unwrap_or(&out_dir).to_owned()
}

fn variable(name: &str) -> String {
    env::var(name).unwrap_or_default()
}
