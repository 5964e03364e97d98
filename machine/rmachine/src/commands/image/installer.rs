//! `rmachine image installer`: builds a boot medium that starts the installer on any number of computers.

use std::path::PathBuf;

use clap::Args;
use hostos_api::Arch;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_store::Image;
use update_core::{BootState, Slot};

use super::disk::{check_replaceable, release_of};
use crate::image;

/// Flags of `image installer`.
#[derive(Debug, Args)]
pub(super) struct Installer {
    /// File to write: NAME.iso
    #[arg(value_name = "FILE")]
    output: PathBuf,
    /// Host image: a directory, or an id or version from `image ls`
    /// [default: the metal image]
    #[arg(long)]
    image: Option<String>,
    /// CPU architecture: amd64 or arm64 [default: same as the workstation or image]
    #[arg(long)]
    arch: Option<Arch>,
    /// Add a kernel argument to both the installer and the installed system
    #[arg(long, value_name = "ARGUMENT")]
    append_karg: Vec<String>,
    /// Remove a kernel argument, such as console=ttyS0, from both systems
    #[arg(long, value_name = "ARGUMENT")]
    delete_karg: Vec<String>,
    /// Replace the file if it exists
    #[arg(long, alias = "force", short_alias = 'f')]
    overwrite: bool,
}

pub(super) fn run(context: &Context, args: &Installer) -> Result<(), Failure> {
    let name = args.output.display();
    if args.output.extension().is_none_or(|extension| !extension.eq_ignore_ascii_case("iso")) {
        return Err(Failure::new(format!("the name `{name}` does not end with .iso"))
            .hint("write a file such as installer.iso, and copy that to a USB stick with `dd`"));
    }
    check_replaceable(&args.output, args.overwrite)?;
    let failed = |error: &dyn std::error::Error| Failure::because(format!("could not write {name}"), error);
    // Check now that a disk can store the kernel arguments. Otherwise the problem would only show during installation.
    let installed = BootState {
        append: args.append_karg.clone(),
        remove: args.delete_karg.clone(),
        ..BootState::new(Slot::A)
    };
    installed.to_sector().map_err(|error| failed(&error))?;
    let image = image::choose_installer(context, args.image.as_deref(), args.arch)?;
    check_deleted(args, &image)?;

    let config = install_api::config(&machine_provision::installer::public_key(context.store.root())?);
    let mut arguments = args.append_karg.clone();
    arguments.extend(args.delete_karg.iter().map(|word| format!("{}{word}", install_api::DELETED_ARGUMENT)));
    arguments.push(install_api::KERNEL_ARGUMENT.to_owned());
    arguments.push(format!("ignition.config.url={}", install_api::data_url(&config)));
    let parts = boot_disk::installer::parts_without(&release_of(&image)?, &arguments, &args.delete_karg)
        .map_err(|error| failed(&error))?;
    let medium = iso9660::bootable(&parts.label, &parts.files, &parts.efi, parts.bios.as_deref())
        .map_err(|error| failed(&error))?;
    machine_store::write_atomic(&args.output, &medium, 0o644)?;
    say!("{name}");
    Ok(())
}

/// Checks that each deleted argument exists, and that the installed system will leave it out too.
fn check_deleted(args: &Installer, image: &Image) -> Result<(), Failure> {
    let own = &image.manifest.cmdline;
    for word in &args.delete_karg {
        if args.append_karg.contains(word) {
            return Err(Failure::new(format!("the kernel argument `{word}` is both added and deleted"))
                .hint("leave out one of the two flags"));
        }
        if own.split_whitespace().all(|it| it != word) {
            return Err(Failure::new(format!("there is no kernel argument `{word}` to delete"))
                .hint(format!("repeat the flag for each argument; the image has `{own}`")));
        }
        if image.manifest.features.iter().all(|it| it != install_api::DELETION_FEATURE) {
            return Err(Failure::new(format!(
                "the installer of the image {} cannot delete a kernel argument",
                image.id
            ))
            .hint("use a newer image"));
        }
    }
    Ok(())
}
