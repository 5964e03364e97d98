//! Assembles the read-only root filesystem from the recipe files, the programs under all their names, and the kernel
//! modules with their lists.

use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hostos_api::Arch;

use crate::kernel::Kernel;
use crate::modules::{self, Module};
use crate::programs::{Programs, emulator};
use crate::tree::Tree;
use crate::zones;

/// Why the root cannot be put together.
#[derive(Debug, thiserror::Error)]
pub enum RootError {
    /// A recipe or a program could not be read.
    #[error("cannot read {}", path.display())]
    Read {
        /// The path that could not be read.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The multi-call program did not list its names.
    #[error("{} does not list its names: {reason}", program.display())]
    Names {
        /// The path of the program.
        program: PathBuf,
        /// What the program reported instead of its names.
        reason: String,
    },
}

/// Directories that must exist in a root, most of them mount points.
const DIRS: &[(&str, u32)] = &[
    ("boot", 0o755),
    ("dev", 0o755),
    ("etc", 0o755),
    // Tools such as Vagrant move their files here.
    ("etc/systemd/network", 0o755),
    ("proc", 0o555),
    ("run", 0o755),
    ("sys", 0o555),
    ("tmp", 0o1777),
    ("usr/bin", 0o755),
    ("usr/lib", 0o755),
    ("usr/share", 0o755),
    ("var", 0o755),
];

/// The root's symlinks. They merge directories such as /bin and /sbin into /usr, and redirect writable paths, mostly to
/// /var.
const LINKS: &[(&str, &str)] = &[
    ("bin", "usr/bin"),
    ("sbin", "usr/bin"),
    ("lib", "usr/lib"),
    ("lib64", "usr/lib"),
    ("usr/sbin", "bin"),
    ("usr/lib64", "lib"),
    ("home", "var/home"),
    ("root", "var/roothome"),
    ("opt", "var/opt"),
    ("srv", "var/srv"),
    ("mnt", "var/mnt"),
    ("media", "run/media"),
    ("data", "var/directories/data"),
    ("work", "var/directories/work"),
    ("workspace", "var/directories/workspace"),
    ("usr/local", "../var/usrlocal"),
    ("usr/lib/ssl", "../../etc/ssl"),
    ("etc/mtab", "../proc/self/mounts"),
    ("etc/resolv.conf", "../run/resolv.conf"),
    ("etc/os-release", "../usr/lib/os-release"),
];

/// The files of the recipes that must not be world-readable.
const SECRET: &[&str] = &["etc/shadow", "etc/gshadow"];

/// The file in the root filesystem that records the module lists of this build. A rebuild with another kernel reads
/// these lists to select its modules.
pub(crate) const MODULE_LIST: &str = "usr/lib/rmachine/modules.list";

/// The release information that is written into the root.
pub(crate) struct Identity<'a> {
    pub(crate) version: &'a str,
    pub(crate) arch: Arch,
    /// The release's date in seconds since 1970. A machine's clock that shows an earlier time is wrong.
    pub(crate) date: u32,
}

/// Puts the root together from the recipes in `recipes` (a directory laid out like the root).
pub(crate) fn assemble(
    recipes: &Path,
    kernel: &Kernel,
    programs: &Programs,
    identity: &Identity<'_>,
) -> Result<Tree, RootError> {
    let mut tree = Tree::default();
    for (path, mode) in DIRS {
        tree.dir(path, *mode);
    }
    for (path, target) in LINKS {
        tree.link(path, target);
    }
    copy_recipes(recipes, recipes, &mut tree)?;
    add_programs(programs, identity.arch, &mut tree)?;
    set_kernel(&mut tree, kernel, identity.version);
    add_loader_links(identity.arch, &mut tree);
    tree.file("usr/share/ca-certificates/mozilla.crt", 0o644, public_roots().into_bytes());
    zones::add(&mut tree);
    tree.file("usr/lib/build-date", 0o644, format!("{}\n", identity.date).into_bytes());
    Ok(tree)
}

/// Adds symlinks that redirect the usual paths of the dynamic loaders, and Debian's library directory, to /opt/lib. The
/// image itself has no shared libraries.
fn add_loader_links(arch: Arch, tree: &mut Tree) {
    let (cpu, glibc) = if arch == Arch::Arm64 {
        ("aarch64", "ld-linux-aarch64.so.1")
    } else {
        ("x86_64", "ld-linux-x86-64.so.2")
    };
    for loader in [glibc, &format!("ld-musl-{cpu}.so.1")] {
        tree.link(&format!("usr/lib/{loader}"), &format!("../../var/opt/lib/{loader}"));
    }
    tree.link(&format!("usr/lib/{cpu}-linux-gnu"), "../../var/opt/lib");
}

/// Returns Mozilla's root certificates in PEM format. A machine writes its CA bundle from them.
fn public_roots() -> String {
    let mut pem = String::new();
    for certificate in webpki_root_certs::TLS_SERVER_ROOT_CERTS {
        let lines: String = certificate.chunks(48).map(|chunk| STANDARD.encode(chunk) + "\n").collect();
        pem += &format!("-----BEGIN CERTIFICATE-----\n{lines}-----END CERTIFICATE-----\n");
    }
    pem
}

