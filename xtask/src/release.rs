//! `cargo xtask release`: builds what users install. Each architecture gets two Debian packages, an archive for other
//! systems, the image for `rmachine image pull`, and a bill of materials. The source code and a signed list of digests
//! complete the release.
//!
//! All files carry the commit's date and are sorted by name, so that the same source and the same key give identical
//! bytes.

mod copyright;
mod flat;
mod sbom;
pub(crate) mod sources;

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use hostos_api::Arch;
use hostos_api::manifest::Flavor;
use images::Signer;
use images::notices::Notices;
use images::programs::Profile;

use self::sources::Sources;
use crate::prerequisites::{self, Need};
use crate::progress::Progress;
use crate::{cargo, docs, image, site};

const VERSION: &str = env!("CARGO_PKG_VERSION");
const FLAT: &str = concat!(env!("CARGO_PKG_VERSION"), "-flat");
/// The environment variable with the packages' maintainer, as `Name <address>`.
const MAINTAINER: &str = "RMACHINE_MAINTAINER";
const SUMS: &str = "SHA256SUMS";
/// Programs of the daemons' package, and where they belong.
const PROGRAMS: [(&str, &str); 5] = [
    ("engined", "usr/sbin"),
    ("kvd", "usr/sbin"),
    ("fleetd", "usr/sbin"),
    ("kvctl", "usr/bin"),
    ("fleetctl", "usr/bin"),
];

/// Flags of `release`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Write the release to DIR/VERSION [default: target/dist]
    #[arg(long, value_name = "DIR")]
    output: Option<PathBuf>,
    /// Kernel series, as for `image`
    #[arg(long, value_name = "SERIES")]
    kernel: Option<images::Series>,
    /// Build only for this architecture, amd64 or arm64 [default: both]
    #[arg(long)]
    arch: Option<Arch>,
    /// Add the metal image and boot disks, and put all files in directory VERSION-flat
    #[arg(long)]
    flat: bool,
    #[command(flatten)]
    sources: Sources,
}

/// Builds everything, and replaces the release of this version.
pub(crate) fn run(args: &Args) -> Result<()> {
    let mut progress = Progress::new();
    images::expire_lists(&image::package_cache())?;
    progress.stage("prerequisites", || prerequisites::check(&[Need::Dpkg, Need::Git]))?;
    let arches = args.arch.map_or(Arch::ALL.to_vec(), |arch| vec![arch]);
    // The manual pages are the same for both architectures, so only one build writes them.
    let writer = args.arch.unwrap_or(Arch::NATIVE);
    for &arch in &arches {
        sources::remove_programs_with_older_glibc(arch)?;
        let also: &[&str] = if arch == writer { &[docs::MANUAL_PAGES] } else { &[] };
        image::build_also(&image::Args::vm(arch, args.kernel), also, &mut progress)?;
        if args.flat {
            image::build_also(&image::Args::metal(arch, args.kernel), also, &mut progress)?;
        }
    }
    let programs = image::programs_dir(writer, Profile::Release);
    progress.stage("manual pages", || docs::manual_pages(&programs, writer, &docs::Args { check: false }))?;
    let mut output = args.output.as_ref().map_or_else(default_dir, |dir| dir.join(VERSION));
    if args.flat {
        output.set_file_name(FLAT);
        progress.stage("packages", || {
            pack_flat(&arches, &[Flavor::Vm, Flavor::Metal], writer, &args.sources, &output)
        })?;
    } else {
        progress.stage("packages", || pack(&arches, &args.sources, &output))?;
    }
    progress.print_table();
    println!("{}", output.display());
    Ok(())
}

/// Packs the image, programs and manual pages that have already been built, for tests. It downloads no sources.
pub(crate) fn pack_built() -> Result<()> {
    pack(&[Arch::NATIVE], &Sources::NONE, &default_dir())
}

/// Packs the existing build for tests, with flat file names.
pub(crate) fn pack_built_flat() -> Result<()> {
    pack_flat(&[Arch::NATIVE], &[Flavor::Vm], Arch::NATIVE, &Sources::NONE, &flat_dir())
}

pub(crate) fn flat_dir() -> PathBuf {
    default_dir().with_file_name(FLAT)
}

/// Where the release of this version goes.
pub(crate) fn default_dir() -> PathBuf {
    cargo::target_dir().join("dist").join(VERSION)
}

