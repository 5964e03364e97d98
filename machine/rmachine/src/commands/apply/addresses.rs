//! Chooses private addresses for a new cluster whose file puts all machines into one network at EC2. Public addresses
//! change there whenever an instance starts, and Kubernetes cannot use them.
//!
//! `create` cannot choose so: it does not know whether the next command adds a machine elsewhere.

use apply_core::file::Group;
use machine_cluster::cluster;
use machine_cluster::routing::PeerAddress;
use machine_control::failure::Failure;

use super::Run;

/// The options that choose an instance's account and region.
const LOCATION: [&str; 4] =
    ["amazonec2-region", "amazonec2-profile", "amazonec2-access-key", "amazonec2-endpoint"];

/// Returns the `--cluster-address` for the first machines of a cluster. Later machines follow the members by themselves.
pub(super) fn of_first_machines(run: &Run<'_>) -> Result<Option<PeerAddress>, Failure> {
    let is_new = cluster::find(run.context, run.cluster)?.is_none_or(|record| record.members.is_empty());
    Ok((is_new && share_a_vpc(&run.input.file.groups)).then_some(PeerAddress::Private))
}

fn share_a_vpc(groups: &[Group]) -> bool {
    let leaves_it_open = |group: &Group| {
        group.driver == "amazonec2"
            && ["cluster-address", "discovery"].iter().all(|flag| group.setting(flag).is_none())
    };
    groups.iter().all(|group| leaves_it_open(group) && network(group) == network(&groups[0]))
}

/// Returns the values of the options that decide the VPC of an entry's machines.
fn network(group: &Group) -> Vec<Option<&Vec<String>>> {
    let vpc = group.setting("amazonec2-vpc-id").or_else(|| group.setting("amazonec2-subnet-id"));
    let settings = LOCATION.iter().map(|flag| group.setting(flag)).chain([vpc]);
    settings.map(|setting| Some(&setting?.values)).collect()
}
