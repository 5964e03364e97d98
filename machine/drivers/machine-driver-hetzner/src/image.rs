//! Chooses the image by the architecture of the server type.

use machine_cloud::{ApiResult, form, optional};
use machine_core::driver::DriverError;
use machine_driver::Arch;
use serde_json::Value;

use crate::Hetzner;
use crate::api::{Api, Object};

/// Returns the architecture of the server type.
pub(crate) fn architecture(settings: &Hetzner, api: &Api<'_>) -> ApiResult<Arch> {
    Ok(of_name(api.named("server_types", &settings.server_type)?.architecture.as_deref()))
}

/// Returns the id or name of the image that the flags select and that fits the server type.
pub(crate) fn find(settings: &Hetzner, api: &Api<'_>) -> ApiResult<String> {
    let arch = architecture(settings, api)?;
    let name = &settings.image;
    let refuse = |message: String| {
        let hint = "`hcloud image list` shows the images and their architectures";
        Err(DriverError::check(message).hint(hint).into())
    };
    let Some(id) = settings.image_id.or_else(|| name.parse().ok()) else {
        if arch.is_amd64() {
            return Ok(name.clone());
        }
        // A system image has one name for both architectures.
        let path = format!("/images?{}", form(&[("name", name.as_str()), ("architecture", "arm")]));
        return match api.get::<Vec<Object>>(&path, "images")?.first() {
            Some(image) => Ok(image.id.to_string()),
            None => refuse(format!("Hetzner has no image `{name}` for {arch}")),
        };
    };
    let image: Option<Value> = optional(api.get(&format!("/images/{id}"), "image"))?;
    match image.map(|image| of_name(image["architecture"].as_str())) {
        Some(found) if found == arch => Ok(id.to_string()),
        Some(found) => refuse(format!(
            "the image {id} is for {found}, and `{}` servers are {arch}",
            settings.server_type
        )),
        None => refuse(format!("Hetzner has no image {id}")),
    }
}

fn of_name(architecture: Option<&str>) -> Arch {
    if architecture == Some("arm") { Arch::Arm64 } else { Arch::Amd64 }
}