/// The parts of a release as they were built, and the directory where packages are put together.
struct Parts {
    arch: Arch,
    image: PathBuf,
    programs: PathBuf,
    docs: PathBuf,
    recipes: PathBuf,
    staging: PathBuf,
    /// The release's date, in seconds since 1970.
    date: String,
}

fn pack(arches: &[Arch], sources: &Sources, output: &Path) -> Result<()> {
    replace(output)?;
    for &arch in arches {
        pack_one(arch, &[Flavor::Vm], output)?;
        copy_all(&image::vm_dir(arch), &output.join(arch.release_directory(Flavor::Vm)))?;
    }
    add_sources(arches, &[Flavor::Vm], sources, &output.join(sources::DIR))?;
    sign(output, &images::signing_key(&cargo::target_dir()))
}

fn pack_flat(
    arches: &[Arch],
    flavors: &[Flavor],
    writer: Arch,
    sources: &Sources,
    output: &Path,
) -> Result<()> {
    replace(output)?;
    for &arch in arches {
        pack_one(arch, flavors, output)?;
        flavors.iter().try_for_each(|flavor| flat::add_image(arch, *flavor, writer, output))?;
    }
    add_sources(arches, flavors, sources, output)?;
    sign(output, &images::signing_key(&cargo::target_dir()))
}

fn add_sources(arches: &[Arch], flavors: &[Flavor], sources: &Sources, dir: &Path) -> Result<()> {
    let mut notices = Vec::new();
    for &arch in arches {
        for &flavor in flavors {
            notices.push(Notices::read(&image_dir(arch, flavor))?);
        }
    }
    sources.add_packages(&notices, &image::package_cache(), dir)?;
    sources.add_workspace(dir)
}

/// The date of the last commit, in seconds since 1970.
fn commit_date() -> Result<String> {
    Ok(cargo::output(&mut cargo::git(["log", "-1", "--format=%ct"]))?.trim().to_owned())
}

fn pack_one(arch: Arch, flavors: &[Flavor], output: &Path) -> Result<()> {
    let target = cargo::target_dir();
    let parts = Parts {
        arch,
        image: image::vm_dir(arch),
        programs: image::programs_dir(arch, Profile::Release),
        docs: target.join("docs"),
        recipes: cargo::root().join("images/packages"),
        staging: target.join("dist.new"),
        date: commit_date()?,
    };
    replace(&parts.staging)?;
    let daemons = daemons(&parts)?;
    let rmachine = rmachine(&parts)?;
    for root in [&daemons, &rmachine] {
        debian_package(&parts, root, output)?;
    }
    archive(&parts, &[&daemons, &rmachine], output)?;
    for &flavor in flavors {
        sbom::write(arch, &image_dir(arch, flavor), output, &parts.date)?;
    }
    fs::remove_dir_all(&parts.staging).context("could not remove what the packages were made of")
}

fn image_dir(arch: Arch, flavor: Flavor) -> PathBuf {
    cargo::target_dir().join("image").join(arch.release_directory(flavor))
}

/// Replaces `dir` with an empty directory.
pub(crate) fn replace(dir: &Path) -> Result<()> {
    if dir.exists() {
        fs::remove_dir_all(dir).with_context(|| format!("could not remove {}", dir.display()))?;
    }
    fs::create_dir_all(dir).with_context(|| format!("could not make {}", dir.display()))
}

fn daemons(parts: &Parts) -> Result<PathBuf> {
    let root = parts.staging.join("rmachine-daemons");
    install_file(&parts.programs.join("hostbox"), &root.join("usr/lib/rmachine/hostbox"), 0o755)?;
    install_file(&parts.programs.join("engine-shim"), &root.join("usr/lib/rmachine/engine-shim"), 0o755)?;
    for (name, dir) in PROGRAMS {
        let link = root.join(dir).join(name);
        fs::create_dir_all(root.join(dir))?;
        symlink("../lib/rmachine/hostbox", &link).with_context(|| format!("could not link {name}"))?;
        manual(parts, &root, name)?;
    }
    for unit in ["engine", "kv", "fleet"].map(|name| format!("rmachine-{name}.service")) {
        let recipe = parts.recipes.join("rmachine-daemons").join(&unit);
        install_file(&recipe, &root.join("lib/systemd/system").join(unit), 0o644)?;
    }
    Ok(root)
}

