//! Chooses the image that a new machine boots, and finds that image.

pub(crate) mod from_source;

use std::collections::BTreeMap;
use std::io::{IsTerminal as _, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use hostos_api::Arch;
use hostos_api::manifest::{Flavor, MANIFEST_FILE, Manifest, SIGNATURE_FILE};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::tasks::runtime;
use machine_release::{Origin, PublicKey, ReleaseError};
use machine_store::Image;
use update_core::Version;

use crate::kernel_age::Kernel;

/// This program's version. Images of the same version are preferred.
const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The `release` value in a cluster's file that stands for this program's default release.
pub(crate) const CURRENT: &str = "current";
/// The variable that names the web server with releases, each in a directory named by its version.
const SERVER: &str = "RMACHINE_RELEASE_URL";
/// The variable with the public key that verifies releases, as a path or as text.
const KEY: &str = "RMACHINE_RELEASE_KEY";
/// The key of this program's publisher.
const BUILT_IN_KEY: Option<&str> = option_env!("RMACHINE_RELEASE_KEY");
/// How long to wait for another rmachine that fetches an image.
const FETCH_LIMIT: Duration = Duration::from_secs(1800);

/// Chooses the image for a new machine. `wanted` is a directory or the id of a stored image. Without it, the order is:
/// `RMACHINE_IMAGE`, the image that came with this program or its stored rebuild with a newer kernel, this version's
/// image in the store or at `RMACHINE_RELEASE_URL`,
/// and the newest stored image. `arch` defaults to the architecture of an image that the user
/// named, or else to the workstation's.
pub(crate) fn choose(context: &Context, wanted: Option<&str>, arch: Option<Arch>) -> Result<Image, Failure> {
    hold(find(context, wanted, arch)?, arch)
}

/// Chooses an image as [`choose`] does, but for real computers. The image has the flavor `metal`, unless `wanted` names
/// an image of another flavor.
pub(crate) fn choose_metal(
    context: &Context,
    wanted: Option<&str>,
    arch: Option<Arch>,
) -> Result<Image, Failure> {
    match wanted {
        Some(_) => choose(context, wanted, arch),
        None => hold(find_metal(context, arch)?, arch),
    }
}

/// Returns the image that a cluster file's `release` names. The value is [`CURRENT`], a directory, an id or a version.
/// A version's image is downloaded if necessary.
pub(crate) fn of_release(
    context: &Context,
    release: &str,
    flavor: Flavor,
    arch: Option<Arch>,
) -> Result<Image, Failure> {
    if release == CURRENT {
        return if flavor == Flavor::Vm {
            choose(context, None, arch)
        } else {
            choose_metal(context, None, arch)
        };
    }
    let images = Image::list(&context.store)?;
    if release.contains('/') || images.iter().any(|image| image.id == release) {
        return choose(context, Some(release), arch);
    }
    let arch = arch.unwrap_or(Arch::NATIVE);
    let fits = |image: &&Image| image.manifest.flavor == flavor && image.manifest.check_arch(arch).is_ok();
    if let Some(image) = images.iter().filter(fits).rfind(|image| has_version(image, release)) {
        return choose(context, Some(&image.id), Some(arch));
    }
    if release == VERSION {
        let own = of_release(context, CURRENT, flavor, Some(arch))?;
        if has_version(&own, release) {
            return Ok(own);
        }
    }
    let directory = arch.release_directory(flavor);
    let server = server().ok_or_else(|| {
        Failure::new(format!("there is no `{directory}` image of release {release}"))
            .hint(format!("add it with `rmachine image add DIR`, or set {SERVER}"))
    })?;
    hold(fetch(context, &machine_release::image_url(&server, release, &directory), Some(arch))?, Some(arch))
}

/// Chooses the image that computers boot as the installer, as [`choose_metal`] does. Fails if the image has no
/// installer or no signature, because the installer checks its own signature before it installs.
pub(crate) fn choose_installer(
    context: &Context,
    wanted: Option<&str>,
    arch: Option<Arch>,
) -> Result<Image, Failure> {
    let image = choose_metal(context, wanted, arch)?;
    if !image.manifest.features.iter().any(|feature| feature == install_api::IMAGE_FEATURE) {
        return Err(
            Failure::new(format!("the image {} has no installer", image.id)).hint("use a newer image")
        );
    }
    if !image.dir.join(SIGNATURE_FILE).exists() {
        return Err(Failure::new(format!(
            "the image {} has no signature, so computers would refuse it",
            image.id
        ))
        .hint(format!("remove it with `rmachine image rm`, and add it again with its {SIGNATURE_FILE}")));
    }
    Ok(image)
}

fn hold(image: Image, arch: Option<Arch>) -> Result<Image, Failure> {
    check_arch(&image.manifest, arch)?;
    // Hold a shared lock until this process ends. `prune` then spares the image while no record names it yet, or while
    // `pxe serve` serves it.
    if let Ok(manifest) = std::fs::File::open(image.dir.join(MANIFEST_FILE))
        && manifest.try_lock_shared().is_ok()
    {
        std::mem::forget(manifest);
    }
    Ok(image)
}

/// Returns the architecture of an image. Fails if this program does not know that architecture.
pub(crate) fn arch_of(image: &Image) -> Result<Arch, Failure> {
    check_arch(&image.manifest, None)
}

/// Returns the architecture of a release. Fails if `needed` is given and differs from it.
fn check_arch(manifest: &Manifest, needed: Option<Arch>) -> Result<Arch, Failure> {
    let arch = needed.or(Arch::from_name(manifest.arch_name())).unwrap_or(Arch::NATIVE);
    match manifest.check_arch(arch) {
        Ok(()) => Ok(arch),
        Err(error) => Err(Failure::new(error.to_string()).hint(format!("use an image for {arch}"))),
    }
}

/// Returns whether an image has this version. A version without a kernel suffix matches all builds of that version.
pub(crate) fn has_version(image: &Image, version: &str) -> bool {
    image.manifest.version == version || image.manifest.version.split('+').next() == Some(version)
}

/// Returns whether the image is in use by another running rmachine. A process locks the manifest of the image that it
/// has chosen.
pub(crate) fn is_held(image: &Image) -> bool {
    let manifest = std::fs::File::open(image.dir.join(MANIFEST_FILE));
    manifest.is_ok_and(|file| matches!(file.try_lock(), Err(std::fs::TryLockError::WouldBlock)))
}

/// Returns the ids of the stored images that are the default for new machines and have no other source: if such an
/// image were removed, it could not be copied or downloaded again.
pub(crate) fn only_copies_for_new_machines(images: &[Image]) -> Vec<String> {
    let program = std::env::current_exe().ok();
    let only_copy = |arch| match from_environment() {
        Some(wanted) => by_prefix(images, &wanted, arch),
        None if came_with(program.as_deref(), arch).is_some() || server().is_some() => None,
        None => newest_usable(images, Some(VERSION), arch).or(newest_usable(images, None, arch)),
    };
    let only_metal_copy = |arch: Arch| {
        if supplied(program.as_deref(), &arch.release_directory(Flavor::Metal)).is_some()
            || server().is_some()
        {
            return None;
        }
        own_metal(images, arch)
    };
    let rebuild = |arch: Arch, flavor| {
        with_newer_kernel(images, &peek(&supplied(program.as_deref(), &arch.release_directory(flavor))?)?)
    };
    let copies = Arch::ALL.into_iter().flat_map(|arch| {
        [only_copy(arch), only_metal_copy(arch), rebuild(arch, Flavor::Vm), rebuild(arch, Flavor::Metal)]
    });
    copies.flatten().map(|image| image.id.clone()).collect()
}

/// Returns whether [`choose`] has a default image for `arch` that needs no download. Unless `RMACHINE_IMAGE` selects
/// the image, it must have this program's version.
pub(crate) fn is_at_hand(context: &Context, arch: Arch) -> bool {
    let images = Image::list(&context.store).unwrap_or_default();
    match from_environment() {
        Some(wanted) => {
            let dir = Path::new(&wanted);
            peek(dir).is_some_and(|manifest| manifest.check_arch(arch).is_ok())
                || sibling(dir, arch).is_some()
                || by_prefix(&images, &wanted, arch).is_some()
        }
        None => {
            came_with(std::env::current_exe().ok().as_deref(), arch).is_some()
                || newest_usable(&images, Some(VERSION), arch).is_some()
        }
    }
}

/// Returns the images that the `--image` flags name, by architecture. Fails if two images have the same architecture.
pub(crate) fn one_of_each(context: &Context, wanted: &[String]) -> Result<BTreeMap<Arch, Image>, Failure> {
    let mut images = BTreeMap::new();
    for wanted in wanted {
        let image = choose(context, Some(wanted), None)?;
        let arch = arch_of(&image)?;
        if images.insert(arch, image).is_some() {
            return Err(Failure::new(format!("`--image` names two images for {arch}")).code(2));
        }
    }
    Ok(images)
}

fn from_environment() -> Option<String> {
    std::env::var("RMACHINE_IMAGE").ok().filter(|value| !value.is_empty())
}

/// Returns the last of `images` that has this architecture and whose id begins with `prefix`.
fn by_prefix<'a>(images: &'a [Image], prefix: &str, arch: Arch) -> Option<&'a Image> {
    images.iter().rfind(|image| image.id.starts_with(prefix) && image.manifest.check_arch(arch).is_ok())
}

