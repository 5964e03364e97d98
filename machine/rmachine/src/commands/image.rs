//! `rmachine image`: manages the images in the store.

pub(crate) mod disk;
mod installer;
mod layers;
pub(crate) mod publish;
pub(crate) mod push;
mod vagrant;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use hostos_api::Arch;
use hostos_api::manifest::Flavor;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_store::Image;

use crate::commands::format::{Format, Style};
use crate::image;
use crate::table::align;

/// Arguments of `image`.
#[derive(Debug, Args)]
pub(crate) struct ImageArgs {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List host images
    Ls {
        #[command(flatten)]
        format: Format,
    },
    /// Add a host image from a directory
    Add {
        /// Directory with a manifest.json
        #[arg(value_name = "DIR")]
        dir: PathBuf,
    },
    /// Build the host image from rmachine's source, and add it
    Build {
        /// Checkout of rmachine's source [default: this program's source directory]
        #[arg(long, value_name = "DIR")]
        source: Option<PathBuf>,
        /// CPU architecture: amd64 or arm64 [default: same as this workstation]
        #[arg(long)]
        arch: Option<Arch>,
        /// Type of image: vm for virtual machines, metal for physical computers
        #[arg(long, default_value = "vm", value_parser = ["vm", "metal"])]
        flavor: String,
    },
    /// Download a host image from a web server
    Pull {
        /// Location of the image's manifest.json.
        /// Defaults to the image for this rmachine version under `RMACHINE_RELEASE_URL`
        #[arg(value_name = "URL")]
        url: Option<String>,
        /// CPU architecture: amd64 or arm64 [default: same as workstation, or image at URL]
        #[arg(long)]
        arch: Option<Arch>,
    },
    /// Write a disk image that boots with both BIOS and UEFI
    Disk(disk::Disk),
    /// Write an installer ISO for CDs and USB sticks
    Installer(installer::Installer),
    /// Publish a host image for machines to update from
    Publish(Box<publish::Publish>),
    /// Print the public keys that verify published images
    Keys,
    /// Copy container images to machines
    Push(push::Push),
    /// Remove host images
    Rm {
        /// Ids or versions of the images to remove
        #[arg(value_name = "IMAGE", required = true)]
        images: Vec<String>,
        /// Remove images even if machines use them
        #[arg(long, short)]
        force: bool,
    },
    /// Verify host images against their manifests
    Verify {
        /// Ids or versions of the images to verify [default: all]
        #[arg(value_name = "IMAGE")]
        images: Vec<String>,
    },
}

pub(crate) fn run(context: &Context, args: &ImageArgs) -> Result<ExitCode, Failure> {
    match &args.command {
        Command::Ls { format } => ls(context, format.style())?,
        Command::Add { dir } => say!("{}", Image::add(&context.store, dir)?.id),
        Command::Build { source, arch, flavor } => {
            let flavor = if flavor == Flavor::Metal.name() { Flavor::Metal } else { Flavor::Vm };
            let built =
                image::from_source::build(context, source.as_deref(), arch.unwrap_or(Arch::NATIVE), flavor)?;
            say!("{}", built.id);
        }
        Command::Pull { url, arch } => say!("{}", pull(context, url.as_deref(), *arch)?.id),
        Command::Disk(args) => disk::run(context, args)?,
        Command::Installer(args) => installer::run(context, args)?,
        Command::Publish(args) => publish::run(context, args)?,
        Command::Keys => put!("{}", publish::public_keys(context)?),
        Command::Push(args) => return push::run(context, args),
        Command::Rm { images, force } => {
            // All or none: a typing error in the last name removes nothing.
            let found = images.iter().map(|wanted| removable(context, wanted, *force));
            for image in found.collect::<Result<Vec<_>, _>>()? {
                say!("{}", image.id);
                image.remove(&context.store)?;
            }
        }
        Command::Verify { images } => verify(context, images)?,
    }
    Ok(ExitCode::SUCCESS)
}

