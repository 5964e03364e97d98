//! Builds one release, and installs it in its output directory completely or not at all.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use ed25519_dalek::SigningKey;
use hostos_api::Arch;
use hostos_api::manifest::{
    DISK_INITRAMFS_FILE, FORMAT, Flavor, MANIFEST_FILE, Manifest, NEW_IDENTITY, ReleaseFile, SIGNATURE_FILE,
};
use install_api::takeover;
use sha2::{Digest, Sha256};

use crate::kernel::{self, Kernel, KernelError};
use crate::last_build::LastBuild;
use crate::notices::{self, Notices};
use crate::package::{self, BASE_SUITE, Lists};
use crate::programs::{Profile, Programs};
use crate::rootfs::{self, Identity, RootError};
use crate::sign::{self, SignError};
use crate::squashfs::Packing;
use crate::tree::{Node, Tree};
use crate::{Progress, Series, drbd, e2fsck, initramfs, loader, revocations, series, squashfs};

/// Returns the kernel arguments for every boot. They send messages to the screen and the serial port, and prevent a
/// hang after a panic. On x86 they skip the timer check, which sometimes fails under emulation. On Arm they cover both
/// kinds of serial port that servers have.
///
/// `noreplace-smp` and `cryptomgr.notests` cut the time to PID 1 by a third on an emulated CPU. Without them, a machine
/// with one CPU would patch every lock prefix out of the kernel and its modules, and the kernel would test all its
/// ciphers.
fn cmdline(arch: Arch) -> &'static str {
    match arch {
        Arch::Amd64 => {
            "console=tty0 console=ttyS0 panic=-1 no_timer_check quiet noreplace-smp cryptomgr.notests"
        }
        _ => "console=tty0 console=ttyS0 console=ttyAMA0 panic=-1 quiet cryptomgr.notests",
    }
}

const KERNEL_FILE: &str = "vmlinuz";
const INITRAMFS_FILE: &str = "initrd.zst";
const PXE_SCRIPT: &str = "boot.ipxe";

/// The generated files that are exempt from the check for licence notices. Every other file that is checked must either
/// come from the recipes directory or be covered by a notice.
const GENERATED: [&str; 6] = [
    PXE_SCRIPT,
    rootfs::MODULE_LIST,
    "usr/lib/build-date",
    "usr/lib/os-release",
    "usr/lib/rmachine/release.pub",
    "usr/lib/rmachine/spare.pub",
];

/// The inputs and the output of a build.
#[derive(Clone, Debug)]
pub struct Options {
    /// The kind of computer that the release is for.
    pub flavor: Flavor,
    /// The recipes: `modules/` and `rootfs/`; this is `images/` of the workspace.
    pub recipes: PathBuf,
    /// The static programs.
    pub programs: Programs,
    /// Where packages are kept between builds.
    pub cache: PathBuf,
    /// The directory of the release; replaced as a whole.
    pub output: PathBuf,
    /// The version of the userland. The release's version also includes the kernel's.
    pub version: String,
    /// The release's date in seconds since 1970. A machine treats any earlier time on its clock as wrong.
    pub date: u32,
    /// The key that signs the manifest. It is generated if it is missing.
    pub signing_key: PathBuf,
}

impl Options {
    /// Returns the default options for `workspace`. Packages are cached in `TARGET/image/cache`, and the release goes
    /// to `TARGET/image/FLAVOR`. The release has the last commit's date. `RMACHINE_SIGNING_KEY` names the signing key;
    /// if the variable is unset, a generated key is used.
    #[must_use]
    pub fn for_workspace(workspace: &Path, target: &Path, flavor: Flavor, programs: Programs) -> Self {
        let image = target.join("image");
        Self {
            flavor,
            recipes: workspace.join("images"),
            programs,
            cache: image.join("cache"),
            output: image.join(Arch::NATIVE.release_directory(flavor)),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            date: commit_date(workspace).unwrap_or(FLOOR),
            signing_key: signing_key(target),
        }
    }