/// Replaces everything in a root filesystem that depends on the kernel.
pub(crate) fn set_kernel(tree: &mut Tree, kernel: &Kernel, version: &str) {
    tree.remove("usr/lib/modules");
    tree.remove("usr/lib/firmware");
    add_modules(kernel, tree);
    let drivers = serde_json::to_vec(&kernel.drivers()).expect("names are plain JSON");
    tree.file(install_api::takeover::DRIVERS_IN_ROOT.trim_start_matches('/'), 0o644, drivers);
    tree.file(MODULE_LIST, 0o644, kernel.list.clone().into_bytes());
    tree.file("usr/lib/os-release", 0o644, os_release(version).into_bytes());
}

fn os_release(version: &str) -> String {
    format!(
        "ID=rmachine\nNAME=\"rmachine\"\nPRETTY_NAME=\"rmachine {version}\"\nVERSION=\"{version}\"\n\
         VERSION_ID=\"{version}\"\nIMAGE_ID=rmachine\nIMAGE_VERSION=\"{version}\"\n"
    )
}

fn copy_recipes(base: &Path, dir: &Path, tree: &mut Tree) -> Result<(), RootError> {
    let fail = |path: &Path| {
        let path = path.to_owned();
        move |source| RootError::Read { path, source }
    };
    for entry in fs::read_dir(dir).map_err(fail(dir))? {
        let path = entry.map_err(fail(dir))?.path();
        let meta = fs::symlink_metadata(&path).map_err(fail(&path))?;
        let name = path.strip_prefix(base).expect("it was listed below").to_string_lossy().into_owned();
        if meta.is_dir() {
            copy_recipes(base, &path, tree)?;
        } else if meta.is_symlink() {
            let target = fs::read_link(&path).map_err(fail(&path))?;
            tree.link(&name, &target.to_string_lossy());
        } else {
            let mode = match meta.permissions().mode() & 0o100 {
                _ if SECRET.contains(&name.as_str()) => 0o600,
                0 => 0o644,
                _ => 0o755,
            };
            tree.file(&name, mode, fs::read(&path).map_err(fail(&path))?);
        }
    }
    Ok(())
}

fn add_programs(programs: &Programs, arch: Arch, tree: &mut Tree) -> Result<(), RootError> {
    let read =
        |path: &Path| fs::read(path).map_err(|source| RootError::Read { path: path.to_owned(), source });
    tree.file("usr/bin/hostbox", 0o755, read(&programs.hostbox)?);
    for name in applets(&programs.hostbox, arch)? {
        tree.link(&format!("usr/bin/{name}"), "hostbox");
    }
    if let Some(shim) = &programs.engine_shim {
        tree.file("usr/bin/engine-shim", 0o755, read(shim)?);
    }
    Ok(())
}

/// Returns the names of the programs in `hostbox`. The executable lists them itself, so the list cannot be outdated.
fn applets(hostbox: &Path, arch: Arch) -> Result<Vec<String>, RootError> {
    let emulator = emulator(arch);
    let program = emulator.as_ref().map_or(hostbox, Path::new);
    let output = Command::new(program)
        .args(emulator.is_some().then_some(hostbox))
        .arg("--list")
        .output()
        .map_err(|source| RootError::Read { path: program.to_owned(), source })?;
    let names: Vec<_> = String::from_utf8_lossy(&output.stdout).lines().map(ToOwned::to_owned).collect();
    if !output.status.success() || names.is_empty() {
        let reason = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        return Err(RootError::Names { program: hostbox.to_owned(), reason });
    }
    Ok(names)
}

fn add_modules(kernel: &Kernel, tree: &mut Tree) {
    let base = format!("usr/lib/modules/{}", kernel.release);
    for (list, modules) in [("early", &kernel.early), ("late", &kernel.late), ("idle", &kernel.idle)] {
        tree.file(&format!("{base}/load.{list}"), 0o644, load_list(modules).into_bytes());
    }
    let all: Vec<&Module> = [&kernel.early, &kernel.late, &kernel.idle, &kernel.devices, &kernel.spare]
        .into_iter()
        .flatten()
        .collect();
    for module in &all {
        tree.file(&format!("{base}/{}", module.path), 0o644, module.content.clone());
    }
    for (name, table) in [
        ("modules.dep", modules::dependency_table(&all)),
        ("modules.alias", modules::alias_table(&all)),
        ("modules.devname", modules::node_table(&all)),
        ("modules.builtin", kernel.built_in.clone()),
        ("load.devices", modules::device_table(&kernel.devices, &all)),
    ] {
        tree.file(&format!("{base}/{name}"), 0o644, table.into_bytes());
    }
    // The modules in `kernel.root` count as built in: the initramfs has loaded them, and their files are not here.
    let present = kernel.built_in.lines().chain(kernel.root.iter().map(|module| module.path.as_str()));
    for (name, index) in crate::module_index::files(&all, present) {
        tree.file(&format!("{base}/{name}"), 0o644, index);
    }
    for (name, content) in &kernel.firmware {
        tree.file(&format!("usr/lib/firmware/{name}"), 0o644, content.clone());
    }
}

/// Renders the modules' paths, one per line and in load order.
pub(crate) fn load_list(modules: &[Module]) -> String {
    modules.iter().map(|module| format!("{}\n", module.path)).collect()
}
