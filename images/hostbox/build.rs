//! Links the static program to a fixed address, and equal functions as one.
//!
//! At an address of the kernel's choice each process would first write all its tables of pointers, and
//! so have 2 MB of its own; as it is, every program of a machine shares them with all others. Functions
//! that are equal are 3 MB; Rust promises none an address of its own.
//!
//! The price is that the program itself is at a known address. There are no libraries, and stack, heap and mappings
//! stay random.

/// The crate `libc` names these with the version that they have in a shared glibc. The static one has no versions.
const UNVERSIONED: [&str; 5] = ["cfgetispeed", "cfgetospeed", "cfsetispeed", "cfsetospeed", "cfsetspeed"];

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    let features = std::env::var("CARGO_CFG_TARGET_FEATURE").unwrap_or_default();
    if features.split(',').any(|feature| feature == "crt-static") {
        println!("cargo:rustc-link-arg-bins=-static");
        println!("cargo:rustc-link-arg-bins=-no-pie");
        println!("cargo:rustc-link-arg-bins=-Wl,--icf=all");
        for name in UNVERSIONED {
            println!("cargo:rustc-link-arg-bins=-Wl,--defsym=\"{name}@GLIBC_2.2.5\"={name}");
        }
    }
}
