//! The subnet and the security groups of an instance.

use machine_cloud::cleanup::create_once;
use machine_cloud::{ApiError, ApiResult, Launch};
use machine_core::driver::DriverError;
use machine_core::ports::ENGINE_PORT;
use machine_driver::flags::invalid;
use serde::Deserialize;
use serde_json::Value;

use crate::AmazonEc2;
use crate::api::{Api, Query, Tags};
use crate::provider::GROUP;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Subnet {
    pub(crate) subnet_id: String,
    pub(crate) vpc_id: String,
    default_for_az: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Group {
    pub(crate) group_id: String,
    #[serde(default)]
    pub(crate) group_name: String,
    #[serde(default)]
    pub(crate) tag_set: Tags,
    #[serde(default)]
    ip_permissions: Vec<Permission>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Permission {
    ip_protocol: String,
    from_port: Option<String>,
}

impl Permission {
    fn is_for(&self, (protocol, port): Rule<'_>) -> bool {
        self.ip_protocol == protocol && self.from_port == Some(port.to_string())
    }
}

/// A protocol and a port.
pub(crate) type Rule<'a> = (&'a str, u16);

pub(crate) fn subnet(api: &Api<'_>) -> ApiResult<Subnet> {
    let AmazonEc2 { region, zone, subnet_id, vpc_id, .. } = api.settings;
    let zone = if zone.len() == 1 { format!("{region}{zone}") } else { zone.clone() };
    let query = Query::new("DescribeSubnets");
    let (mut query, mut what) = match subnet_id {
        Some(id) => (query.filter("subnet-id", id), format!("subnet {id} in {region}")),
        None => (query.filter("availability-zone", &zone), format!("subnet in {zone}")),
    };
    if let Some(vpc) = vpc_id {
        (query, what) = (query.filter("vpc-id", vpc), format!("{what} of {vpc}"));
    } else if subnet_id.is_none() {
        (query, what) = (query.filter("default-for-az", "true"), format!("default {what}"));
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

/// What every machine needs, and `--amazonec2-open-port`.
pub(crate) fn rules(settings: &AmazonEc2) -> Result<Vec<Rule<'_>>, DriverError> {
    let mut rules = vec![("tcp", settings.ssh_port), ("tcp", ENGINE_PORT)];
    for text in &settings.open_port {
        let (port, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
        match (protocol, port.parse()) {
            ("tcp" | "udp", Ok(port)) => rules.push((protocol, port)),
            _ => {
                return Err(invalid(&format!(
                    "--amazonec2-open-port {text}: use PORT, PORT/tcp or PORT/udp"
                )));
            }
        }
    }
    Ok(rules)
}

/// Finds or creates the instance's groups and opens its ports in them.
pub(crate) fn security_groups(api: &Api<'_>, launch: &Launch<'_>, vpc: &str) -> ApiResult<Vec<Group>> {
    let find = |name: &str| {
        let query = Query::new("DescribeSecurityGroups").filter("group-name", name).filter("vpc-id", vpc);
        Ok(api.list::<Group>(&query, "securityGroupInfo")?.pop())
    };
    let query = |name: &str| {
        Query::new("CreateSecurityGroup")
            .with("GroupName", name)
            .with("GroupDescription", "rmachine")
            .with("VpcId", vpc)
    };
    let mut groups = Vec::new();
    for name in &api.settings.security_group {
        groups.push(api.call.retry(
            || match find(name)?.map_or_else(|| created(api.send(&query(name))?), Ok) {
                // Another create was faster.
                Err(ApiError::Exists(message)) => Err(ApiError::Lost(message)),
                result => result,
            },
        )?);
    }
    if groups.is_empty() {
        let name = launch.owner.unique_name();
        let query = query(&name).tagged(&[GROUP], &launch.owner.labels());
        groups.push(create_once(
            api.call,
            launch.machine,
            GROUP,
            || find(&name),
            || created(api.send(&query)?),
        )?);
    }
    allow(api, &groups, &rules(api.settings)?)?;
    Ok(groups)
}

fn created(response: Value) -> ApiResult<Group> {
    serde_json::from_value(response)
        .map_err(|error| ApiError::Lost(format!("EC2: CreateSecurityGroup: {error}")))
}

/// Opens ports to the internet. A port that has a rule already is left alone: the user may have restricted its sources.
pub(crate) fn allow(api: &Api<'_>, groups: &[Group], rules: &[Rule<'_>]) -> ApiResult<()> {
    let Some(first) = groups.first().filter(|_| !api.settings.security_group_readonly) else { return Ok(()) };
    let has_rule =
        |rule: &&Rule<'_>| groups.iter().flat_map(|group| &group.ip_permissions).any(|it| it.is_for(**rule));
    for (protocol, port) in rules.iter().filter(|rule| !has_rule(rule)) {
        let query = Query::new("AuthorizeSecurityGroupIngress")
            .with("GroupId", &first.group_id)
            .with("IpPermissions.1.IpProtocol", protocol)
            .with("IpPermissions.1.FromPort", port)
            .with("IpPermissions.1.ToPort", port)
            .with("IpPermissions.1.IpRanges.1.CidrIp", "0.0.0.0/0");
        match api.call.retry(|| api.send_when_known(&query)) {
            Ok(_) | Err(ApiError::Exists(_)) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
