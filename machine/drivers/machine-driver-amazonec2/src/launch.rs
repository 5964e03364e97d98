//! Creates an instance with its key pair.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use machine_cloud::cleanup::create_once;
use machine_cloud::{ApiResult, Launch, binary_user_data};
use machine_core::driver::MachineDir;

use crate::api::{Api, Query};
use crate::image::{self, Image};
use crate::network::Subnet;
use crate::provider::{CLUSTER_TAG, INSTANCE, KEY_PAIR, instances, key_pairs};
use crate::{AmazonEc2, firewall, network};

pub(crate) const MAX_USER_DATA: usize = 16 * 1024;

pub(crate) fn create(api: &Api<'_>, launch: &Launch<'_>) -> ApiResult<()> {
    let settings = api.settings;
    let machine = launch.machine;
    let user_data = binary_user_data(launch.ignition, settings.userdata.as_deref(), MAX_USER_DATA)?;
    let subnets = network::subnets(api)?;
    let image = match &settings.own_image {
        Some(own) => own.ensure(api, machine)?,
        None => image::find(api)?,
    };
    let mut query = run_instances(settings, &image)
        .with("KeyName", key_pair(api, launch)?)
        .with("UserData", STANDARD.encode(user_data))
        .tagged(&[INSTANCE, "volume", "network-interface"], &tags(settings, launch));
    for (number, group) in (1..).zip(firewall::prepare(api, machine, &subnets[0].vpc_id)?) {
        query = query.with(&format!("NetworkInterface.1.SecurityGroupId.{number}"), group);
    }
    let what = &format!("a `{}` instance", settings.instance_type);
    let request = |subnet: &Subnet| run_in(api, machine, &query, subnet);
    api.call.try_locations(what, &subnets, request, || advice(settings))
}

/// Requests the instance in this subnet, unless it exists in any subnet.
fn run_in(api: &Api<'_>, machine: &MachineDir, query: &Query, subnet: &Subnet) -> ApiResult<()> {
    // With this token, EC2 answers a repeated request with the instance that the first request created. It rejects a
    // token that it has seen with other parameters, even in a request that it refused.
    let query = query
        .clone()
        .with("ClientToken", format!("{}-{}", machine.id, subnet.subnet_id))
        .with("NetworkInterface.1.SubnetId", &subnet.subnet_id);
    let find =
        || Ok(instances(api, Query::new("DescribeInstances").owned_by(Some(machine.id)))?.pop().map(drop));
    create_once(api.call, machine, INSTANCE, find, || api.send_when_known(&query).map(drop))
}

/// Returns the hint for an instance that none of the zones would create.
fn advice(settings: &AmazonEc2) -> String {
    let location = match settings.subnet_id {
        Some(_) => "subnet-id",
        None if settings.any_zone => "region",
        None => "zone",
    };
    let spot = if settings.request_spot_instance { ", raise `--amazonec2-spot-price`" } else { "" };
    format!(
        "try again later{spot}, or choose another `--amazonec2-instance-type` or `--amazonec2-{location}`"
    )
}

fn tags(settings: &AmazonEc2, launch: &Launch<'_>) -> Vec<(String, String)> {
    let mut tags = std::collections::BTreeMap::from([("Name".to_owned(), launch.machine.name.to_string())]);
    tags.extend(settings.tags.as_chunks::<2>().0.iter().map(|pair| (pair[0].clone(), pair[1].clone())));
    tags.extend(settings.cluster.clone().map(|cluster| (CLUSTER_TAG.to_owned(), cluster)));
    tags.extend(launch.owner.labels());
    tags.into_iter().collect()
}

fn key_pair(api: &Api<'_>, launch: &Launch<'_>) -> ApiResult<String> {
    if let Some(name) = &api.settings.keypair_name {
        return Ok(name.clone());
    }
    let name = launch.owner.unique_name();
    let query = Query::new("ImportKeyPair")
        .with("KeyName", &name)
        .with("PublicKeyMaterial", STANDARD.encode(launch.public_key))
        .tagged(&[KEY_PAIR], &launch.owner.labels());
    let find = || Ok(key_pairs(api, Some(launch.machine.id))?.pop().map(drop));
    create_once(api.call, launch.machine, KEY_PAIR, find, || api.send(&query).map(drop))?;
    Ok(name)
}

/// Builds the `RunInstances` query with the parameters that depend only on the flags.
fn run_instances(settings: &AmazonEc2, image: &Image) -> Query {
    let is_encrypted = settings.encrypt_ebs_volume || settings.kms_key.is_some();
    let is_arn = settings.iam_instance_profile.as_ref().is_some_and(|profile| profile.starts_with("arn:"));
    let profile = if is_arn { "IamInstanceProfile.Arn" } else { "IamInstanceProfile.Name" };
    let query = Query::new("RunInstances")
        .with("ImageId", &image.image_id)
        .with("InstanceType", &settings.instance_type)
        .with("MinCount", 1)
        .with("MaxCount", 1)
        .with("Monitoring.Enabled", settings.monitoring)
        .with_some("EbsOptimized", settings.use_ebs_optimized_instance.then_some(true))
        .with_some(profile, settings.iam_instance_profile.as_ref())
        .with("NetworkInterface.1.DeviceIndex", 0)
        .with("NetworkInterface.1.AssociatePublicIpAddress", !settings.private_address_only)
        .with("NetworkInterface.1.DeleteOnTermination", true)
        .with(
            "BlockDeviceMapping.1.DeviceName",
            settings.device_name.as_ref().unwrap_or(&image.root_device_name),
        )
        .with("BlockDeviceMapping.1.Ebs.VolumeSize", settings.root_size)
        .with("BlockDeviceMapping.1.Ebs.VolumeType", &settings.volume_type)
        .with("BlockDeviceMapping.1.Ebs.DeleteOnTermination", true)
        .with_some("BlockDeviceMapping.1.Ebs.Encrypted", is_encrypted.then_some(true))
        .with_some("BlockDeviceMapping.1.Ebs.KmsKeyId", settings.kms_key.as_ref())
        .with("MetadataOptions.HttpTokens", &settings.http_tokens)
        .with("MetadataOptions.HttpEndpoint", &settings.http_endpoint)
        .with("MetadataOptions.HttpPutResponseHopLimit", settings.metadata_token_response_hop_limit);
    if !settings.request_spot_instance {
        return query;
    }
    let block = settings.block_duration_minutes.filter(|minutes| *minutes != 0);
    query
        .with("InstanceMarketOptions.MarketType", "spot")
        .with("InstanceMarketOptions.SpotOptions.SpotInstanceType", "one-time")
        .with("InstanceMarketOptions.SpotOptions.MaxPrice", &settings.spot_price)
        .with_some("InstanceMarketOptions.SpotOptions.BlockDurationMinutes", block)
}
