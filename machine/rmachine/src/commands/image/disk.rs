//! `rmachine image disk`: builds a bootable disk image for clouds, hypervisors and `dd`.

use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};

use boot_disk::{Format, ImageOptions, Release};
use clap::Args;
use hostos_api::Arch;
use hostos_metadata::{Firmware, Platform};
use machine_control::confirm::{Answer, or_refuse};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::ignition;
use machine_core::size;
use machine_store::Image;

use crate::image;

/// Flags of `image disk`.
#[derive(Debug, Args)]
pub(super) struct Disk {
    /// File to write: NAME.raw, .img or .qcow2; add .gz to compress it.
    /// NAME.box is a box for Vagrant with libvirt
    #[arg(value_name = "FILE")]
    output: PathBuf,
    /// Host image: a directory, or an id or version from `image ls`
    #[arg(long)]
    image: Option<String>,
    /// CPU architecture: amd64 or arm64 [default: same as the workstation or image]
    #[arg(long)]
    arch: Option<Arch>,
    /// Disk size, in MB or with a unit [default: 1 GiB, or 20 GiB for a Vagrant box]
    #[arg(long, value_name = "MB", value_parser = size::megabytes)]
    size: Option<u64>,
    /// Ignition, Butane or cloud-config file for the first boot
    #[arg(long, value_name = "FILE")]
    ignition: Option<PathBuf>,
    /// Directory for a Butane config's local files [default: the config's directory]
    #[arg(long, value_name = "DIR", requires = "ignition")]
    files_dir: Option<PathBuf>,
    /// Cloud platform to fetch the config from [default: detected].
    /// Use aws, digitalocean, hetzner or openstack. With qemu or metal, no config is
    /// fetched from a cloud
    #[arg(long, value_name = "NAME")]
    platform: Option<String>,
    /// Add a kernel argument
    #[arg(long, value_name = "ARGUMENT")]
    append_karg: Vec<String>,
    /// Build the disk even if its config has no ssh key or password
    #[arg(long)]
    without_login: bool,
    /// Replace the file if it exists
    #[arg(long, alias = "force", short_alias = 'f')]
    overwrite: bool,
}

/// The largest disk size that the state filesystem supports, in MB.
const LARGEST: u64 = 17_000_000;

/// The Ignition platforms that need no metadata service, because the user can pass a config through the kernel command
/// line, the firmware or a drive.
const WITHOUT_SERVICE: [&str; 9] =
    ["metal", "qemu", "proxmoxve", "kubevirt", "nutanix", "vmware", "hyperv", "virtualbox", "applehv"];

pub(super) fn run(context: &Context, args: &Disk) -> Result<(), Failure> {
    let name = args.output.to_string_lossy();
    let is_box = name.ends_with(".box");
    let format = match name.strip_suffix(".gz").unwrap_or(&name).rsplit_once('.') {
        Some((_, "raw" | "img")) => Format::Raw,
        Some((_, "qcow2")) => Format::Qcow2,
        _ if is_box => Format::Qcow2,
        _ => {
            return Err(Failure::new(format!("the name `{name}` does not say which format to write"))
                .hint("end it with .raw, .img or .qcow2, optionally followed by .gz, or with .box"));
        }
    };
    check_replaceable(&args.output, args.overwrite)?;
    if args.size > Some(LARGEST) {
        return Err(Failure::new("the disk is too large").hint(format!("choose at most `--size {LARGEST}`")));
    }
    let config =
        args.ignition.as_deref().map(|path| read_config(path, args.files_dir.as_deref())).transpose()?;
    // A box gets Vagrant's key.
    let has_login = is_box || config.as_ref().is_some_and(|(_, has_login)| *has_login);
    check_login(args, has_login)?;
    let platform = args.platform.iter().map(|platform| format!("ignition.platform.id={platform}"));
    let options = ImageOptions {
        format,
        gzip: name.ends_with(".gz"),
        size: args.size.map(|megabytes| (megabytes * 1_000_000).next_multiple_of(1 << 20)),
        kernel_arguments: platform.chain(args.append_karg.clone()).collect(),
        config: config.map(|(bytes, _)| bytes),
    };
    let image = image::choose(context, args.image.as_deref(), args.arch)?;
    if is_box {
        super::vagrant::write(&image, &args.output, options)?;
    } else {
        write(&release_of(&image)?, &args.output, &options)?;
    }
    say!("{name}");
    Ok(())
}

/// Guards against a disk that no user could log in to. `has_login` says whether the disk's own config allows a login.
fn check_login(args: &Disk, has_login: bool) -> Result<(), Failure> {
    let has_other_config = args.append_karg.iter().any(|word| word.starts_with("ignition.config."));
    let is_settled = has_login || has_other_config || args.without_login;
    if let Some(name) = args.platform.as_deref() {
        if Platform::detect(&format!("ignition.platform.id={name}"), &Firmware::default()).is_some() {
            return Ok(());
        }
        if !WITHOUT_SERVICE.contains(&name) {
            let problem = format!("the image cannot fetch a config or ssh keys from the platform `{name}`");
            if !is_settled {
                return Err(Failure::new(problem).hint(
                    "choose aws, digitalocean, hetzner or openstack; elsewhere give `--ignition FILE` with an ssh \
                     key, or leave `--platform` out and attach a config drive; `--without-login` builds it anyway",
                ));
            }
            eprintln!("warning: {problem}");
        }
    }
    if is_settled {
        return Ok(());
    }
    let risk = "the disk has no ssh key or password, so you can log in only if a cloud or a config drive supplies a key";
    // A script goes on, since it may well build the disk for such a platform.
    let answer = if std::io::stdin().is_terminal() { Answer::Open } else { Answer::Yes };
    let hint =
        "give `--ignition FILE` with an ssh key, name the cloud with `--platform`, or pass `--without-login`";
    or_refuse(answer, Failure::new(risk).hint(hint))
}

/// Refuses to replace an existing file without `force`, since a machine may be using it.
pub(super) fn check_replaceable(path: &Path, force: bool) -> Result<(), Failure> {
    if path.exists() && !force {
        return Err(Failure::new(format!("{} exists", path.display()))
            .hint("choose another name, or replace it with `--overwrite`"));
    }
    Ok(())
}

pub(crate) fn release_of(image: &Image) -> Result<Release, Failure> {
    Release::open(&image.dir)
        .map_err(|error| Failure::because(format!("could not use the image {}", image.id), &error))
}

pub(super) fn write(release: &Release, path: &Path, options: &ImageOptions) -> Result<(), Failure> {
    boot_disk::write_image(release, path, options)
        .map_err(|error| Failure::because(format!("could not write {}", path.display()), &error))
}

/// Returns a config as Ignition, and whether it may allow a login.
fn read_config(path: &Path, files_dir: Option<&Path>) -> Result<(Vec<u8>, bool), Failure> {
    let name = path.display().to_string();
    let text =
        text_input::read(path).map_err(|error| Failure::because(format!("could not read {name}"), &error))?;
    let parsed = ignition::check(&text, path, files_dir)?;
    Ok((parsed.to_ignition(text).into_bytes(), config_file::may_allow_login(&parsed)))
}