    /// Returns the workspace of the programs. This is the workspace that contains the recipes, or else the workspace
    /// that contains this crate.
    pub(crate) fn workspace(&self) -> PathBuf {
        let is_in_workspace = self.recipes.join("hostbox/Cargo.toml").exists();
        let images = if is_in_workspace { &self.recipes } else { Path::new(env!("CARGO_MANIFEST_DIR")) };
        images.join("..")
    }
}

/// Returns the path of the signing key: the path in `RMACHINE_SIGNING_KEY`, or else this checkout's own key.
#[must_use]
pub fn signing_key(target: &Path) -> PathBuf {
    std::env::var_os(SIGNING_KEY).map_or(target.join("image/signing-key.pem"), PathBuf::from)
}

/// The environment variable that holds the path of the signing key. Two builds are byte-identical only if they use the
/// same key.
const SIGNING_KEY: &str = "RMACHINE_SIGNING_KEY";

/// The fallback release date, 2026-11-01, for a source tree whose commit date is unknown.
const FLOOR: u32 = 1_793_491_200;

fn commit_date(workspace: &Path) -> Option<u32> {
    let shown = Command::new("git")
        .args(["log", "-1", "--format=%ct"])
        .current_dir(workspace)
        .stderr(Stdio::null())
        .output()
        .ok()?;
    String::from_utf8(shown.stdout).ok()?.trim().parse().ok()
}

/// A release that was built.
#[derive(Clone, Debug)]
pub struct Release {
    /// The release's directory.
    pub dir: PathBuf,
    /// The manifest that lists the release's contents.
    pub manifest: Manifest,
    /// The uncompressed size in bytes of each part of the root, largest first.
    pub components: Vec<(String, u64)>,
}

