//! Imports our disk image as a custom image, once per URL and region. All machines share the image, and
//! [`machine_cloud::UploadedImage`] deletes it.

use std::time::Duration;

use machine_cloud::{ApiResult, Owner, claims};
use machine_core::driver::{DriverError, ErrorKind, MachineDir};
use machine_driver::Resource;
use serde::Deserialize;
use serde_json::json;
use uuid::Uuid;

use crate::client::Client;

pub(crate) const IMAGE: &str = "image";

#[derive(Deserialize)]
struct Image {
    id: u64,
    name: String,
    status: String,
    error_message: Option<String>,
    tags: Option<Vec<String>>,
}

impl Image {
    fn error(&self) -> Option<&str> {
        let message = self.error_message.as_deref().map(str::trim).filter(|message| !message.is_empty());
        message.or(["deleted", "retired"].contains(&self.status.as_str()).then_some("it was deleted"))
    }
}

impl Client<'_> {
    /// Imports the image at `url` into `region` if necessary, waits until the image is available, and returns its id.
    pub(crate) fn import_image(&self, machine: &MachineDir, url: &str, region: &str) -> ApiResult<u64> {
        let Image { id, name, status, .. } = self.find_or_import(machine, url, region)?;
        if status == "available" {
            return Ok(id);
        }
        self.call.step(format!("importing the image {name}; this happens once and takes some minutes"));
        let path = format!("/v2/images/{id}");
        let imported = self.call.poll(self.call.timing.import(), || {
            let image: Image = self.get(&path, "image")?;
            let Some(reason) = image.error() else { return Ok((image.status == "available").then_some(id)) };
            self.delete(&path)?;
            let error = DriverError::failed(format!("DigitalOcean could not import {url}: {reason}"));
            Err(error.hint("the URL must be public, and its file one of `rmachine image disk`").into())
        })?;
        imported.ok_or_else(|| {
            let error =
                DriverError::new(ErrorKind::TimedOut, format!("the import of {url} is still pending"));
            error.hint("try again later, and check that the URL's server is fast").into()
        })
    }

    /// Lists the images that any store has imported. A droplet snapshot may carry our tags too, so an image is listed
    /// only if the owner id in its tags is derived from the image's name.
    pub(crate) fn imported_images(&self) -> ApiResult<Vec<Resource>> {
        let resource = |image: Image| {
            let owner = Owner::from_tags(&image.tags?.join(" "))?;
            (owner.machine == claims::id(&image.name)).then(|| owner.resource(IMAGE, &image.id, &image.name))
        };
        Ok(self
            .list_if_allowed("/v2/images?private=true&", "images")?
            .into_iter()
            .filter_map(resource)
            .collect())
    }

    fn find_or_import(&self, machine: &MachineDir, url: &str, region: &str) -> ApiResult<Image> {
        let name = name_of(url, region);
        let mut tags = claims::add(machine, claims::id(&name))?.tags();
        tags.push("rmachine".into());
        let request =
            json!({ "name": name, "url": url, "region": region, "distribution": "Unknown", "tags": tags });
        let find = || {
            let images: Vec<Image> = self.list("/v2/images?private=true&", "images")?;
            Ok(images.into_iter().find(|image| image.name == name && image.error().is_none()))
        };
        let mut may_appear_within = Duration::ZERO;
        self.call.retry(|| {
            if let Some(image) = self.call.poll(may_appear_within, find)? {
                return Ok(image);
            }
            may_appear_within = self.call.timing.settle;
            self.send("POST", "/v2/images", &request)?.field("image")
        })
    }
}

/// Returns the id with which the image from `url` is tagged and claimed in this region.
pub(crate) fn id_of(url: &str, region: &str) -> Uuid {
    claims::id(&name_of(url, region))
}

fn name_of(url: &str, region: &str) -> String {
    format!("hostos-{region}-{:x}", md5::compute(url))
}
