//! Implements `rmachine cluster port` for one machine. A cluster has no shared security group, so each rule goes into
//! the own group of each machine, and a machine that joins later copies the rules from the other members.

use std::collections::BTreeSet;
use std::net::IpAddr;

use machine_cloud::ApiResult;
use machine_core::driver::{DriverError, MachineDir};
use machine_core::firewall::{Ports, Rules, Source};
use machine_core::ports::ENGINE_PORT;

use crate::api::{Api, Query};
use crate::firewall::{self, Group, REVOKE};
use crate::provider::{Instance, instances};
use crate::rules::{self, Rule};

const SET_DESCRIPTION: &str = "UpdateSecurityGroupRuleDescriptionsIngress";

/// Returns the rules of all the instance's groups, except those that rmachine keeps for members and workstations.
pub(crate) fn list(api: &Api<'_>, instance: &Instance) -> ApiResult<Rules> {
    Ok(firewall::attached(api, instance)?
        .iter()
        .flat_map(Group::rules)
        .flat_map(|rule| rule.openings())
        .collect())
}

/// Adds and removes rules in the machine's own group. Changes nothing if a rule to remove is in another group.
pub(crate) fn change(
    api: &Api<'_>,
    machine: &MachineDir,
    instance: &Instance,
    add: &Rules,
    remove: &Rules,
) -> ApiResult<()> {
    let removed =
        |rule: &Rule| -> Option<(Ports, Source)> { rule.removable().intersection(remove).next().copied() };
    for group in firewall::attached(api, instance)? {
        let is_own = group.tag_set.owner().is_some_and(|owner| owner.machine == machine.id);
        // A rule for all protocols cannot be removed for just one of them.
        let mut fixed =
            group.rules().into_iter().filter(|rule| !is_own || rule.protocol == rules::ALL_PROTOCOLS);
        if let Some((ports, source)) = fixed.find_map(|rule| removed(&rule)) {
            let id = &group.group_id;
            let message = format!("{id} opens {ports} to {source} with a rule that rmachine cannot remove");
            return Err(DriverError::failed(message)
                .hint("change that security group in AWS's console")
                .into());
        }
    }
    let own = firewall::attach_own_group(api, machine, instance)?;
    let wanted: Vec<Rule> = add.iter().map(|(ports, source)| Rule::of_user(*ports, *source)).collect();
    admit(api, &own, &wanted)?;
    firewall::change(api, REVOKE, &own, |existing| {
        existing.iter().filter(|rule| removed(rule).is_some()).cloned().collect()
    })
}

/// Gives a machine that is joining the rules that `cluster port` has added to all other members in its region. If they
/// have restricted ssh or the engine, it does so too. `own` is the id of the machine's own group.
pub(crate) fn inherit(api: &Api<'_>, instance: &Instance, own: &str, members: &[IpAddr]) -> ApiResult<()> {
    let has_joined = |group: &Group| group.rules().iter().any(Rule::admits_member);
    if firewall::groups(api, |query| query.filter("group-id", own))?.iter().any(has_joined) {
        return Ok(());
    }
    let mut others = instances(api, Query::new("DescribeInstances").owned_by(None))?;
    others.retain(|other| {
        let private = if other.vpc_id == instance.vpc_id { other.private_ip_address } else { None };
        [other.ip_address, private].iter().flatten().any(|address| members.contains(address))
    });
    let ids: BTreeSet<&str> = others.iter().flat_map(Instance::group_ids).collect();
    let mut groups = firewall::groups(api, |query| query.owned_by(None))?;
    groups.retain(|group| ids.contains(group.group_id.as_str()) && has_joined(group));
    let of_members: Vec<Vec<Rule>> = groups.iter().map(Group::rules).collect();
    let (common, restricted) = rules::inherited(&of_members, &[api.settings.ssh_port, ENGINE_PORT]);
    if common.is_empty() {
        return Ok(());
    }
    admit(api, own, &common)?;
    firewall::change(api, REVOKE, own, |existing| {
        existing.iter().filter(|rule| restricted.contains(rule)).cloned().collect()
    })
}

/// Adds the rules to the group. One that exists for another reason gets its description, so that it stays and is copied.
fn admit(api: &Api<'_>, group: &str, wanted: &[Rule]) -> ApiResult<()> {
    firewall::change(api, SET_DESCRIPTION, group, |existing| {
        let is_unmarked = |rule: &&Rule| existing.iter().any(|it| it.duplicates(rule) && it != *rule);
        wanted.iter().filter(is_unmarked).cloned().collect()
    })?;
    firewall::authorize(api, group, wanted)
}
