//! Chooses the subnets in which an instance is requested. Unless the user names a zone or a subnet, there is one for
//! each availability zone, because an account may lack a zone, and a zone may lack an instance type.

use std::fmt;

use machine_cloud::ApiResult;
use machine_core::driver::DriverError;
use machine_driver::CreateRequest;
use machine_store::Store;
use serde::Deserialize;

use crate::AmazonEc2;
use crate::api::{Api, Query};

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Subnet {
    pub(crate) subnet_id: String,
    pub(crate) vpc_id: String,
    availability_zone: String,
    default_for_az: String,
    map_public_ip_on_launch: String,
}

impl fmt::Display for Subnet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.availability_zone)
    }
}

/// Returns the subnets in the order of the attempts. There is at least one, and all are in the same VPC.
pub(crate) fn subnets(api: &Api<'_>) -> ApiResult<Vec<Subnet>> {
    let AmazonEc2 { region, zone, any_zone, subnet_id, vpc_id, .. } = api.settings;
    let zone = if zone.len() == 1 { format!("{region}{zone}") } else { zone.clone() };
    let query = Query::new("DescribeSubnets");
    let (mut query, mut what) = match subnet_id {
        Some(id) => (query.filter("subnet-id", id), format!("subnet {id} in {region}")),
        None if *any_zone => (query, format!("subnet in {region}")),
        None => (query.filter("availability-zone", &zone), format!("subnet in {zone}")),
    };
    if let Some(vpc) = vpc_id {
        query = query.filter("vpc-id", vpc);
        what = format!("{what} of {vpc}");
    } else if subnet_id.is_none() {
        query = query.filter("default-for-az", "true");
        what = format!("default {what}");
    }
    let mut subnets: Vec<Subnet> = api.list(&query, "subnetSet")?;
    if *any_zone {
        // A Local Zone, such as us-east-1-bos-1a, has higher prices.
        subnets.retain(|subnet| letter(region, &subnet.availability_zone).is_some());
    }
    if subnets.is_empty() {
        let hint = "check `--amazonec2-region`, `-zone`, `-vpc-id` and `-subnet-id`";
        return Err(DriverError::check(format!("the account has no {what}")).hint(hint).into());
    }
    Ok(attempts(subnets, &zone))
}

/// Picks one subnet of each zone, beginning with the `preferred` zone. A private subnet is no substitute for a public
/// one, nor the reverse. The sign of a public subnet is that it assigns public addresses.
fn attempts(mut subnets: Vec<Subnet>, preferred: &str) -> Vec<Subnet> {
    subnets.sort_by_key(|subnet| {
        let zone = subnet.availability_zone.clone();
        (zone != preferred, zone, subnet.default_for_az != "true", subnet.subnet_id.clone())
    });
    let of_first = subnets.first().map(|subnet| subnet.map_public_ip_on_launch.clone());
    subnets.retain(|subnet| Some(&subnet.map_public_ip_on_launch) == of_first.as_ref());
    subnets.dedup_by(|a, b| a.availability_zone == b.availability_zone);
    subnets
}

/// Returns the letter of one of the region's own availability zones.
pub(crate) fn letter<'a>(region: &str, zone: &'a str) -> Option<&'a str> {
    zone.strip_prefix(region).filter(|letter| letter.len() == 1)
}

/// Returns the zone of one of the cluster's machines in this region. A new machine prefers that zone, because AWS bills
/// the traffic between zones.
pub(crate) fn zone_of_cluster(request: &CreateRequest<'_>, region: &str) -> Option<String> {
    let cluster = request.workstation.cluster()?;
    let store = Store::at(&request.machine.store).ok()?;
    store.names().ok()?.iter().find_map(|name| {
        let record = store.load(name).ok()?;
        let settings = machine_cloud::stored_settings(&record.driver)?;
        let is_member = record.is_complete() && record.host_options.cluster.as_ref()?.as_str() == cluster;
        // The zone that is stored beside a subnet's id was not used.
        if !is_member || settings["Region"] != region || !settings["SubnetId"].is_null() {
            return None;
        }
        let zone = settings["Zone"].as_str()?;
        Some(letter(region, zone).unwrap_or(zone).to_owned()).filter(|letter| letter.len() == 1)
    })
}