/// Returns the last of `images` that has this architecture. If `version` is given, the image must have that version
/// too. Images for virtual machines are preferred, so that adding a `metal` image for a real computer does not change
/// what virtual machines boot.
fn newest_usable<'a>(images: &'a [Image], version: Option<&str>, arch: Arch) -> Option<&'a Image> {
    let usable = images.iter().filter(|image| image.manifest.check_arch(arch).is_ok());
    let fitting = usable.filter(|image| version.is_none_or(|version| has_version(image, version)));
    fitting.max_by_key(|image| image.manifest.flavor == Flavor::Vm)
}

/// Returns the last of `images` that is for real computers of this architecture, and has this program's version.
fn own_metal(images: &[Image], arch: Arch) -> Option<&Image> {
    let mut metal = images.iter().filter(|image| image.manifest.flavor == Flavor::Metal);
    metal.rfind(|image| image.manifest.check_arch(arch).is_ok() && has_version(image, VERSION))
}

/// Reads the manifest in a directory. Errors are ignored here, since the store reports them later.
fn peek(dir: &Path) -> Option<Manifest> {
    serde_json::from_str(&text_input::read(dir.join(MANIFEST_FILE)).ok()?).ok()
}

/// Looks next to `dir` for a release for `arch`, if `dir` holds a release for another architecture. For example, it
/// finds `vm-arm64` next to `vm`.
fn sibling(dir: &Path, arch: Arch) -> Option<PathBuf> {
    let other = peek(dir).filter(|manifest| manifest.check_arch(arch).is_err())?;
    Some(dir.with_file_name(arch.release_directory(other.flavor))).filter(|dir| peek(dir).is_some())
}