fn pull(context: &Context, url: Option<&str>, arch: Option<Arch>) -> Result<Image, Failure> {
    let arch = arch.or(url.is_none().then_some(Arch::NATIVE));
    let own = || image::server().zip(arch).map(|(server, arch)| image::of_own_version(&server, arch));
    let url = url.map(str::to_owned).or_else(own).ok_or_else(|| {
        Failure::new("no address to fetch an image from")
            .hint("name one: `rmachine image pull URL`, or set RMACHINE_RELEASE_URL")
    })?;
    image::fetch(context, &url, arch)
}

fn ls(context: &Context, style: Style) -> Result<(), Failure> {
    let images = Image::list(&context.store)?;
    let users = users(context)?;
    let used_by = |image: &Image| -> Vec<&str> {
        users.iter().filter(|(_, id)| *id == image.id).map(|(name, _)| name.as_str()).collect()
    };
    match style {
        Style::Json => {
            let value: Vec<_> = images
                .iter()
                .map(|image| {
                    serde_json::json!({
                        "Id": image.id, "Version": image.manifest.version, "Arch": image.manifest.arch_name(),
                        "Kernel": image.manifest.kernel_version, "Size": image.size(),
                        "UsedBy": used_by(image),
                    })
                })
                .collect();
            say!("{}", serde_json::Value::from(value));
        }
        Style::Table => {
            let header = ["ID", "VERSION", "KERNEL", "ARCH", "SIZE", "USED BY"];
            let mut lines = vec![header.map(str::to_owned).to_vec()];
            lines.extend(images.iter().map(|image| {
                vec![
                    image.id.clone(),
                    image.manifest.version.clone(),
                    image.manifest.kernel_version.clone(),
                    image.manifest.arch_name().to_owned(),
                    format!("{:.1} MB", image.size() as f64 / 1e6),
                    used_by(image).join(","),
                ]
            }));
            // If all images are for amd64, omit the architecture column, so that scripts that read the columns keep
            // working.
            if images.iter().all(|image| image.manifest.check_arch(Arch::Amd64).is_ok()) {
                for line in &mut lines {
                    line.remove(3);
                }
            }
            put!("{}", align(&lines));
        }
    }
    Ok(())
}

/// Returns the image of this id or version. Fails if a machine boots it, unless `force` is set.
fn removable(context: &Context, wanted: &str, force: bool) -> Result<Image, Failure> {
    if let Err(newer @ machine_store::ImageError::Format { .. }) = Image::find(&context.store, wanted) {
        return Err(newer.into());
    }
    let images = Image::list(&context.store)?;
    let matches = |image: &Image| image.id == wanted || image::has_version(image, wanted);
    let found: Vec<Image> = images.into_iter().filter(matches).collect();
    let [image] = <[Image; 1]>::try_from(found).map_err(|found| match found.len() {
        0 => Failure::new(format!("there is no image `{wanted}` in the store"))
            .hint("see them with `rmachine image ls`"),
        count => Failure::new(format!("{count} images have the version `{wanted}`"))
            .hint("name one by its id, from `rmachine image ls`"),
    })?;
    let users = users(context)?;
    if let (false, Some((name, _))) = (force, users.iter().find(|(_, id)| *id == image.id)) {
        return Err(Failure::new(format!("machine `{name}` boots the image `{}`", image.id))
            .hint(format!("`rmachine upgrade {name}` first, or remove the machine")));
    }
    Ok(image)
}

fn verify(context: &Context, wanted: &[String]) -> Result<(), Failure> {
    let is_wanted = |image: &Image| wanted.is_empty() || wanted.iter().any(|name| image.id.starts_with(name));
    let images: Vec<Image> = Image::list(&context.store)?.into_iter().filter(is_wanted).collect();
    if images.is_empty() && !wanted.is_empty() {
        return Err(
            Failure::new("there is no such image in the store").hint("see them with `rmachine image ls`")
        );
    }
    for image in images {
        image.verify()?;
        say!("{}: ok", image.id);
    }
    Ok(())
}

/// Returns the machines and the images they boot.
pub(super) fn users(context: &Context) -> Result<Vec<(String, String)>, Failure> {
    let names = context.store.names()?;
    let image = |name| {
        let record = context.store.load(name).ok()?;
        Some((name.to_string(), record.driver.get("Image")?.as_str()?.to_owned()))
    };
    Ok(names.iter().filter_map(image).collect())
}
