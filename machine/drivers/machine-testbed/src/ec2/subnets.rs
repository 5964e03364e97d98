//! The subnets of the default VPC `vpc-1`, and of the user's `vpc-2`.

use super::{Ec2Mock, xml};
use crate::Request;
use crate::habits::Behaviour;

/// Each subnet's id, zone and VPC, and whether it is public. EC2 lists subnets in no particular order.
const SUBNETS: [(&str, &str, &str, bool); 7] = [
    ("subnet-3", "us-east-1c", "vpc-1", true),
    ("subnet-0", "us-east-1-bos-1a", "vpc-1", true),
    ("subnet-1", "us-east-1a", "vpc-1", true),
    ("subnet-2", "us-east-1b", "vpc-1", true),
    ("subnet-4", "us-east-1a", "vpc-2", true),
    ("subnet-5", "us-east-1b", "vpc-2", false),
    ("subnet-6", "us-east-1c", "vpc-2", true),
];

impl Ec2Mock {
    pub(super) fn describe_subnets(&self, request: &Request) -> String {
        let lacks_first_zone = self.habits.has(Behaviour::LacksFirstZone);
        let mut items = String::new();
        for (id, zone, vpc, is_public) in SUBNETS {
            let fields = [
                ("subnet-id", "subnetId", id),
                ("availability-zone", "availabilityZone", zone),
                ("vpc-id", "vpcId", vpc),
                ("default-for-az", "defaultForAz", if vpc == "vpc-1" { "true" } else { "false" }),
                ("map-public-ip-on-launch", "mapPublicIpOnLaunch", if is_public { "true" } else { "false" }),
            ];
            let is_selected = request.filters().iter().all(|(name, value)| {
                fields.iter().find(|field| field.0 == *name).expect("a known filter").2 == *value
            });
            if is_selected && !(lacks_first_zone && zone == "us-east-1a") {
                items += &xml("item", &fields.map(|(_, element, value)| xml(element, value)).concat());
            }
        }
        xml("subnetSet", &items)
    }
}

pub(super) fn zone_of(subnet: &str) -> Option<&'static str> {
    Some(SUBNETS.iter().find(|(id, ..)| *id == subnet)?.1)
}