/// Returns the image that a directory, an id or a version stands for. A version may have one image for each
/// architecture.
fn named(context: &Context, wanted: &str, arch: Option<Arch>) -> Result<Image, Failure> {
    let dir = Path::new(wanted);
    if wanted.contains('/') || dir.join(MANIFEST_FILE).exists() {
        peek(dir).map(|manifest| check_arch(&manifest, arch)).transpose()?;
        return Ok(Image::add(&context.store, dir)?);
    }
    let images = Image::list(&context.store)?;
    let fitting = by_prefix(&images, wanted, arch.unwrap_or(Arch::NATIVE));
    Ok(Image::find(&context.store, fitting.map_or(wanted, |image| &image.id))?)
}

fn find(context: &Context, wanted: Option<&str>, arch: Option<Arch>) -> Result<Image, Failure> {
    if let Some(wanted) = wanted {
        return named(context, wanted, arch);
    }
    if let Some(wanted) = from_environment() {
        return match arch.and_then(|arch| sibling(Path::new(&wanted), arch)) {
            Some(dir) => Ok(Image::add(&context.store, &dir)?),
            None => named(context, &wanted, arch),
        };
    }
    let arch = arch.unwrap_or(Arch::NATIVE);
    if let Some(dir) = came_with(std::env::current_exe().ok().as_deref(), arch) {
        return add_supplied(context, &dir);
    }
    let images = Image::list(&context.store)?;
    if let Some(same) = newest_usable(&images, Some(VERSION), arch) {
        from_source::warn_if_of_other_commit(context, same);
        return Ok(Image::find(&context.store, &same.id)?);
    }
    if let Some(server) = server() {
        return fetch(context, &of_own_version(&server, arch), Some(arch));
    }
    if let Some(newest) = newest_usable(&images, None, arch) {
        return Ok(Image::find(&context.store, &newest.id)?);
    }
    from_source::offer(context, arch)
}

