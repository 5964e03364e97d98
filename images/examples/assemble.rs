//! Builds a release of this checkout as `cargo xtask image` does, for work on the image itself.
//!
//! The optional first argument is the flavor, `vm` (the default) or `metal`. The second names a directory of static
//! programs to use instead of building them, and the third names the kernel series.

use std::path::{Path, PathBuf};

use hostos_api::manifest::Flavor;
use images::{Options, Series, build_with, programs};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).parent().ok_or("images/ has no parent")?;
    let target = std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| workspace.join("target"), PathBuf::from);
    let progress = |text: &str| eprintln!("{text}");
    let programs = match std::env::args_os().nth(2).map(PathBuf::from) {
        Some(dir) => programs::Programs {
            stage1: dir.join("hostos-stage1"),
            hostbox: dir.join("hostbox"),
            engine_shim: Some(dir.join("engine-shim")),
        },
        None => programs::build(workspace, &[], &progress)?,
    };
    let metal = std::env::args().nth(1).is_some_and(|flavor| flavor == "metal");
    let flavor = if metal { Flavor::Metal } else { Flavor::Vm };
    let series = std::env::args().nth(3).map(|name| name.parse::<Series>()).transpose()?.unwrap_or_default();
    let release = build_with(
        &Options::for_workspace(workspace, &target, flavor, programs),
        hostos_api::Arch::NATIVE,
        series,
        programs::Profile::Release,
        &progress,
    )?;
    println!("{}", release.dir.display());
    for (name, file) in &release.manifest.files {
        println!("{name:20} {:>10}", file.size);
    }
    for (part, size) in &release.components {
        println!("  {part:20} {size:>10}");
    }
    Ok(())
}