/// Why a release could not be built.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    /// The kernel or another Debian package could not be obtained.
    #[error(transparent)]
    Kernel(#[from] KernelError),
    /// The root could not be assembled.
    #[error(transparent)]
    Root(#[from] RootError),
    /// The stage 1 program or a file of the boot loader could not be read.
    #[error("cannot read {}", path.display())]
    Read {
        /// The path that could not be read.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The signing key is unavailable.
    #[error(transparent)]
    Sign(#[from] SignError),
    /// The root could not be compressed.
    #[error("cannot write the read-only root")]
    Squashfs(#[source] backhand::BackhandError),
    /// The initramfs could not be compressed.
    #[error("cannot compress the initramfs")]
    Compress(#[source] io::Error),
    /// The release cannot be written.
    #[error("cannot write the release to {}", path.display())]
    Write {
        /// The path that could not be written.
        path: PathBuf,
        /// The underlying I/O error, such as a full disk.
        source: io::Error,
    },
}

/// Downloads and unpacks all of Debian's packages that [`build_with`] will need. It does not need the programs, so it
/// can run while they compile.
pub fn fetch(
    cache: &Path,
    flavor: Flavor,
    arch: Arch,
    series: Series,
    progress: Progress<'_>,
) -> Result<(), KernelError> {
    kernel::fetch(flavor, arch, series, cache, progress)?;
    loader::fetch(arch, cache, progress)?;
    e2fsck::fetch(arch, cache, progress)?;
    drbd::fetch(arch, cache, progress)?;
    Ok(())
}

/// Builds the release that `options` describe and replaces the one in `options.output`.
pub fn build(options: &Options, progress: Progress<'_>) -> Result<Release, BuildError> {
    build_with(options, Arch::NATIVE, Series::default(), Profile::Release, progress)
}

/// Builds a release for `arch`, with the newest kernel of `series` and the compression of `profile`.
///
/// If nothing has changed since the last build, returns the existing release.
pub fn build_with(
    options: &Options,
    arch: Arch,
    series: Series,
    profile: Profile,
    progress: Progress<'_>,
) -> Result<Release, BuildError> {
    progress("checking Debian's package lists");
    let mut settings = format!("{arch} {series:?} {profile:?}");
    for suite in [series.suite, loader::SUITE, BASE_SUITE] {
        settings += &package::lists_version(suite, arch.name(), &options.cache).map_err(KernelError::from)?;
    }
    // The key is an input, so it must exist before the inputs are examined.
    sign::load_or_make(&options.signing_key)?;
    let name = format!("{}-{}", arch.release_directory(options.flavor), profile.name());
    let last_build =
        LastBuild::new(options.cache.join(format!("last-build-{name}.json")), options, &settings);
    if let Some(release) = last_build.unchanged_release() {
        progress("the release is up to date");
        return Ok(release);
    }
    let packing = Packing { profile, cache: Some(options.cache.join(format!("blocks-{name}"))) };
    let release = gather_and_assemble(options, arch, series, &packing, progress)?;
    // Without the record, the next build only takes longer.
    let _ = last_build.record(&release);
    Ok(release)
}

fn gather_and_assemble(
    options: &Options,
    arch: Arch,
    series: Series,
    packing: &Packing,
    progress: Progress<'_>,
) -> Result<Release, BuildError> {
    let wanted = kernel::wanted(options.flavor, arch, &options.recipes.join("modules"))?;
    let (kernel, notices) = std::thread::scope(|scope| {
        let notices = scope.spawn(|| notices_of_workspace(&options.workspace(), arch));
        let kernel =
            kernel::take(options.flavor, arch, series, Lists::MayBeOld, &wanted, &options.cache, progress);
        (kernel, notices.join().expect("reading licence files does not panic"))
    });
    let kernel = kernel?;
    let incomplete = |source| BuildError::Write { path: options.output.clone(), source };
    let mut notices = notices.map_err(incomplete)?;
    let packages = loader::fetch(arch, &options.cache, progress).map_err(KernelError::from)?;
    notices.extend(loader::notices(&packages).map_err(incomplete)?);
    let loader = loader::take(packages, arch, packing.profile.zstd_level(), progress)?;
    let packages = e2fsck::fetch(arch, &options.cache, progress).map_err(KernelError::from)?;
    let e2fsck = e2fsck::take(&packages, &mut notices).map_err(incomplete)?;
    let packages = drbd::fetch(arch, &options.cache, progress).map_err(KernelError::from)?;
    let drbd = drbd::take(&packages, arch, &mut notices).map_err(incomplete)?;
    assemble(options, arch, FromDebian { kernel, loader, e2fsck, drbd }, notices, packing, progress)
}

/// What a release takes from Debian's packages.
struct FromDebian {
    kernel: Kernel,
    loader: Vec<(String, Vec<u8>)>,
    e2fsck: Vec<u8>,
    drbd: Vec<(String, Vec<u8>)>,
}

fn notices_of_workspace(workspace: &Path, arch: Arch) -> io::Result<Notices> {
    let mut notices = notices::toolchain::collect(workspace, arch)?;
    notices.extend(notices::crates::collect(workspace, arch)?);
    Ok(notices)
}

/// Performs the deterministic part of [`build`]: the same kernel, programs, recipes, date and key give the same bytes.
fn assemble(
    options: &Options,
    arch: Arch,
    FromDebian { kernel, loader, e2fsck, drbd }: FromDebian,
    mut notices: Notices,
    packing: &Packing,
    progress: Progress<'_>,
) -> Result<Release, BuildError> {
    progress("assembling the root");
    let version = series::with_kernel(&options.version, &kernel.stamp);
    let identity = Identity { version: &version, arch, date: options.date };
    let mut root = rootfs::assemble(&options.recipes.join("rootfs"), &kernel, &options.programs, &identity)?;
    root.file(e2fsck::IN_ROOT, 0o755, e2fsck);
    for (path, bytes) in drbd {
        root.file(&path, 0o755, bytes);
    }
    for (name, bytes) in &loader {
        if let Some(path) = loader::copy_in_root(name) {
            root.file(&path, 0o644, bytes.clone());
        }
    }
    let key = sign::load_or_make(&options.signing_key)?;
    root.file("usr/lib/rmachine/release.pub", 0o644, sign::public_pem(&key)?.into_bytes());
    if let Some(spare) = sign::spare_public_pem(&options.signing_key)? {
        root.file("usr/lib/rmachine/spare.pub", 0o644, spare.into_bytes());
    }
    let path = &options.programs.stage1;
    let stage1 = fs::read(path).map_err(|source| BuildError::Read { path: path.clone(), source })?;
    let files = loader.into_iter().chain([(PXE_SCRIPT.to_owned(), pxe_script(arch).into_bytes())]).collect();
    notices.extend(kernel.notices.clone());
    check_notices(&notices, &root, &files, &options.recipes.join("rootfs"))
        .and_then(|()| revocations::check(&files))
        .map_err(|source| BuildError::Write { path: options.output.clone(), source })?;
    let mut manifest = Manifest {
        format: FORMAT,
        version,
        flavor: options.flavor,
        kernel_version: kernel.release.clone(),
        cmdline: cmdline(arch).to_owned(),
        kernel: KERNEL_FILE.to_owned(),
        initramfs: INITRAMFS_FILE.to_owned(),
        files: BTreeMap::new(),
        features: vec![
            NEW_IDENTITY.to_owned(),
            hostos_api::shares::FEATURE.to_owned(),
            kube_core::layout::IMAGE_FEATURE.to_owned(),
            boot_disk::root_drive::FEATURE.to_owned(),
            boot_disk::GUEST_AGENT_FEATURE.to_owned(),
            sleep_core::FEATURE.to_owned(),
            install_api::IMAGE_FEATURE.to_owned(),
            install_api::DELETION_FEATURE.to_owned(),
            takeover::IMAGE_FEATURE.to_owned(),
            cluster_core::joining::IMAGE_FEATURE.to_owned(),
        ],
    };
    manifest.set_arch(arch);
    finish(
        Parts { manifest, files, root, date: options.date, stage1, kernel, notices },
        &options.output,
        &key,
        packing,
        progress,
    )
}

/// Fails if the root or the release has a file that is neither ours nor covered by a notice.
fn check_notices(
    notices: &Notices,
    root: &Tree,
    files: &BTreeMap<String, Vec<u8>>,
    recipes: &Path,
) -> io::Result<()> {
    let in_root = root.iter().filter(|(_, entry)| matches!(entry.node, Node::File(_))).map(|(path, _)| path);
    let all = in_root.chain(files.keys().map(String::as_str));
    notices.check_covers(all.filter(|path| !GENERATED.contains(path) && !recipes.join(path).exists()))
}

/// A release before it is compressed.
pub(crate) struct Parts {
    /// The manifest, still without its list of files.
    pub(crate) manifest: Manifest,
    /// The finished files by name. The kernel, initramfs and notices are added later, replacing any files of the same
    /// name.
    pub(crate) files: BTreeMap<String, Vec<u8>>,
    pub(crate) root: Tree,
    pub(crate) date: u32,
    pub(crate) stage1: Vec<u8>,
    pub(crate) kernel: Kernel,
    /// The notices of the whole release, including its kernel.
    pub(crate) notices: Notices,
}

/// Compresses and signs a release, and replaces the release in `output` with it.
pub(crate) fn finish(
    parts: Parts,
    output: &Path,
    key: &SigningKey,
    packing: &Packing,
    progress: Progress<'_>,
) -> Result<Release, BuildError> {
    let Parts { mut manifest, mut files, mut root, date, stage1, kernel, notices } = parts;
    root.file(notices::IN_ROOT, 0o644, notices.to_text().into_bytes());
    files.extend(notices.files().map_err(|source| BuildError::Write { path: output.to_owned(), source })?);
    let components = components(&root);
    progress("compressing the root");
    let root = squashfs::write(&root, date, packing).map_err(BuildError::Squashfs)?;
    progress("compressing the initramfs");
    let level = packing.profile.zstd_level();
    let initramfs = initramfs::with_root(&kernel, &stage1, root, level).map_err(BuildError::Compress)?;
    let for_disks = initramfs::for_disks(&kernel, &stage1, level).map_err(BuildError::Compress)?;
    // An older release that only gets a new kernel does not have the feature.
    if manifest.features.iter().any(|feature| feature == takeover::IMAGE_FEATURE) {
        let program = zstd::bulk::compress(&stage1, level).map_err(BuildError::Compress)?;
        let drivers = serde_json::to_vec(&kernel.drivers()).expect("names are plain JSON");
        files.extend([
            (takeover::KEXEC_FILE.to_owned(), program),
            (takeover::DRIVERS_FILE.to_owned(), drivers),
        ]);
    }
    files.extend([
        (manifest.kernel.clone(), kernel.image),
        (manifest.initramfs.clone(), initramfs),
        (DISK_INITRAMFS_FILE.to_owned(), for_disks),
    ]);
    manifest.files = files.iter().map(|(name, bytes)| (name.clone(), describe(bytes))).collect();
    progress("writing the release");
    write(output, &files, &manifest, key)
        .map_err(|source| BuildError::Write { path: output.to_owned(), source })?;
    Ok(Release { dir: output.to_owned(), manifest, components })
}

/// Returns the uncompressed size of each part of the root, largest first. Each program is a separate part. The rest of
/// the root forms three parts: kernel modules, firmware, and all other files.
fn components(root: &Tree) -> Vec<(String, u64)> {
    let mut sizes: BTreeMap<&str, u64> = BTreeMap::new();
    for (path, entry) in root.iter() {
        let Node::File(content) = &entry.node else { continue };
        let part = if path.starts_with("usr/lib/modules/") {
            "kernel modules"
        } else if path.starts_with("usr/lib/firmware/") {
            "firmware"
        } else if path.starts_with("usr/bin/") {
            path
        } else {
            "files"
        };
        *sizes.entry(part).or_default() += content.len() as u64;
    }
    let mut parts: Vec<_> = sizes.into_iter().map(|(part, size)| (part.to_owned(), size)).collect();
    parts.sort_by_key(|(_, size)| std::cmp::Reverse(*size));
    parts
}

/// Renders the iPXE script. It finds the other files beside itself, so a release's directory is also a PXE tree.
fn pxe_script(arch: Arch) -> String {
    let cmdline = cmdline(arch);
    format!(
        "#!ipxe\n# Set rmachine-args before chaining here, for example to ignition.config.url=URL.\n\
         kernel {KERNEL_FILE} initrd={INITRAMFS_FILE} {cmdline} ${{rmachine-args}}\n\
         initrd --name {INITRAMFS_FILE} {INITRAMFS_FILE}\nboot\n"
    )
}

pub(crate) fn describe(bytes: &[u8]) -> ReleaseFile {
    ReleaseFile { sha256: hex::encode(Sha256::digest(bytes)), size: bytes.len() as u64 }
}

fn write(
    output: &Path,
    contents: &BTreeMap<String, Vec<u8>>,
    manifest: &Manifest,
    key: &SigningKey,
) -> io::Result<()> {
    let parent = output.parent().unwrap_or(Path::new("."));
    fs::create_dir_all(parent)?;
    let fresh = tempfile::Builder::new().prefix(".release-").tempdir_in(parent)?;
    for (name, bytes) in contents {
        write_file(&fresh.path().join(name), bytes)?;
    }
    let mut text = serde_json::to_vec_pretty(manifest)?;
    text.push(b'\n');
    write_file(&fresh.path().join(MANIFEST_FILE), &text)?;
    write_file(&fresh.path().join(SIGNATURE_FILE), sign::signature(key, &text).as_bytes())?;
    replace(&fresh.keep(), output)
}

/// Replaces `output` with `fresh`. A reader sees the old or the new directory, or for an instant neither.
fn replace(fresh: &Path, output: &Path) -> io::Result<()> {
    fs::set_permissions(fresh, fs::Permissions::from_mode(0o755))?;
    if output.exists() {
        let old = output.with_extension("old");
        let _ = fs::remove_dir_all(&old);
        fs::rename(output, &old)?;
        fs::rename(fresh, output)?;
        return fs::remove_dir_all(&old);
    }
    fs::rename(fresh, output)
}

fn write_file(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = File::create(path)?;
    // Whatever the umask: packages and web servers take the files as they are.
    file.set_permissions(fs::Permissions::from_mode(0o644))?;
    file.write_all(bytes)?;
    file.sync_all()
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::modules::Module;
    use crate::notices::{Component, Part};

    pub(crate) fn notice(part: Part, name: &str, paths: &[&str]) -> Notices {
        let mut notices = Notices::default();
        let files = vec![("LICENSE".to_owned(), format!("Terms of {name}"))];
        notices.add(Component::new(part, name, "1", None).covering(paths), files).unwrap();
        notices
    }

    pub(crate) fn module(name: &str) -> Module {
        Module {
            name: name.to_owned(),
            path: format!("kernel/{name}.ko"),
            content: name.repeat(5000).into_bytes(),
            ..Module::default()
        }
    }

    pub(crate) fn kernel() -> Kernel {
        Kernel {
            release: "6.1.0-test".into(),
            stamp: "6.1.9.1.20261216".into(),
            image: vec![7; 100_000],
            list: "[root]\nloop\n".into(),
            root: vec![module("loop"), module("squashfs")],
            trial: vec![module("softdog")],
            disk: vec![module("virtio_blk")],
            early: vec![module("virtio_net")],
            late: vec![module("bridge")],
            idle: vec![module("veth")],
            devices: vec![module("ena")],
            spare: Vec::new(),
            firmware: BTreeMap::new(),
            microcode: Vec::new(),
            notices: notice(Part::Kernel, "linux", &["usr/lib/modules"]),
            built_in: "kernel/fs/binfmt_script.ko\n".to_owned(),
        }
    }

    /// Creates a build's inputs in `dir`, writing `files` in the given order, and returns its options.
    pub(crate) fn options(dir: &Path, key: &Path, files: &[&str]) -> Options {
        let program = |name: &str, text: &str| {
            let path = dir.join(name);
            // A separate process writes the file. If the test process wrote it, a child of another test could inherit
            // the open file, and the program could not be started.
            let script = r#"printf %s "$0" >"$1""#;
            assert!(Command::new("sh").args(["-c", script, text]).arg(&path).status().unwrap().success());
            fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
            path
        };
        for file in files {
            let path = dir.join("images/rootfs").join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, *file).unwrap();
        }
        let programs = Programs {
            stage1: program("stage1", "first"),
            hostbox: program("hostbox", "#!/bin/sh\nprintf 'ls\\ncat\\n'\n"),
            engine_shim: Some(program("shim", "between")),
        };
        Options {
            recipes: dir.join("images"),
            date: 1_700_000_000,
            version: "1.2.3".into(),
            signing_key: key.to_owned(),
            ..Options::for_workspace(dir, &dir.join("target"), Flavor::Vm, programs)
        }
    }

    pub(crate) fn assembled(options: &Options, kernel: Kernel) -> Result<Release, BuildError> {
        with_loader(options, kernel, "loader", b"grub".to_vec())
    }

    fn with_loader(
        options: &Options,
        kernel: Kernel,
        name: &str,
        file: Vec<u8>,
    ) -> Result<Release, BuildError> {
        let loader = vec![(name.to_owned(), file)];
        let notices =
            notice(Part::Programs, "the rest", &["usr/bin", "usr/share", "usr/lib/rmachine/loader", name]);
        assemble(
            options,
            Arch::NATIVE,
            FromDebian { kernel, loader, e2fsck: b"checker".to_vec(), drbd: Vec::new() },
            notices,
            &Packing::default(),
            &|_| {},
        )
    }

    #[test]
    fn two_builds_in_two_places_give_the_same_bytes() {
        let one = tempfile::tempdir().unwrap();
        let other = tempfile::tempdir().unwrap();
        let key = one.path().join("key.pem");
        let first = options(one.path(), &key, &["etc/passwd", "etc/shadow", "usr/lib/a"]);
        let second = options(other.path(), &key, &["usr/lib/a", "etc/shadow", "etc/passwd"]);
        let first = assembled(&first, kernel()).unwrap();
        let second = assembled(&second, kernel()).unwrap();
        assert!(first.manifest.features.contains(&format!("arch={}", Arch::NATIVE)));
        let mut names: Vec<_> = first.manifest.files.keys().map(String::as_str).collect();
        assert_eq!(
            names,
            [
                notices::TEXT_FILE,
                PXE_SCRIPT,
                notices::LIST_FILE,
                takeover::DRIVERS_FILE,
                DISK_INITRAMFS_FILE,
                INITRAMFS_FILE,
                takeover::KEXEC_FILE,
                "loader",
                KERNEL_FILE
            ]
        );
        let initramfs = fs::read(first.dir.join(INITRAMFS_FILE)).unwrap();
        assert!(initramfs[hostos_api::manifest::ROOT_OFFSET as usize..].starts_with(b"hsqs"));
        names.extend([MANIFEST_FILE, SIGNATURE_FILE]);
        for name in names {
            let read = |release: &Release| fs::read(release.dir.join(name)).unwrap();
            assert!(read(&first) == read(&second), "{name} differs");
        }
        let public = sign::public_pem(&sign::load_or_make(&key).unwrap()).unwrap();
        assert_eq!(crate::verify(&second.dir, &public).unwrap(), second.manifest);
    }

    #[test]
    fn nothing_ships_without_a_notice() {
        let dir = tempfile::tempdir().unwrap();
        let options = options(dir.path(), &dir.path().join("key.pem"), &["etc/passwd"]);
        let firmware = [("nic.bin".to_owned(), vec![1])].into();
        let error = assembled(&options, Kernel { firmware, ..kernel() }).unwrap_err();
        assert!(format!("{error:?}").contains("usr/lib/firmware/nic.bin has no licence notice"), "{error:?}");
        assert!(!options.output.exists());

        let files = [("ipxe.efi".to_owned(), vec![1])].into();
        let error = check_notices(&kernel().notices, &Tree::default(), &files, &options.recipes).unwrap_err();
        assert!(error.to_string().starts_with("ipxe.efi has no licence notice"), "{error}");
    }

    #[test]
    fn a_revoked_boot_loader_does_not_ship() {
        let dir = tempfile::tempdir().unwrap();
        let options = options(dir.path(), &dir.path().join("key.pem"), &["etc/passwd"]);
        let build = |name, components| {
            let file = zstd::bulk::compress(&boot_disk::testing::efi_program(components), 1).unwrap();
            with_loader(&options, kernel(), name, file)
        };
        for (name, components, message) in [
            ("grub-efi.zst", "grub,5\ngrub.debian,5\n", "grub-efi.zst has generation 5 of `grub`"),
            ("grub-net-efi.zst", "grub,6\n", "grub-net-efi.zst has generation 6 of `grub`"),
            ("shim-efi.zst", "shim,3\n", "shim-efi.zst has generation 3 of `shim`"),
            ("shim-efi.zst", "", "shim-efi.zst has no SBAT section"),
        ] {
            let error = build(name, components).unwrap_err();
            assert!(format!("{error:?}").contains(message) && !options.output.exists(), "{error:?}");
        }
        build("grub-efi.zst", "grub,99\n").unwrap();
    }

    #[test]
    fn each_architecture_has_its_serial_port_last() {
        for arch in Arch::ALL {
            let last = cmdline(arch).rsplit(' ').find_map(|word| word.strip_prefix("console="));
            assert_eq!(last, Some(arch.console()));
        }
    }

    #[test]
    fn the_script_for_ipxe_names_the_files_beside_it() {
        let script = pxe_script(Arch::Amd64);
        assert!(script.starts_with("#!ipxe\n"));
        assert!(script.contains("kernel vmlinuz initrd=initrd.zst console=tty0 console=ttyS0"));
        assert!(script.contains("initrd --name initrd.zst initrd.zst\nboot\n"));
    }
}