fn find_metal(context: &Context, arch: Option<Arch>) -> Result<Image, Failure> {
    let directory = arch.unwrap_or(Arch::NATIVE).release_directory(Flavor::Metal);
    if let Some(wanted) = from_environment() {
        let image = named(context, &wanted, None)?;
        if image.manifest.flavor == Flavor::Metal && check_arch(&image.manifest, arch).is_ok() {
            return Ok(image);
        }
        let beside = Path::new(&wanted).with_file_name(&directory);
        if peek(Path::new(&wanted)).is_some() && peek(&beside).is_some() {
            return Ok(Image::add(&context.store, &beside)?);
        }
    }
    let arch = arch.unwrap_or(Arch::NATIVE);
    if let Some(dir) = supplied(std::env::current_exe().ok().as_deref(), &directory) {
        return add_supplied(context, &dir);
    }
    if let Some(same) = own_metal(&Image::list(&context.store)?, arch) {
        from_source::warn_if_of_other_commit(context, same);
        return Ok(Image::find(&context.store, &same.id)?);
    }
    if let Some(server) = server() {
        return fetch(context, &machine_release::image_url(&server, VERSION, &directory), Some(arch));
    }
    let option = if arch == Arch::NATIVE { String::new() } else { format!(" --arch {arch}") };
    Err(Failure::new(format!("there is no `metal` image of this version for {arch}, which real computers need"))
        .hint(format!(
            "build it with `rmachine image build --flavor metal{option}`, or add one with `rmachine image add DIR`"
        ))
        .code(Failure::CHECK_FAILED))
}

/// Adds a release that came with this program to the store, and returns it or its rebuild with a newer kernel.
fn add_supplied(context: &Context, dir: &Path) -> Result<Image, Failure> {
    // A program that was built with plain cargo has no built-in key, so it cannot check who published the image.
    if let Some(built_in) = BUILT_IN_KEY {
        check_signature(dir, &PublicKey::parse(built_in).into_iter().chain(key()).collect::<Vec<_>>())?;
    }
    let own = Image::add(&context.store, dir)?;
    let images = Image::list(&context.store)?;
    let Some(newer) = with_newer_kernel(&images, &own.manifest) else { return Ok(own) };
    from_source::warn_if_of_other_commit(context, newer);
    Ok(Image::find(&context.store, &newer.id)?)
}

/// Returns the newest of `images` that is the same release as `own`, but with a later kernel of the same series.
fn with_newer_kernel<'a>(images: &'a [Image], own: &Manifest) -> Option<&'a Image> {
    let kind = |manifest: &Manifest| {
        let kernel = Kernel::of(&manifest.version)?.version;
        let release = manifest.version.split('+').next()?.to_owned();
        Some((
            release,
            kernel.rsplit_once('.')?.0.to_owned(),
            manifest.flavor,
            manifest.arch_name().to_owned(),
        ))
    };
    let version = |manifest: &Manifest| manifest.version.parse::<Version>().ok();
    let own_kind = kind(own)?;
    let rebuilds = images.iter().filter(|image| kind(&image.manifest).as_ref() == Some(&own_kind));
    rebuilds
        .max_by_key(|image| version(&image.manifest))
        .filter(|image| version(&image.manifest) > version(own))
}

/// Checks that the image in `dir` is signed by one of `keys`. This check applies to images that the user did not name
/// explicitly.
fn check_signature(dir: &Path, keys: &[PublicKey]) -> Result<(), Failure> {
    let path = dir.join(MANIFEST_FILE);
    let manifest = std::fs::read(&path)
        .map_err(|error| Failure::because(format!("could not read {}", path.display()), &error))?;
    if PublicKey::any_signed(keys, &manifest, &std::fs::read(dir.join(SIGNATURE_FILE)).unwrap_or_default()) {
        return Ok(());
    }
    let dir = dir.display();
    Err(Failure::new(format!("the image in {dir} is not signed by the publisher of this rmachine"))
        .hint(format!("install rmachine again; if you trust that image, set RMACHINE_IMAGE={dir}")))
}

/// Returns the URL of the release server, if one is set or built in. An empty variable disables the built-in URL.
pub(crate) fn server() -> Option<String> {
    // The publisher has no image of a development version.
    let publisher = if VERSION.ends_with("-dev") { None } else { Origin::built_in(BUILT_IN_KEY) };
    let built_in = publisher.map(|origin| origin.server.to_owned());
    std::env::var(SERVER).ok().or(built_in).filter(|value| !value.is_empty())
}

/// Returns the URL of this version's image on a server.
pub(crate) fn of_own_version(server: &str, arch: Arch) -> String {
    machine_release::image_url(server, VERSION, &arch.release_directory(Flavor::Vm))
}

