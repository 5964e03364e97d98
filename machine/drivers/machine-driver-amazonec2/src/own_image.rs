//! Uploads our host image as an AMI, once per release and region. [`machine_cloud::UploadedImage`] deletes it.

use boot_disk::{InstallOptions, Installation, MINIMUM_SIZE, MemoryDisk, Release};
use machine_cloud::{ApiResult, claims, optional};
use machine_core::driver::{DriverError, ErrorKind, MachineDir};
use machine_driver::{Arch, Resource};
use machine_store::Store;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::api::{Api, Query, Tags};
use crate::ebs::Ebs;
use crate::image::{self, Image};
use crate::provider::{IMAGE, SNAPSHOT, delete};

pub(crate) const ROOT_DEVICE: &str = "/dev/xvda";

/// The release that a machine is created from.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct OwnImage {
    /// The release's id in the store, which includes a digest.
    pub(crate) release: String,
    pub(crate) arch: Arch,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Snapshot {
    snapshot_id: String,
    status: String,
    status_message: Option<String>,
    tag_set: Tags,
}

impl OwnImage {
    /// Checks that the release has the architecture that EC2 reports for the instance type. They may differ, because
    /// the release was chosen from the instance type's name alone.
    pub(crate) fn check(&self, api: &Api<'_>) -> ApiResult<()> {
        let arch = image::architecture(api)?;
        if arch == self.arch {
            return Ok(());
        }
        let message = format!("`{}` instances are {arch}, not {}", api.settings.instance_type, self.arch);
        Err(DriverError::check(message).hint(format!("add `--arch {arch}`")).into())
    }

    /// Returns the release's AMI once it is available, uploading it if needed. An AMI that another store uploaded to
    /// this account is reused.
    pub(crate) fn ensure(&self, api: &Api<'_>, machine: &MachineDir) -> ApiResult<Image> {
        let name = self.name();
        let mut tags = claims::add(machine, self.id())?.labels();
        tags.push(("Name".into(), name.clone()));
        let query = own_images().filter("name", &name);
        let find = || {
            let images: Vec<Image> = api.list(&query, "imagesSet")?;
            Ok(images.into_iter().find(|image| image.image_state != "deregistered"))
        };
        let _lock = api.call.lock_imports(machine)?;
        if find()?.is_none() {
            let register = self.registration(&self.snapshot(api, machine, &tags)?).tagged(&[IMAGE], &tags);
            claims::find_or_create(api.call, IMAGE, find, || api.send_when_known(&register).map(drop))?;
        }
        let is_settled = |image: &Image| image.image_state != "pending";
        let image = api.call.wait_for(&format!("the image {name}"), || Ok(find()?.filter(is_settled)))?;
        if image.image_state == "available" {
            return Ok(image);
        }
        let message =
            format!("the image {name} ({}) is in the state `{}`", image.image_id, image.image_state);
        Err(DriverError::failed(message)
            .hint("try again; if the image is still there, `rmachine gc -d amazonec2` removes it")
            .into())
    }

    pub(crate) fn id(&self) -> Uuid {
        claims::id(&self.name())
    }

    fn name(&self) -> String {
        let release = self.release.replace(|c: char| !c.is_ascii_alphanumeric() && c != '.', "-");
        format!("rmachine-{release}-{}", self.arch)
    }

    /// Returns the id of a completed snapshot, which may be reused from an interrupted `create`.
    fn snapshot(&self, api: &Api<'_>, machine: &MachineDir, tags: &[(String, String)]) -> ApiResult<String> {
        let query = tags
            .iter()
            .fold(own_snapshots(), |query, (key, value)| query.filter(&format!("tag:{key}"), value));
        let mut earlier: Vec<Snapshot> = api.list(&query, "snapshotSet")?;
        earlier.sort_by_key(|snapshot| snapshot.status == "completed");
        if let Some(completed) = earlier.pop_if(|snapshot| snapshot.status == "completed") {
            return Ok(completed.snapshot_id);
        }
        earlier.iter().for_each(|unfinished| discard(api, &unfinished.snapshot_id));

        api.call.step(format!(
            "uploading the image {} to {}; this happens once",
            self.release, api.settings.region
        ));
        let disk = self.disk(machine)?;
        let ebs = Ebs::new(api)?;
        let id = ebs.start(&disk, tags)?;
        ebs.write(&id, &disk)
            .and_then(|()| wait_until_completed(api, &id))
            .inspect_err(|_| discard(api, &id))?;
        Ok(id)
    }

