//! Decides in which forms, and in which order, a Redfish controller is asked to boot once from a device. It sends
//! nothing. The table in `tests/habits.rs` has the controller that needs each form.

use serde_json::{Map, Value, json};

use super::BootDevice;

const ENABLED: &str = "BootSourceOverrideEnabled";
const MODE: &str = "BootSourceOverrideMode";
const TARGET: &str = "BootSourceOverrideTarget";

/// A Redfish resource as it was read.
pub(super) struct Resource {
    pub(super) path: String,
    pub(super) body: Value,
    /// The resource's version. Some controllers accept a change only if it names this version.
    pub(super) etag: Option<String>,
}

/// A change of one resource.
pub(super) struct Patch {
    pub(super) path: String,
    pub(super) etag: Option<String>,
    pub(super) body: Value,
}

/// Returns the name of `device` at this computer, or the names that it allows if it has no such device.
pub(super) fn target(system: &Value, device: BootDevice) -> Result<&'static str, Vec<String>> {
    let allowed = system["Boot"][format!("{TARGET}@Redfish.AllowableValues")].as_array();
    let allowed: Vec<&str> = allowed.into_iter().flatten().filter_map(Value::as_str).collect();
    let is_usb_virtual = is_made_by(system, "supermicro")
        && !system["Model"].as_str().is_some_and(|model| model.eq_ignore_ascii_case("ARS-111GL-NHR"));
    let name = match device {
        BootDevice::Network => "Pxe",
        BootDevice::Cd if is_usb_virtual && allowed.contains(&"UsbCd") => "UsbCd",
        BootDevice::Cd => "Cd",
        BootDevice::Disk => "Hdd",
    };
    if allowed.is_empty() || allowed.contains(&name) {
        return Ok(name);
    }
    Err(allowed.into_iter().map(str::to_owned).collect())
}

/// Returns the forms of the request, each of which is a list of changes that must all succeed. `settings` is the
/// resource that the computer's `@Redfish.Settings` names.
pub(super) fn forms(system: &Resource, settings: Option<&Resource>, target: &str) -> Vec<Vec<Patch>> {
    let present = &system.body["Boot"];
    // The mode is not in the first form, because it is read-only at some controllers.
    let mut variants = vec![
        vec![(TARGET, target), (ENABLED, "Once")],
        vec![(TARGET, target), (ENABLED, "Once"), (MODE, present[MODE].as_str().unwrap_or("UEFI"))],
    ];
    if present[ENABLED] == "Once" {
        variants.push(vec![(TARGET, target)]);
    }
    let mut forms = Vec::new();
    if target == "Cd" && is_made_by(&system.body, "dell") {
        forms.extend(dell_virtual_cd(&system.body).into_iter().map(|patch| vec![patch]));
    }
    if let Some(settings) = settings.filter(|settings| settings.body["Boot"].get(TARGET).is_some()) {
        for variant in &variants {
            let (there, here): (Vec<_>, Vec<_>) =
                variant.iter().partition(|(name, _)| settings.body["Boot"].get(name).is_some());
            forms.push(patch(settings, &there).into_iter().chain(patch(system, &here)).collect());
        }
    }
    forms.extend(variants.iter().map(|variant| patch(system, variant).into_iter().collect()));
    forms
}

/// Returns the values to try for `If-Match`: the version as it was received, its strong form, and none.
pub(super) fn preconditions(etag: Option<&str>) -> Vec<Option<&str>> {
    let strong = etag.and_then(|etag| etag.strip_prefix("W/"));
    etag.into_iter().chain(strong).map(Some).chain([None]).collect()
}

fn patch(resource: &Resource, properties: &[(&str, &str)]) -> Option<Patch> {
    if properties.is_empty() {
        return None;
    }
    let boot: Map<_, _> = properties.iter().map(|(name, value)| ((*name).to_owned(), json!(value))).collect();
    Some(Patch { path: resource.path.clone(), etag: resource.etag.clone(), body: json!({ "Boot": boot }) })
}

/// Dell's `Cd` is the physical drive. The virtual one is an attribute of the controller, in one of two places.
fn dell_virtual_cd(system: &Value) -> Vec<Patch> {
    let Some(manager) = system["Links"]["ManagedBy"][0]["@odata.id"].as_str() else { return Vec::new() };
    let manager = manager.trim_end_matches('/');
    let id = manager.rsplit('/').next().unwrap_or_default();
    let body = json!({
        "Attributes": { "ServerBoot.1.BootOnce": "Enabled", "ServerBoot.1.FirstBootDevice": "VCD-DVD" }
    });
    let paths = [format!("{manager}/Attributes"), format!("{manager}/Oem/Dell/DellAttributes/{id}")];
    paths.into_iter().map(|path| Patch { path, etag: None, body: body.clone() }).collect()
}

fn is_made_by(system: &Value, maker: &str) -> bool {
    system["Manufacturer"].as_str().is_some_and(|name| name.to_lowercase().starts_with(maker))
}
