//! The inbound rules of security groups. A request fails as a whole if it adds a rule twice or changes a missing one.
//! A rule's description is not part of its identity.

use super::{Ec2Mock, GROUP, Outcome, xml};
use crate::Request;

#[derive(Clone)]
pub(super) struct Rule {
    /// The protocol, the first and the last port, and the source.
    identity: [String; 4],
    description: String,
}

impl Ec2Mock {
    /// The ports that security groups allow, as `22/tcp`.
    #[must_use]
    pub fn open_ports(&self) -> Vec<String> {
        let rules = self.objects.iter().flat_map(|it| &it.rules);
        rules.map(|Rule { identity: [protocol, port, ..], .. }| format!("{port}/{protocol}")).collect()
    }

    pub(super) fn change_rules(&mut self, request: &Request) -> Outcome {
        let group = self.find(GROUP, "groupId", request.field("GroupId")).ok_or("InvalidGroup.NotFound")?;
        let mut rules = group.rules.clone();
        for index in 1.. {
            let part = |name: &str| request.field(&format!("IpPermissions.{index}.{name}")).to_owned();
            if part("IpProtocol").is_empty() {
                break;
            }
            let [v4, v6] = ["IpRanges.1.CidrIp", "Ipv6Ranges.1.CidrIpv6"].map(part);
            if v4.contains(':') || v6.contains('.') {
                return Err("InvalidParameterValue");
            }
            let rule = Rule {
                identity: [part("IpProtocol"), part("FromPort"), part("ToPort"), v4 + &v6],
                description: part("IpRanges.1.Description") + &part("Ipv6Ranges.1.Description"),
            };
            match (request.field("Action"), rules.iter().position(|it| it.identity == rule.identity)) {
                ("AuthorizeSecurityGroupIngress", None) => rules.push(rule),
                ("AuthorizeSecurityGroupIngress", Some(_)) => return Err("InvalidPermission.Duplicate"),
                ("RevokeSecurityGroupIngress", Some(position)) => drop(rules.remove(position)),
                (_, Some(position)) => rules[position] = rule,
                (_, None) => return Err("InvalidPermission.NotFound"),
            }
        }
        group.rules = rules;
        Ok(xml("return", "true"))
    }
}

impl Rule {
    pub(super) fn xml(&self) -> String {
        let [protocol, from, to, source] = &self.identity;
        let (list, element) =
            if source.contains(':') { ("ipv6Ranges", "cidrIpv6") } else { ("ipRanges", "cidrIp") };
        let range = xml("item", &(xml(element, source) + &xml("description", &self.description)));
        xml(
            "item",
            &[xml("ipProtocol", protocol), xml("fromPort", from), xml("toPort", to), xml(list, &range)]
                .concat(),
        )
    }
}
