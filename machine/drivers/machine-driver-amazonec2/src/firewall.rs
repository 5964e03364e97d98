//! Manages the security groups of an instance. The user's own groups are never changed. If those groups have no rule
//! for a port, the port is opened in a second group that belongs only to the machine.
//!
//! The cluster's rules also go into the machine's own group, because a shared group would apply them to other
//! instances.

use std::net::IpAddr;

use machine_cloud::cleanup::create_once;
use machine_cloud::{ApiError, ApiResult, Owner, optional};
use machine_core::driver::{DriverError, ErrorKind, MachineDir};
use machine_core::ports::ENGINE_PORT;
use machine_driver::flags::invalid;
use serde::Deserialize;

use crate::api::{Api, Query, Tags};
use crate::provider::{GROUP, Instance};
use crate::rules::{self, Rule};
use crate::{AmazonEc2, ports};

/// The description of the groups that rmachine creates, shared groups included.
const DESCRIPTION: &str = "rmachine";
/// The prefix of a group's id. EC2 refuses group names with this prefix.
const ID_PREFIX: &str = "sg-";
const AUTHORIZE: &str = "AuthorizeSecurityGroupIngress";
pub(crate) const REVOKE: &str = "RevokeSecurityGroupIngress";

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Group {
    pub(crate) group_id: String,
    pub(crate) group_name: String,
    pub(crate) owner_id: String,
    pub(crate) tag_set: Tags,
    group_description: String,
    ip_permissions: Vec<Permission>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Permission {
    ip_protocol: String,
    from_port: String,
    to_port: String,
    ip_ranges: Vec<IpRange>,
    ipv6_ranges: Vec<IpRange>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct IpRange {
    #[serde(alias = "cidrIpv6")]
    cidr_ip: String,
    description: String,
}

impl Group {
    pub(crate) fn rules(&self) -> Vec<Rule> {
        let mut rules = Vec::new();
        for Permission { ip_protocol, from_port, to_port, ip_ranges, ipv6_ranges } in &self.ip_permissions {
            let other = (ip_ranges.is_empty() && ipv6_ranges.is_empty()).then(IpRange::default);
            rules.extend(ip_ranges.iter().chain(ipv6_ranges).cloned().chain(other).map(|range| Rule {
                protocol: ip_protocol.clone(),
                ports: from_port.parse().unwrap_or(0)..=to_port.parse().unwrap_or(0),
                source: range.cidr_ip,
                description: range.description,
            }));
        }
        rules
    }
}

pub(crate) fn groups(api: &Api<'_>, filter: impl FnOnce(Query) -> Query) -> ApiResult<Vec<Group>> {
    api.list(&filter(Query::new("DescribeSecurityGroups")), "securityGroupInfo")
}

/// Returns the groups of an instance.
pub(crate) fn attached(api: &Api<'_>, instance: &Instance) -> ApiResult<Vec<Group>> {
    let mut attached = Vec::new();
    for id in instance.group_ids() {
        attached.extend(groups(api, |query| query.filter("group-id", id))?);
    }
    Ok(attached)
}

/// Returns the rules for the ports that every machine needs, and for `--amazonec2-open-port`.
pub(crate) fn public_rules(settings: &AmazonEc2) -> Result<Vec<Rule>, DriverError> {
    let mut rules = vec![Rule::public("tcp", settings.ssh_port), Rule::public("tcp", ENGINE_PORT)];
    for text in settings.open_port.iter().filter(|text| !text.is_empty()) {
        let (port, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
        let ("tcp" | "udp", Ok(port)) = (protocol, port.parse()) else {
            return Err(invalid(&format!("--amazonec2-open-port {text}: use PORT, PORT/tcp or PORT/udp")));
        };
        let rule = Rule::public(protocol, port);
        if !rules.contains(&rule) {
            rules.push(rule);
        }
    }
    Ok(rules)
}

/// Fails unless the VPC has every group that is given by its id.
pub(crate) fn check(api: &Api<'_>, vpc: &str) -> ApiResult<()> {
    let mut ids = api.settings.security_group.iter().filter(|name| name.starts_with(ID_PREFIX));
    ids.try_for_each(|id| by_id(api, id, vpc).map(drop))
}

/// Finds or creates the groups of a new instance, opens its ports, and returns the groups' ids.
pub(crate) fn prepare(api: &Api<'_>, machine: &MachineDir, vpc: &str) -> ApiResult<Vec<String>> {
    let named = api.settings.security_group.iter().map(|name| shared_group(api, name, vpc));
    let named = named.collect::<ApiResult<Vec<Group>>>()?;
    let mut ids: Vec<String> = named.iter().map(|group| group.group_id.clone()).collect();
    if api.settings.security_group_readonly {
        return Ok(ids);
    }
    let mut missing = uncovered(&named, public_rules(api.settings)?);
    if let Some(shared) = named.iter().find(|group| group.group_description == DESCRIPTION) {
        authorize(api, &shared.group_id, &std::mem::take(&mut missing))?;
    }
    if !missing.is_empty() || api.settings.for_cluster {
        let own = own_group(api, machine, vpc)?;
        authorize(api, &own, &missing)?;
        ids.push(own);
    }
    Ok(ids)
}

/// Opens ports of a running instance to the internet.
pub(crate) fn open(api: &Api<'_>, machine: &MachineDir, instance: &Instance, ports: &[u16]) -> ApiResult<()> {
    let attached = attached(api, instance)?;
    let missing = uncovered(&attached, ports.iter().map(|port| Rule::public("tcp", *port)).collect());
    if missing.is_empty() || api.settings.security_group_readonly {
        return Ok(());
    }
    authorize(api, &attach_own_group(api, machine, instance)?, &missing)
}

/// Updates the machine's own security group to admit exactly these cluster members.
pub(crate) fn set_cluster_peers(
    api: &Api<'_>,
    machine: &MachineDir,
    instance: &Instance,
    members: &[IpAddr],
    workstation: Option<IpAddr>,
) -> ApiResult<()> {
    let id = if members.is_empty() {
        let Some(own) = groups(api, |query| query.owned_by(Some(machine.id)))?.pop() else { return Ok(()) };
        own.group_id
    } else {
        let own = attach_own_group(api, machine, instance)?;
        // This comes first, because the members' rules mark a group as complete.
        ports::inherit(api, instance, &own, members)?;
        own
    };
    let mut wanted = rules::of_cluster(members, workstation);
    let asked_for = public_rules(api.settings)?;
    if machine.dir.join(machine_core::files::KUBERNETES).exists() {
        wanted.extend(rules::of_kubernetes(members, workstation));
    }
    rules::sign(&mut wanted, &Owner::of(machine)?.store.unwrap_or_default().to_string());
    authorize(api, &id, &wanted)?;
    let revoked = change(api, REVOKE, &id, |existing| {
        let mut outdated = rules::outdated(existing, &wanted, workstation.is_none() && !members.is_empty());
        outdated.retain(|rule| !asked_for.contains(rule));
        outdated
    });
    match revoked.map_err(DriverError::from) {
        Err(error) if error.kind != ErrorKind::Cancelled => {
            api.call.warn(format!("{id} still admits addresses that have left the cluster: {error}"));
            Ok(())
        }
        result => Ok(result?),
    }
}

/// Returns those `rules` whose ports are not yet open in any of the groups. No rule is added for a port that is already
/// open, since the user may have restricted its sources on purpose.
fn uncovered(groups: &[Group], mut rules: Vec<Rule>) -> Vec<Rule> {
    let existing: Vec<Rule> = groups.iter().flat_map(Group::rules).collect();
    rules.retain(|rule| !existing.iter().any(|it| it.covers(rule)));
    rules
}

fn find(api: &Api<'_>, name: &str, vpc: &str) -> ApiResult<Option<Group>> {
    Ok(groups(api, |query| query.filter("group-name", name).filter("vpc-id", vpc))?.pop())
}

fn create(api: &Api<'_>, name: &str, vpc: &str, owner: Option<Owner>) -> ApiResult<Group> {
    let mut query = Query::new("CreateSecurityGroup")
        .with("GroupName", name)
        .with("GroupDescription", DESCRIPTION)
        .with("VpcId", vpc);
    if let Some(owner) = owner {
        query = query.tagged(&[GROUP], &owner.labels());
    }
    let id = api.send(&query)?["groupId"].as_str().map(str::to_owned);
    let group_id = id.ok_or_else(|| ApiError::Lost("EC2: CreateSecurityGroup: invalid response".into()))?;
    Ok(Group { group_id, group_description: DESCRIPTION.into(), ..Group::default() })
}

fn by_id(api: &Api<'_>, id: &str, vpc: &str) -> ApiResult<Group> {
    groups(api, |query| query.filter("group-id", id).filter("vpc-id", vpc))?.pop().ok_or_else(|| {
        let message = format!("{vpc} in {} has no security group {id}", api.settings.region);
        DriverError::check(message).hint("check `--amazonec2-region`, `-vpc-id` and `-subnet-id`").into()
    })
}

fn shared_group(api: &Api<'_>, name: &str, vpc: &str) -> ApiResult<Group> {
    if name.starts_with(ID_PREFIX) {
        return by_id(api, name, vpc);
    }
    api.call.retry(|| match find(api, name, vpc)?.map_or_else(|| create(api, name, vpc, None), Ok) {
        // A concurrent `create` won the race.
        Err(ApiError::Exists(message)) => Err(ApiError::Lost(message)),
        result => result,
    })
}

fn own_group(api: &Api<'_>, machine: &MachineDir, vpc: &str) -> ApiResult<String> {
    let owner = Owner::of(machine)?;
    let name = &owner.unique_name();
    Ok(create_once(
        api.call,
        machine,
        GROUP,
        || find(api, name, vpc),
        || create(api, name, vpc, Some(owner)),
    )?
    .group_id)
}

pub(crate) fn attach_own_group(
    api: &Api<'_>,
    machine: &MachineDir,
    instance: &Instance,
) -> ApiResult<String> {
    let own = own_group(api, machine, &instance.vpc_id)?;
    let mut ids = instance.group_ids();
    if ids.insert(&own) {
        let query = Query::new("ModifyInstanceAttribute").with("InstanceId", &instance.instance_id);
        let query =
            (1..).zip(ids).fold(query, |query, (number, id)| query.with(&format!("GroupId.{number}"), id));
        api.call.retry(|| api.send_when_known(&query))?;
    }
    Ok(own)
}

pub(crate) fn authorize(api: &Api<'_>, group: &str, rules: &[Rule]) -> ApiResult<()> {
    if rules.is_empty() {
        return Ok(());
    }
    change(api, AUTHORIZE, group, |existing| {
        rules.iter().filter(|rule| !existing.iter().any(|it| it.duplicates(rule))).cloned().collect()
    })
}

/// Applies `action` to the rules that `select` chooses. Each attempt reads the group again, because EC2 rejects a whole
/// request if it adds an existing rule or revokes a missing rule.
pub(crate) fn change(
    api: &Api<'_>,
    action: &'static str,
    id: &str,
    select: impl Fn(&[Rule]) -> Vec<Rule>,
) -> ApiResult<()> {
    api.call.retry(|| {
        let group = groups(api, |query| query.filter("group-id", id))?.pop().unwrap_or_default();
        let rules = select(&group.rules());
        let mut query = Query::new(action).with("GroupId", id);
        for (number, rule) in (1..).zip(&rules) {
            let name = |field: &str| format!("IpPermissions.{number}.{field}");
            let (list, cidr) =
                if rule.source.contains(':') { ("Ipv6Ranges", "CidrIpv6") } else { ("IpRanges", "CidrIp") };
            query = query
                .with(&name("IpProtocol"), &rule.protocol)
                .with(&name("FromPort"), rule.ports.start())
                .with(&name("ToPort"), rule.ports.end())
                .with(&name(&format!("{list}.1.{cidr}")), &rule.source)
                .with(&name(&format!("{list}.1.Description")), &rule.description);
        }
        let sent = match (rules.is_empty(), action) {
            (true, _) => return Ok(()),
            (_, REVOKE) => optional(api.send(&query)).map(drop),
            _ => api.send_when_known(&query).map(drop),
        };
        sent.map_err(
            |error| if let ApiError::Exists(message) = error { ApiError::Lost(message) } else { error },
        )
    })
}