/// Downloads the release at this URL, verifies its signature and architecture, and adds it to the store.
pub(crate) fn fetch(context: &Context, url: &str, arch: Option<Arch>) -> Result<Image, Failure> {
    let key = key()?;
    let _lock = context.store.lock_downloads(FETCH_LIMIT, &|| context.cancel().is_cancelled())?;
    // All attempts use the same directory, so that an interrupted download can be resumed.
    let dir = context.store.downloads();
    context.store.make_dir(&dir)?;
    let cancelled = async {
        while !context.cancel().is_cancelled() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    eprintln!("fetching the image from {url}");
    let fits = |manifest: &Manifest| check_arch(manifest, arch).is_ok();
    let fetched = runtime()?.block_on(async {
        tokio::select! {
            fetched = machine_release::fetch_if(url, &key, &dir, &show, &fits) => Some(fetched),
            () = cancelled => None,
        }
    });
    if std::io::stderr().is_terminal() {
        eprintln!();
    }
    match fetched {
        None => Err(Failure::new("interrupted")
            .hint("run the same command again to resume the download")
            .code(130)),
        Some(Err(error)) => Err(Failure::because("could not fetch the image", &error).hint(advice(&error))),
        Some(Ok(manifest)) => {
            check_arch(&manifest, arch)?;
            let image = Image::add(&context.store, &dir)?;
            // The store now has a copy, so the downloaded files would only take up space.
            let _ = std::fs::remove_dir_all(&dir);
            Ok(image)
        }
    }
}

fn show(done: u64, total: u64) {
    let mut stderr = std::io::stderr();
    if stderr.is_terminal() {
        let _ = write!(stderr, "\r{:.1} of {:.1} MB", done as f64 / 1e6, total as f64 / 1e6);
    }
}

fn advice(error: &ReleaseError) -> &'static str {
    match error {
        ReleaseError::Refused { .. } | ReleaseError::NotARelease { .. } => {
            "name the directory that holds a release's manifest.json"
        }
        ReleaseError::Signature(_) => {
            "if you trust that server, name its public key with RMACHINE_RELEASE_KEY (a file in PEM)"
        }
        ReleaseError::Unreachable { .. } => "run the same command again to resume the download",
        _ => "",
    }
}

fn key() -> Result<PublicKey, Failure> {
    let named = std::env::var(KEY).ok().filter(|value| !value.is_empty());
    let built_in = BUILT_IN_KEY.or(Origin::built_in(None).map(|origin| origin.key));
    let Some(text) = named.or_else(|| built_in.map(str::to_owned)) else {
        return Err(Failure::new("this rmachine knows no key to check a downloaded image with")
            .hint(format!("name the public key of the server's releases with {KEY} (a file in PEM)")));
    };
    let in_file = Path::new(&text).is_file();
    let text = if in_file {
        let failed = |error| Failure::because(format!("could not read {text}"), &error);
        text_input::read(&text).map_err(failed)?
    } else {
        text
    };
    PublicKey::parse(&text).map_err(|error| Failure::because(format!("{KEY} is not valid"), &error))
}

/// Returns the `vm` image that this program came with.
fn came_with(program: Option<&Path>, arch: Arch) -> Option<PathBuf> {
    supplied(program, &arch.release_directory(Flavor::Vm))
}