fn rmachine(parts: &Parts) -> Result<PathBuf> {
    let root = parts.staging.join("rmachine");
    install_file(&parts.programs.join("rmachine"), &root.join("usr/bin/rmachine"), 0o755)?;
    let image = root.join("usr/lib/rmachine/image").join(parts.arch.release_directory(Flavor::Vm));
    copy_all(&parts.image, &image)?;
    manual(parts, &root, "rmachine")?;
    site::build(&root.join("usr").join(site::INSTALLED))?;
    Ok(root)
}

/// Installs one program's manual pages and completions below `root`.
fn manual(parts: &Parts, root: &Path, program: &str) -> Result<()> {
    let man = parts.docs.join("man");
    let mut pages: Vec<String> = fs::read_dir(&man)
        .context("there are no manual pages: run `cargo xtask docs`")?
        .filter_map(|entry| entry.ok()?.file_name().into_string().ok())
        .filter(|name| name == &format!("{program}.1") || name.starts_with(&format!("{program}-")))
        .collect();
    pages.sort();
    ensure!(!pages.is_empty(), "{program} has no manual page: run `cargo xtask docs`");
    for page in pages {
        let to = root.join("usr/share/man/man1").join(&page);
        install_file(&man.join(&page), &to, 0o644)?;
        // `--no-name` omits the name and date from the gzip header, so that identical pages give identical files.
        cargo::run(Command::new("gzip").args(["-9", "--no-name"]).arg(&to))?;
    }
    let completions = [
        ("bash", format!("bash/{program}.bash"), format!("bash-completion/completions/{program}")),
        ("zsh", format!("zsh/_{program}"), format!("zsh/vendor-completions/_{program}")),
        ("fish", format!("fish/{program}.fish"), format!("fish/vendor_completions.d/{program}.fish")),
    ];
    for (shell, from, to) in completions {
        let to = root.join("usr/share").join(to);
        install_file(&parts.docs.join("completions").join(from), &to, 0o644)?;
        if ["rmachine", "fleetctl"].contains(&program) {
            // These two programs also complete the names of machines and units, with a script that queries the program.
            let asks = format!("machine/rmachine/src/commands/completion/rmachine.{shell}");
            let script = fs::read_to_string(cargo::root().join(asks))?.replace("rmachine", program);
            fs::write(to, script)?;
        }
    }
    Ok(())
}

fn debian_package(parts: &Parts, root: &Path, output: &Path) -> Result<()> {
    let name = root.file_name().context("a package has a name")?.to_string_lossy().into_owned();
    copyright::write(root, &name, &Notices::read(&parts.image)?)?;
    let recipe = parts.recipes.join(&name);
    let size = installed_kib(root)?;
    let control = fs::read_to_string(recipe.join("control")).context("a package without a recipe")?;
    let arch = parts.arch;
    let qemu = if arch == Arch::Amd64 { "qemu-system-x86" } else { "qemu-system-arm, qemu-efi-aarch64" };
    let control = control.replace("EMULATOR", qemu);
    // For dpkg, only a tilde sorts a pre-release before its release.
    let version = VERSION.replacen('-', "~", 1);
    let head = format!("Version: {version}\nArchitecture: {arch}\nInstalled-Size: {size}\n");
    let control = control.replace("VERSION", &version).replacen("Section:", &format!("{head}Section:"), 1);
    let maintainer = std::env::var(MAINTAINER).unwrap_or_else(|_| "rmachine developers".to_owned());
    let control = control.replace("MAINTAINER", &maintainer);
    let info = root.join("DEBIAN");
    fs::create_dir_all(&info)?;
    fs::write(info.join("control"), control)?;
    if recipe.join("prerm").exists() {
        install_file(&recipe.join("prerm"), &info.join("prerm"), 0o755)?;
    }
    normalize_modes(root)?;
    let package = output.join(format!("{name}_{VERSION}_{arch}.deb"));
    let mut build = Command::new("dpkg-deb");
    build.env("SOURCE_DATE_EPOCH", &parts.date).args(["--root-owner-group", "-Zzstd", "-z12", "--build"]);
    cargo::output(build.arg(root).arg(package)).map(drop)?;
    fs::remove_dir_all(info).context("could not remove the package's own part")
}

