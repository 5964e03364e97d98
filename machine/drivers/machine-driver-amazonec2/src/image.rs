//! Chooses the image by the architecture of the instance type.

use machine_cloud::{ApiError, ApiResult};
use machine_core::driver::{DriverError, ErrorKind};
use machine_driver::Arch;
use serde::Deserialize;
use serde_json::Value;

use crate::api::{Api, Query, Tags};

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Image {
    pub(crate) image_id: String,
    architecture: String,
    pub(crate) root_device_name: String,
    creation_date: Option<String>,
    pub(crate) name: String,
    pub(crate) image_state: String,
    pub(crate) tag_set: Tags,
}

/// Finds the image that the flags name, or else the newest Ubuntu. The result is compatible with the instance type.
pub(crate) fn find(api: &Api<'_>) -> ApiResult<Image> {
    let settings = api.settings;
    let arch = architecture(api)?;
    let query = match &settings.ami {
        Some(id) => Query::new("DescribeImages").with("ImageId.1", id),
        None => Query::new("DescribeImages")
            .with("Owner.1", ubuntu_owner(&settings.region))
            .filter("name", &format!("ubuntu/images/hvm-ssd-gp3/ubuntu-noble-24.04-{arch}-server-*")),
    };
    let (usable, other): (Vec<_>, Vec<_>) = api
        .list::<Image>(&query, "imagesSet")?
        .into_iter()
        .partition(|it| it.architecture.parse() == Ok(arch));
    usable.into_iter().max_by_key(|image| image.creation_date.clone()).ok_or_else(|| {
        let region = &settings.region;
        let kind = &settings.instance_type;
        let message = match (&settings.ami, other.first()) {
            (Some(id), Some(image)) => {
                format!("the image {id} is for {}, and `{kind}` instances are {arch}", image.architecture)
            }
            (id, _) => format!("{region} has no {arch} image {}", id.as_deref().unwrap_or("of Ubuntu 24.04")),
        };
        DriverError::check(message).hint(format!("name one for {arch} with `--amazonec2-ami`")).into()
    })
}

/// Returns Canonical's account id in the region's partition. The owner matters because anyone can publish an image with
/// the same name.
fn ubuntu_owner(region: &str) -> &'static str {
    if region.starts_with("us-gov-") {
        "513442679011"
    } else if region.starts_with("cn-") {
        "837727238323"
    } else {
        "099720109477"
    }
}

/// Returns the instance type's architecture. If EC2 does not report it, it is inferred from the type's name. This
/// happens, for example, if the IAM policy was written for an earlier release and does not allow
/// `DescribeInstanceTypes`.
pub(crate) fn architecture(api: &Api<'_>) -> ApiResult<Arch> {
    let region = &api.settings.region;
    let name = &api.settings.instance_type;
    let refuse = |message: String| {
        Err(DriverError::check(message).hint("choose a type such as t3.small, or t4g.small for arm64").into())
    };
    let query = Query::new("DescribeInstanceTypes").with("InstanceType.1", name);
    let is_unknown_type = |code: &str| code.starts_with("InvalidInstanceType");
    let types: Vec<Value> = match api.list_unless_rejected(&query, "instanceTypeSet", is_unknown_type) {
        Ok(Some(types)) => types,
        Ok(None) => {
            return refuse(format!("{region} has no instance type `{name}`"));
        }
        // Ignore the error here. If the credentials are wrong, the next request reports that.
        Err(ApiError::Fatal(error)) if error.kind != ErrorKind::Cancelled => Vec::new(),
        Err(ApiError::NotFound(_)) => Vec::new(),
        Err(error) => return Err(error),
    };
    let Some(listed) = types.first().and_then(|it| it["processorInfo"]["supportedArchitectures"].as_array())
    else {
        return Ok(architecture_by_name(name));
    };
    match listed.iter().find_map(|it| it.as_str()?.parse().ok()) {
        Some(arch) => Ok(arch),
        None => refuse(format!("`{name}` instances do not run Linux for amd64 or arm64")),
    }
}

pub(crate) fn architecture_by_name(instance_type: &str) -> Arch {
    if is_arm(instance_type) { Arch::Arm64 } else { Arch::Amd64 }
}

/// Whether the type is of a Graviton family. These have a `g` after the generation, as in `t4g` and `c7gn`.
fn is_arm(instance_type: &str) -> bool {
    let family = instance_type.split('.').next().unwrap_or_default();
    let generation = family.trim_start_matches(|c: char| !c.is_ascii_digit());
    generation.trim_start_matches(|c: char| c.is_ascii_digit()).starts_with('g')
        || family == "a1"
        || family.contains("-gb")
}

#[test]
fn arm_types_are_known_by_their_names() {
    assert!(["t4g.small", "a1.large", "g5g.xlarge", "im4gn.large", "hpc7g.4xlarge"].into_iter().all(is_arm));
    assert!(
        !["t3.micro", "g4dn.xlarge", "gr6.4xlarge", "c7i-flex.large", "u-6tb1.metal"].into_iter().any(is_arm)
    );
}

#[test]
fn each_partition_has_its_own_publisher_of_ubuntu() {
    let owners = ["us-east-1", "us-gov-west-1", "cn-northwest-1"].map(ubuntu_owner);
    assert_eq!(owners, ["099720109477", "513442679011", "837727238323"]);
}
