//! `rmachine image publish` and `image keys`: manage the release source from which machines update.

use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use boot_disk::{Format, ImageOptions, Release};
use clap::Args;
use hostos_api::Arch;
use hostos_api::manifest::Manifest;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_release::SigningKey;
use machine_release::publish::{PublishError, Publisher};
use update_core::Version;

use super::disk::{self, release_of};
use crate::image;

/// The directory in the store that holds `NAME.pem` and `NAME.pub` for the signing key and for its spare.
const KEYS: &str = "release-keys";
const KEY_NAMES: [&str; 2] = ["signing", "spare"];
const LOCK_TIMEOUT: Duration = Duration::from_secs(60);

/// Flags of `image publish`.
#[derive(Debug, Args)]
pub(super) struct Publish {
    /// Directory to publish releases in; any web server can serve it
    dir: PathBuf,
    /// Channel to change
    #[arg(long, default_value = "stable", value_name = "NAME")]
    channel: String,
    /// Private key to sign with [default: the signing key from `image keys`].
    /// Repeat this flag to sign with several keys during a key rotation
    #[arg(long, value_name = "FILE", env = "RMACHINE_SIGNING_KEY", hide_env_values = true)]
    key: Vec<PathBuf>,
    #[command(flatten)]
    addition: Addition,
    /// Permanently prevent machines from installing anything older than this version
    #[arg(long, value_name = "VERSION")]
    minimum_version: Option<Version>,
    /// Number of days until the release index expires
    #[arg(long, alias = "valid-days", value_parser = clap::value_parser!(u32).range(1..))]
    days: Option<u32>,
    /// Withdraw this version instead of adding a release
    #[arg(long, value_name = "VERSION", conflicts_with = "Addition")]
    withdraw: Option<Version>,
    /// Sign the release index again without adding a release
    #[arg(long, conflicts_with = "Addition")]
    renew: bool,
}

#[derive(Debug, Args)]
struct Addition {
    /// Host image: a directory, or an id or version from `image ls`
    #[arg(long)]
    image: Option<String>,
    /// CPU architecture: amd64 or arm64 [default: same as the workstation or image]
    #[arg(long)]
    arch: Option<Arch>,
    /// Version to publish the image as [default: the image's version]
    #[arg(long = "version", value_name = "VERSION")]
    as_version: Option<Version>,
    /// Number of hours to spread the rollout over
    #[arg(long, value_name = "HOURS")]
    rollout_hours: Option<u32>,
    /// Require machines to run this release before any later release
    #[arg(long)]
    barrier: bool,
    /// Add disk.qcow2.gz, for clouds that import images by URL
    #[arg(long)]
    disk: bool,
}

pub(super) fn run(context: &Context, args: &Publish) -> Result<(), Failure> {
    let release =
        (args.withdraw.is_none() && !args.renew).then(|| release(context, &args.addition)).transpose()?;
    let keys = match args.key.as_slice() {
        [] => vec![read_key(&own_keys(context)?.join("signing.pem"))?],
        paths => paths.iter().map(|path| read_key(path)).collect::<Result<_, _>>()?,
    };
    let mut publisher =
        Publisher::open(&args.dir, &args.channel, UNIX_EPOCH.elapsed().unwrap_or_default().as_secs())
            .map_err(not_published)?;
    if let Some((release, arch)) = &release {
        let entry = publisher.add(release, &keys[0]).map_err(not_published)?;
        entry.barrier |= args.addition.barrier;
        if let Some(hours) = args.addition.rollout_hours {
            entry.rollout_seconds = u64::from(hours) * 3600;
        }
        if args.addition.disk {
            let options = ImageOptions { format: Format::Qcow2, gzip: true, ..ImageOptions::default() };
            disk::write(release, &args.dir.join(entry.path_for(*arch)).join("disk.qcow2.gz"), &options)?;
        }
    }
    if let Some(version) = &args.withdraw {
        publisher.withdraw(version).map_err(not_published)?;
    }
    if let Some(version) = &args.minimum_version {
        publisher.set_minimum(version).map_err(not_published)?;
    }
    let offered: Vec<_> = publisher
        .releases()
        .map(|(arch, entry)| (arch.release_directory(entry.flavor), entry.id()))
        .collect();
    publisher.commit(&keys, args.days.map(|days| u64::from(days) * 86_400)).map_err(not_published)?;
    for (directory, id) in offered {
        say!("{} {directory} {id}", args.channel);
    }
    Ok(())
}

/// Returns the public keys that machines must trust.
pub(crate) fn public_keys(context: &Context) -> Result<String, Failure> {
    let dir = own_keys(context)?;
    let mut keys = String::new();
    for name in KEY_NAMES {
        keys.push_str(&String::from_utf8_lossy(&machine_store::read(&dir.join(name).with_extension("pub"))?));
    }
    Ok(keys)
}

fn release(context: &Context, args: &Addition) -> Result<(Release, Arch), Failure> {
    let image = image::choose(context, args.image.as_deref(), args.arch)?;
    let arch = image::arch_of(&image)?;
    let Some(version) = &args.as_version else { return Ok((release_of(&image)?, arch)) };
    // /etc/os-release is part of the root image, so the machine corrects its version at boot from this kernel argument.
    let cmdline = format!("{} rmachine.version={version}", image.manifest.cmdline);
    let manifest = Manifest { version: version.to_string(), cmdline, ..image.manifest };
    let text = serde_json::to_string_pretty(&manifest).expect("a manifest is plain JSON") + "\n";
    Ok((
        Release::new(&image.dir, text.into_bytes()).map_err(PublishError::Release).map_err(not_published)?,
        arch,
    ))
}

/// Returns the directory of the store's signing keys, and creates the keys on first use. A private key that was moved
/// away is not recreated.
fn own_keys(context: &Context) -> Result<PathBuf, Failure> {
    let dir = context.store.root().join(KEYS);
    let _lock = context.store.lock_certs(LOCK_TIMEOUT)?;
    context.store.make_dir(&dir)?;
    for name in KEY_NAMES {
        let [private, public] = ["pem", "pub"].map(|extension| dir.join(name).with_extension(extension));
        if public.exists() {
            continue;
        }
        if !private.exists() {
            let pem = SigningKey::generate_pem()
                .map_err(|error| Failure::because("could not create a key", &error))?;
            machine_store::write_atomic(&private, pem.as_bytes(), 0o600)?;
            eprintln!("created the {name} key {}", private.display());
        }
        machine_store::write_atomic(&public, read_key(&private)?.public_pem().as_bytes(), 0o644)?;
    }
    Ok(dir)
}

fn read_key(path: &Path) -> Result<SigningKey, Failure> {
    let unusable = |error: &dyn std::error::Error| {
        Failure::because(format!("could not use the key {}", path.display()), error)
            .hint("`openssl genpkey -algorithm ed25519` creates a key")
    };
    SigningKey::parse(&text_input::read(path).map_err(|error| unusable(&error))?)
        .map_err(|error| unusable(&error))
}

fn not_published(error: PublishError) -> Failure {
    Failure::because("could not publish", &error)
}