    fn disk(&self, machine: &MachineDir) -> Result<MemoryDisk, DriverError> {
        let failed = || DriverError::failed(format!("could not create a disk from image {}", self.release));
        let store = Store::at(&machine.store).map_err(|error| failed().source(error))?;
        let image =
            machine_store::Image::find(&store, &self.release).map_err(|error| failed().source(error))?;
        let kernel_arguments = vec!["ignition.platform.id=aws".into()];
        let options = InstallOptions { kernel_arguments, config: None, format_state: false };
        let installed = Release::open(&image.dir).and_then(|release| {
            Installation::begin(MemoryDisk::new(MINIMUM_SIZE), &release, &options)?.finish()
        });
        Ok(installed.map_err(|error| failed().source(error))?.into_medium())
    }

    fn registration(&self, snapshot: &str) -> Query {
        let is_amd64 = self.arch.is_amd64();
        Query::new("RegisterImage")
            .with("Name", self.name())
            .with("Architecture", if is_amd64 { "x86_64" } else { "arm64" })
            .with("BootMode", if is_amd64 { "uefi-preferred" } else { "uefi" })
            .with("VirtualizationType", "hvm")
            .with("EnaSupport", true)
            .with("SriovNetSupport", "simple")
            .with("RootDeviceName", ROOT_DEVICE)
            .with("BlockDeviceMapping.1.DeviceName", ROOT_DEVICE)
            .with("BlockDeviceMapping.1.Ebs.SnapshotId", snapshot)
            .with("BlockDeviceMapping.1.Ebs.DeleteOnTermination", true)
    }
}

/// Lists the images that any store has uploaded, followed by their snapshots.
pub(crate) fn resources(api: &Api<'_>) -> ApiResult<Vec<Resource>> {
    // An uploaded image is tagged with an id derived from its name. Checking that id excludes a user's backup of a
    // machine, which may carry the machine's tags.
    let resource = |kind, id: &String, name: &str, tags: &Tags| {
        let owner = tags.owner().filter(|owner| owner.machine == claims::id(name))?;
        Some(owner.resource(kind, id, name))
    };
    let mut images: Vec<Image> = api.list(&own_images().owned_by(None), "imagesSet")?;
    images.retain(|image| image.image_state != "deregistered");
    // A policy that forbids listing snapshots allows no upload either.
    let is_harmless = |code: &str| code.ends_with("UnauthorizedOperation") && images.is_empty();
    let query = own_snapshots().owned_by(None);
    let snapshots: Vec<Snapshot> =
        api.list_unless_rejected(&query, "snapshotSet", is_harmless)?.unwrap_or_default();
    let images = images.iter().filter_map(|it| resource(IMAGE, &it.image_id, &it.name, &it.tag_set));
    let snapshots = snapshots
        .iter()
        .filter_map(|it| resource(SNAPSHOT, &it.snapshot_id, it.tag_set.get("Name")?, &it.tag_set));
    Ok(images.chain(snapshots).collect())
}

/// Builds a query for this account's images only, since anyone can publish an image of the same name.
fn own_images() -> Query {
    Query::new("DescribeImages").with("Owner.1", "self")
}

fn own_snapshots() -> Query {
    Query::new("DescribeSnapshots").with("Owner.1", "self")
}

fn wait_until_completed(api: &Api<'_>, id: &str) -> ApiResult<()> {
    let query = own_snapshots().filter("snapshot-id", id);
    let settled = api.call.poll(api.call.timing.import(), || {
        let listed: Vec<Snapshot> = optional(api.list(&query, "snapshotSet"))?.unwrap_or_default();
        Ok(listed.into_iter().find(|snapshot| snapshot.status != "pending"))
    })?;
    let error = match settled {
        Some(snapshot) if snapshot.status == "completed" => return Ok(()),
        Some(Snapshot { status, status_message, .. }) => DriverError::failed(format!(
            "EBS did not complete the snapshot {id}: {}",
            status_message.unwrap_or(status)
        )),
        None => DriverError::new(ErrorKind::TimedOut, format!("the snapshot {id} is still pending")),
    };
    Err(error.hint("run the command again, which uploads the image again").into())
}

fn discard(api: &Api<'_>, snapshot: &str) {
    if let Err(error) = delete(api, SNAPSHOT, snapshot).map_err(DriverError::from) {
        api.call.warn(format!(
            "the unfinished snapshot {snapshot} stays until `rmachine gc -d amazonec2`: {error}"
        ));
    }
}
