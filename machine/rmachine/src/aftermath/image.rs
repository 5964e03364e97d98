//! Deals with the disk images that drivers have uploaded, and that outlive their machines at a provider's price. A failed
//! `create` deletes its image. A removal only offers that, because the next machine would have to upload it again.

use std::io::IsTerminal as _;

use machine_cloud::UploadedImage;
use machine_control::confirm::{Answer, ask};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::joined::provider;
use machine_control::machine::Machine;
use machine_core::driver::Cancel;
use machine_types::MachineName;
use uuid::Uuid;

/// The uploaded image of a machine that is about to be removed.
pub(crate) struct Image {
    id: Uuid,
    uploaded: UploadedImage,
    /// The command that deletes the image later.
    gc: String,
}

impl Image {
    pub(crate) fn of(machine: &Machine) -> Option<Self> {
        let data = &machine.record.driver;
        let (id, account) = machine.kind.uploaded_image(&machine.place, data)?;
        let driver = &machine.record.driver_name;
        // A driver whose settings have a region finds only that region's resources.
        let region = machine_cloud::stored_settings(data).and_then(|settings| settings["Region"].as_str());
        let flag = region.map(|region| format!(" --{driver}-region {region}")).unwrap_or_default();
        let uploaded = UploadedImage::claimed_by(&machine.place, id, account)?;
        Some(Self { id, uploaded, gc: format!("rmachine gc -d {driver}{flag}") })
    }

    /// Returns the distinct images of these machines.
    pub(crate) fn of_all(context: &Context, names: &[MachineName]) -> Vec<Self> {
        let machines =
            names.iter().filter_map(|name| Machine::load(context, name).and_then(provider::view).ok());
        let mut images: Vec<Self> = machines.filter_map(|machine| Self::of(&machine)).collect();
        images.sort_by_key(|image| (image.id, image.gc.clone()));
        images.dedup_by_key(|image| (image.id, image.gc.clone()));
        images
    }

    /// Deletes the image unless a machine uses it. This happens even after Ctrl-C.
    pub(crate) fn delete(&self) {
        if let Err(error) = self.uploaded.delete_if_unused(&Cancel::default()) {
            self.warn(&error.into());
        }
    }

    /// If no machine uses the image, asks whether to delete it. Where no question is possible, says how to delete it.
    pub(crate) fn offer(&self, context: &Context, answer: Answer) {
        let offer = || -> Result<(), Failure> {
            let Some(image) = self.uploaded.unused(context.cancel())?.into_iter().next() else {
                return Ok(());
            };
            let fact =
                format!("no machine uses the uploaded image {} any more, and it is billed", image.name);
            // `-y` answers for the machines only: a script that replaces its machines still needs the image.
            if answer == Answer::Open && std::io::stdin().is_terminal() {
                eprintln!("note: {fact}");
                if ask("Delete it?")? {
                    self.uploaded.delete_if_unused(context.cancel())?;
                    eprintln!("Removed image {}", image.name);
                }
            } else {
                eprintln!("note: {fact}; `{}` deletes it", self.gc);
            }
            Ok(())
        };
        offer().unwrap_or_else(|failure| self.warn(&failure));
    }

    fn warn(&self, failure: &Failure) {
        eprintln!(
            "warning: an uploaded image may be billed until `{}` deletes it: {}",
            self.gc, failure.message
        );
    }
}