/// Finds a release that came with this program: beside it, in its package, or in the checkout that built it. Other
/// parent directories are not searched, since their contents may belong to another user.
fn supplied(program: Option<&Path>, directory: &str) -> Option<PathBuf> {
    let dir = program?.parent()?;
    // Cargo puts programs into `target/PROFILE` or `target/PLATFORM/PROFILE`, and marks `target` with `CACHEDIR.TAG`.
    let is_target = |dir: &&Path| {
        dir.file_name().is_some_and(|name| name == "target") || dir.join("CACHEDIR.TAG").is_file()
    };
    let target = dir.ancestors().skip(1).take(2).filter(is_target).last();
    // A package has `bin/rmachine` and `lib/rmachine/`.
    let package =
        if dir.ends_with("bin") { dir.parent().map(|prefix| prefix.join("lib/rmachine")) } else { None };
    let release = Path::new("image").join(directory);
    let candidates =
        [Some(dir), package.as_deref(), target].into_iter().flatten().map(|dir| dir.join(&release));
    candidates.into_iter().find(|release| release.join(MANIFEST_FILE).exists())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn release(dir: &Path) -> PathBuf {
        let release = dir.join("image/vm");
        std::fs::create_dir_all(&release).expect("a directory");
        std::fs::write(release.join(MANIFEST_FILE), "{}").expect("a manifest");
        release
    }

    #[test]
    fn an_image_without_its_publishers_signature_is_refused() {
        use machine_release::SigningKey;
        let dir = tempfile::tempdir().unwrap();
        let image = release(dir.path());
        let [own, foreign] =
            [(); 2].map(|()| SigningKey::parse(&SigningKey::generate_pem().unwrap()).unwrap());
        let keys = [PublicKey::parse(&own.public_pem()).unwrap()];
        assert!(check_signature(&image, &keys).is_err());
        for (signature, is_valid) in
            [(foreign.sign(b"{}"), false), (own.sign(b"[]"), false), (own.sign(b"{}"), true)]
        {
            std::fs::write(image.join(SIGNATURE_FILE), signature).unwrap();
            assert_eq!(check_signature(&image, &keys).is_ok(), is_valid);
        }
    }

    #[test]
    fn an_image_for_another_architecture_is_never_the_default() {
        let images = [("1.0.0", "amd64"), ("2.0.0", "amd64"), ("2.0.0", "arm64"), ("3.0.0", "arm64")].map(|(version, arch)| {
            let manifest = serde_json::json!({
                "format": 1, "version": version, "flavor": "vm", "kernel_version": "6.1", "cmdline": "",
                "kernel": "vmlinuz", "initramfs": "initrd", "files": {}, "features": [format!("arch={arch}")],
            });
            Image { id: format!("{version}-{arch}"), dir: PathBuf::new(), manifest: serde_json::from_value(manifest).unwrap() }
        });
        let newest = |version| newest_usable(&images, version, Arch::Amd64).map(|image| image.id.as_str());
        assert_eq!(
            [None, Some("1.0.0"), Some("2.0.0"), Some("3.0.0")].map(newest),
            [Some("2.0.0-amd64"), Some("1.0.0-amd64"), Some("2.0.0-amd64"), None]
        );
        let of_version = |arch| by_prefix(&images, "2.0", arch).map(|image| image.id.as_str());
        assert_eq!(Arch::ALL.map(of_version), [Some("2.0.0-amd64"), Some("2.0.0-arm64")]);
    }

    #[test]
    fn only_a_later_kernel_of_the_same_release_and_series_replaces_the_programs_image() {
        let image = |version: &str, flavor: &str| {
            let manifest = serde_json::json!({
                "format": 1, "version": version, "flavor": flavor, "kernel_version": "6.1", "cmdline": "",
                "kernel": "vmlinuz", "initramfs": "initrd", "files": {},
            });
            Image {
                id: version.into(),
                dir: PathBuf::new(),
                manifest: serde_json::from_value(manifest).unwrap(),
            }
        };
        let images = [
            image("1.0.0+6.1.99.1.20261001", "vm"),
            image("1.0.0+6.1.100.1.20261101", "vm"),
            image("1.0.0+6.1.101.1.20261201", "metal"),
            image("1.0.0+6.12.9.1.20261201", "vm"),
            image("1.0.1+6.1.101.1.20261201", "vm"),
        ];
        let newer = |own: &Image| with_newer_kernel(&images, &own.manifest).map(|image| &image.id);
        assert_eq!(newer(&images[0]), Some(&images[1].id));
        assert_eq!([newer(&images[1]), newer(&image("1.0.0", "vm"))], [None, None]);
    }

    #[test]
    fn the_image_of_the_checkout_is_found_from_its_program() {
        let dir = tempfile::tempdir().expect("a directory");
        let found = release(&dir.path().join("target"));
        for program in ["target/debug/rmachine", "target/x86_64-unknown-linux-gnu/release/rmachine"] {
            assert_eq!(
                came_with(Some(&dir.path().join(program)), Arch::Amd64),
                Some(found.clone()),
                "{program}"
            );
            assert_eq!(came_with(Some(&dir.path().join(program)), Arch::Arm64), None);
        }
        assert_eq!(came_with(None, Arch::Amd64), None);
    }

    #[test]
    fn an_image_lies_beside_the_program_and_in_no_parent_directory_of_others() {
        let dir = tempfile::tempdir().expect("a directory");
        release(dir.path());
        let program = dir.path().join("opt/bin/rmachine");
        assert_eq!(came_with(Some(&program), Arch::Amd64), None);
        let package = release(&dir.path().join("opt/lib/rmachine"));
        assert_eq!(came_with(Some(&program), Arch::Amd64), Some(package));
        let beside = release(&dir.path().join("opt/bin"));
        assert_eq!(came_with(Some(&program), Arch::Amd64), Some(beside));
    }
}