/// Returns the installed size in KiB as Debian's policy counts it. Unlike the result of `du`, it does not depend on the
/// filesystem.
fn installed_kib(path: &Path) -> Result<u64> {
    let metadata = fs::symlink_metadata(path)?;
    if !metadata.is_dir() {
        return Ok(metadata.len().div_ceil(1024));
    }
    fs::read_dir(path)?.try_fold(1, |sum, entry| Ok(sum + installed_kib(&entry?.path())?))
}

/// Undoes the effect of the builder's umask.
fn normalize_modes(tree: &Path) -> Result<()> {
    cargo::run(Command::new("chmod").args(["-R", "u=rwX,go=rX,g-s"]).arg(tree))
}

/// Writes the archive for systems without Debian's packages. Users unpack it anywhere and run `bin/rmachine`.
fn archive(parts: &Parts, roots: &[&PathBuf], output: &Path) -> Result<()> {
    let name = format!("rmachine-{VERSION}-linux-{}", parts.arch.uname());
    let tree = parts.staging.join(&name);
    for root in roots {
        copy_all(&root.join("usr"), &tree)?;
    }
    // Keep these files out of the top directory, because the tree is unpacked into a prefix that other programs share.
    for file in ["LICENSE", "README.md"] {
        install_file(&cargo::root().join(file), &tree.join("share/doc/rmachine").join(file), 0o644)?;
    }
    tar(&parts.staging, &name, &parts.date, &output.join(format!("{name}.tar.gz")))
}

/// Packs the directory `name` in `parent` into a compressed archive. The archive is the same on whichever computer it
/// is built.
fn tar(parent: &Path, name: &str, date: &str, file: &Path) -> Result<()> {
    normalize_modes(&parent.join(name))?;
    let mut tar = Command::new("tar");
    tar.args([
        "--sort=name",
        "--owner=0",
        "--group=0",
        "--numeric-owner",
        "--format=gnu",
        "--use-compress-program",
    ]);
    tar.args(["gzip --no-name", "--directory"]).arg(parent).arg(format!("--mtime=@{date}"));
    cargo::run(tar.arg("--create").arg("--file").arg(file).arg(name))
}

pub(crate) fn install_file(from: &Path, to: &Path, mode: u32) -> Result<()> {
    let dir = to.parent().context("a file lies in a directory")?;
    fs::create_dir_all(dir).with_context(|| format!("could not make {}", dir.display()))?;
    fs::copy(from, to).with_context(|| format!("could not copy {}", from.display()))?;
    fs::set_permissions(to, fs::Permissions::from_mode(mode)).context("could not set a file's mode")
}

/// Copies a directory recursively, preserving links. The copies are world-readable, as packaged files are.
pub(crate) fn copy_all(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to).with_context(|| format!("could not make {}", to.display()))?;
    for entry in fs::read_dir(from).with_context(|| format!("could not read {}", from.display()))? {
        let entry = entry?;
        let source = entry.path();
        let copy = to.join(entry.file_name());
        let kind = entry.file_type()?;
        if kind.is_dir() {
            copy_all(&source, &copy)?;
        } else if kind.is_symlink() {
            symlink(fs::read_link(&source)?, &copy)
                .with_context(|| format!("could not link {}", copy.display()))?;
        } else {
            let mode = entry.metadata()?.permissions().mode();
            install_file(&source, &copy, if mode & 0o100 == 0 { 0o644 } else { 0o755 })?;
        }
    }
    Ok(())
}

/// Writes and signs the digests of all files, in the format that `sha256sum --check` reads.
fn sign(output: &Path, key: &Path) -> Result<()> {
    if !key.exists() || key.starts_with(cargo::target_dir()) {
        eprintln!("    signed with this checkout's own key; name a lasting one with RMACHINE_SIGNING_KEY");
    }
    let mut find = Command::new("sh");
    find.current_dir(output).args(["-c", "find * -type f | LC_ALL=C sort | xargs -d '\\n' sha256sum"]);
    let sums = cargo::output(&mut find)?;
    let signer = Signer::at(key)?;
    fs::write(output.join(SUMS), &sums)?;
    fs::write(output.join(format!("{SUMS}.sig")), signer.sign(sums.as_bytes()))?;
    fs::write(output.join("release-key.pem"), signer.public_pem()?).context("could not write the public key")
}
