//! Uploads the disk image and the config drive, and creates the virtual machine from them.
//!
//! The VM id is derived from the machine's id, because Proxmox does not reserve the ids that it suggests.

use machine_cloud::cleanup::{create_once, forget};
use machine_cloud::{ApiError, ApiResult, Launch};
use machine_core::cluster::mac;
use machine_core::driver::{DriverError, ErrorKind, MachineDir};
use serde::de::IgnoredAny;
use uuid::Uuid;

use crate::api::Api;
use crate::provider::{UPLOAD, VM, delete_upload, vm_of};
use crate::{agent, config_drive};

/// The default CPU type, as in Proxmox's own dialog. Every node supports it, so the machine can migrate.
const CPU_TYPE: &str = "x86-64-v2-AES";

/// Derives the VM id from the machine's id, since Proxmox does not reserve the ids that it suggests. Parallel creates
/// therefore do not race, and a repeated request cannot create a second machine.
pub(crate) fn vm_id(machine: Uuid) -> u32 {
    10_000_000 + machine.as_fields().0 % 90_000_000
}

pub(crate) fn create(api: &Api<'_>, launch: &Launch<'_>) -> ApiResult<()> {
    let settings = api.settings;
    let machine = launch.machine;
    let image = upload_image(api, machine)?;
    let config = upload_config(api, launch)?;
    let vlan = settings.vlan.map(|tag| format!(",tag={tag}")).unwrap_or_default();
    let mut fields = vec![
        ("vmid", vm_id(machine.id).to_string()),
        ("name", machine.name.host_name()),
        ("onboot", u8::from(!settings.no_onboot).to_string()),
        ("memory", settings.memory.to_string()),
        ("cores", settings.cpus.to_string()),
        ("cpu", settings.cpu_type.as_deref().unwrap_or(CPU_TYPE).into()),
        ("agent", u8::from(!agent::is_missing(settings, machine)).to_string()),
        ("ostype", "l26".into()),
        ("serial0", "socket".into()),
        ("boot", "order=virtio0".into()),
        ("virtio0", format!("{}:0,import-from={image},discard=on", settings.storage)),
        ("virtio1", format!("{}:0,import-from={config}", settings.storage)),
        ("net0", format!("virtio={},bridge={}{vlan}", mac(machine.id, 0), settings.bridge)),
    ];
    fields.extend(settings.pool.clone().map(|pool| ("pool", pool)));
    let path = format!("/nodes/{}/qemu", settings.node);
    create_once(
        api.call,
        machine,
        VM,
        || Ok(vm_of(api, machine)?.map(drop)),
        || api.run("POST", &path, &fields),
    )?;
    // Tags are set in a separate request. During creation, Proxmox checks the permission to set tags before it adds the
    // VM to its pool, and a token may have permissions only on that pool.
    let config_path = format!("{path}/{}/config", vm_id(machine.id));
    let tags = launch.owner.tags().join(";");
    api.call.retry(|| api.send::<IgnoredAny>("PUT", &config_path, &[("tags", tags.clone())]))?;
    add_rng(api, &config_path)?;
    let size = [("disk", "virtio0".into()), ("size", format!("{}G", settings.disk.div_ceil(1000)))];
    api.call.retry(|| api.run("PUT", &format!("{path}/{}/resize", vm_id(machine.id)), &size))?;
    // Delete the uploaded config drive, because it holds the machine's keys. The VM now has its own copy.
    delete_upload(api, &config)?;
    Ok(forget(machine, UPLOAD)?)
}

/// Adds a random number generator to the VM. This request is separate from the VM's creation, because before Proxmox VE
/// 8.4 only root may add the device. A failure causes only a warning, since the machine can boot without the device.
fn add_rng(api: &Api<'_>, config_path: &str) -> ApiResult<()> {
    let device = [("rng0", "source=/dev/urandom".to_owned())];
    match api.call.retry(|| api.send::<IgnoredAny>("PUT", config_path, &device)) {
        Err(ApiError::Fatal(error)) if error.kind != ErrorKind::Cancelled => {
            api.call.warn(format!("the machine gets no VirtIO RNG: {error}"));
            Ok(())
        }
        result => result.map(drop),
    }
}

fn volume(api: &Api<'_>, file: &str) -> String {
    format!("{}:import/{file}", api.settings.image_storage)
}

/// Uploads the release's disk image. All machines of the release share the image, so it has no owner.
fn upload_image(api: &Api<'_>, machine: &MachineDir) -> ApiResult<String> {
    let path = machine.store.join(&api.settings.disk_image);
    let file = format!("hostos-{}", path.file_name().unwrap_or_default().display()).replace('+', "_");
    let volume = volume(api, &file);
    let _lock = api.call.lock_imports(machine)?;
    if !api.uploads()?.contains(&volume) {
        let contents = machine_store::read(&path)
            .map_err(|error| DriverError::failed("there is no disk image").source(error))?;
        api.call.step(format!("uploading {volume} ({:.1} MB)", contents.len() as f64 / 1e6));
        api.call.retry(|| api.upload(&file, &contents))?;
    }
    Ok(volume)
}

/// Uploads the config drive. Files cannot be tagged, so the file name holds the tags.
fn upload_config(api: &Api<'_>, launch: &Launch<'_>) -> ApiResult<String> {
    let drive =
        config_drive::build(api.settings, launch.ignition.unwrap_or("{}"), &mac(launch.machine.id, 0))
            .map_err(|error| DriverError::failed("could not build the config drive").source(error))?;
    let file = format!("{}.raw", launch.owner.tags().join("_"));
    let volume = volume(api, &file);
    let find = || Ok(api.uploads()?.contains(&volume).then_some(()));
    create_once(api.call, launch.machine, UPLOAD, find, || api.upload(&file, &drive))?;
    Ok(volume)
}
