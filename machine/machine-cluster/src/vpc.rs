//! Lets an EC2 instance join at its private address if all members are in its VPC and use theirs.

use machine_control::context::Context;
use machine_control::machine::Machine;
use machine_core::cluster::Cluster;
use serde_json::Value;

/// Returns whether the cluster has other members, and all are listed at their private addresses in the VPC of `machine`.
pub(crate) fn has_only_private_neighbours(context: &Context, cluster: &Cluster, machine: &Machine) -> bool {
    let Some(own) = vpc(machine) else { return false };
    let mut others = cluster.others(&machine.record.name).peekable();
    others.peek().is_some()
        && others.all(|(name, member)| {
            crate::firewall::load(context, name).is_ok_and(|other| {
                other.driver.private_address() == Some(member.address.to_string())
                    && vpc(&other).as_ref() == Some(&own)
            })
        })
}

/// Returns an instance's account, its region, and the VPC or else the subnet that it was created with. Without either, the
/// instance is in the region's default VPC.
fn vpc(machine: &Machine) -> Option<[Value; 3]> {
    if machine.record.driver_name != "amazonec2" {
        return None;
    }
    let settings = machine.record.driver.get("ProviderSettings")?;
    let account = std::fs::read_to_string(machine.place.dir.join("account")).ok();
    let named = if settings["VpcId"].is_null() { &settings["SubnetId"] } else { &settings["VpcId"] };
    Some([account.into(), settings["Region"].clone(), named.clone()])
}
