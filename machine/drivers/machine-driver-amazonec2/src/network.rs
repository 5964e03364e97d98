//! Chooses the subnet of an instance.

use machine_cloud::ApiResult;
use machine_core::driver::DriverError;
use serde::Deserialize;

use crate::AmazonEc2;
use crate::api::{Api, Query};

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Subnet {
    pub(crate) subnet_id: String,
    pub(crate) vpc_id: String,
    default_for_az: Option<String>,
}

pub(crate) fn subnet(api: &Api<'_>) -> ApiResult<Subnet> {
    let AmazonEc2 { region, zone, subnet_id, vpc_id, .. } = api.settings;
    let zone = if zone.len() == 1 { format!("{region}{zone}") } else { zone.clone() };
    let query = Query::new("DescribeSubnets");
    let (mut query, mut what) = match subnet_id {
        Some(id) => (query.filter("subnet-id", id), format!("subnet {id} in {region}")),
        None => (query.filter("availability-zone", &zone), format!("subnet in {zone}")),
    };
    if let Some(vpc) = vpc_id {
        query = query.filter("vpc-id", vpc);
        what = format!("{what} of {vpc}");
    } else if subnet_id.is_none() {
        query = query.filter("default-for-az", "true");
        what = format!("default {what}");
    }
    let subnets: Vec<Subnet> = api.list(&query, "subnetSet")?;
    subnets
        .into_iter()
        .min_by_key(|it| (it.default_for_az.as_deref() != Some("true"), it.subnet_id.clone()))
        .ok_or_else(|| {
            let hint = "check `--amazonec2-region`, `-zone`, `-vpc-id` and `-subnet-id`";
            DriverError::check(format!("the account has no {what}")).hint(hint).into()
        })
}
