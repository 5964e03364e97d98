//! What real providers do to a request for a new server, each habit with the public report that records it. A mock
//! shows a habit once a test adds it to the mock's [`Habits`]. `tests/it/habits.rs` has the right result of each row.

use Behaviour::{FailsAnAction, HidesStock, LacksFirstZone, RemembersRefusedTokens};
use Extent::{AtFirst, Everywhere, In, Outside};

/// One recorded behaviour of a provider.
pub struct Habit {
    /// The habit's name, which begins with the driver's.
    pub name: &'static str,
    /// The report or the source file, on GitHub.
    pub source: &'static str,
    behaviour: Behaviour,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Behaviour {
    /// Refuses these requests with this answer.
    Refuses(Extent, Refusal),
    /// Creates the server, and then fails one of its actions.
    FailsAnAction,
    /// Lists every type as sold out, which does not prove that an order fails.
    HidesStock,
    /// Has no subnet in zone `a`.
    LacksFirstZone,
    /// Rejects the client token of a refused request if it comes again with other parameters.
    RemembersRefusedTokens,
}

/// The requests that a refusal applies to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Extent {
    /// The first three.
    AtFirst,
    /// Those for this location.
    In(&'static str),
    /// Those for any location except this one.
    Outside(&'static str),
    Everywhere,
}

/// An error response. DigitalOcean's has no code.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Refusal {
    pub(crate) status: u16,
    pub(crate) code: &'static str,
    pub(crate) message: &'static str,
}

const HCLOUD_GO: &str = "hetznercloud/hcloud-go:hcloud/error.go";

/// All habits. Most reports omit the HTTP status, which is then the one that the provider documents for the code.
pub const HABITS: &[Habit] = &[
    Habit {
        name: "hetzner: a location is full",
        source: "jenkinsci/hetzner-cloud-plugin#21",
        behaviour: refuses(In("fsn1"), 412, "resource_unavailable", "error during placement"),
    },
    Habit {
        name: "hetzner: locations are closed",
        source: "vitobotta/hetzner-k3s#704",
        behaviour: refuses(Outside("hel1"), 412, "resource_unavailable", "server location disabled"),
    },
    Habit {
        name: "hetzner: a type is retired in a location",
        source: "autobase-tech/autobase#1403",
        behaviour: refuses(In("fsn1"), 422, "invalid_input", "unsupported location for server type"),
    },
    Habit {
        name: "hetzner: a placement fails",
        source: HCLOUD_GO,
        behaviour: refuses(In("fsn1"), 422, "placement_error", "error during placement"),
    },
    Habit {
        name: "hetzner: a listed type is not sold to this account",
        source: "kubernetes/autoscaler#7038",
        behaviour: refuses(Everywhere, 412, "resource_unavailable", "we are unable to provision servers"),
    },
    Habit {
        name: "hetzner: a type is marked as unavailable everywhere",
        source: "robhunter/agentdeals#1286",
        behaviour: HidesStock,
    },
    Habit {
        name: "hetzner: a resource changes during the request",
        source: "hetznercloud/hcloud-go:hcloud/client_handler_retry.go",
        behaviour: refuses(AtFirst, 409, "conflict", "the resource has changed"),
    },
    Habit {
        name: "hetzner: the project is at its limit",
        source: HCLOUD_GO,
        behaviour: refuses(Everywhere, 403, "resource_limit_exceeded", "server limit reached"),
    },
    Habit {
        name: "hetzner: a server is billed although an action fails",
        source: "kubernetes/autoscaler#6364",
        behaviour: FailsAnAction,
    },
    Habit {
        name: "amazonec2: the account lacks zone a",
        source: "deis/deis#1601",
        behaviour: LacksFirstZone,
    },
    Habit {
        name: "amazonec2: a zone lacks the type",
        source: "runs-on/runs-on#5",
        behaviour: refuses(
            In("us-east-1a"),
            400,
            "Unsupported",
            "not supported in your requested Availability Zone",
        ),
    },
    Habit {
        name: "amazonec2: zones are full",
        source: "runs-on/runs-on#5",
        behaviour: refuses(
            Outside("us-east-1c"),
            500,
            "InsufficientInstanceCapacity",
            "no sufficient capacity",
        ),
    },
    Habit {
        name: "amazonec2: the region lacks the type",
        source: "hashicorp/terraform-provider-aws#9113",
        behaviour: refuses(
            Everywhere,
            400,
            "Unsupported",
            "The requested configuration is currently not supported.",
        ),
    },
    Habit {
        name: "amazonec2: a subnet is full",
        source: "juju/juju, in isSubnetConstrainedError",
        behaviour: refuses(
            In("us-east-1a"),
            400,
            "InsufficientFreeAddressesInSubnet",
            "not enough free addresses",
        ),
    },
    Habit {
        name: "amazonec2: a refused request uses up its token",
        source: "ubicloud/ubicloud#5898",
        behaviour: RemembersRefusedTokens,
    },
    Habit {
        name: "amazonec2: a new instance profile is unknown at first",
        source: "aws/aws-sdk-js-v3#5253",
        behaviour: refuses(AtFirst, 400, "InvalidParameterValue", "Invalid IAM Instance Profile name"),
    },
    Habit {
        name: "amazonec2: a new account is not verified yet",
        source: "skyplane-project/skyplane#799",
        behaviour: refuses(Everywhere, 400, "PendingVerification", "Your request is being validated"),
    },
    Habit {
        name: "amazonec2: a free account gets only some types",
        source: "splunk/attack_range#1302",
        behaviour: refuses(
            Everywhere,
            400,
            "InvalidParameterCombination",
            "type is not eligible for Free Tier.",
        ),
    },
    Habit {
        name: "amazonec2: the account is at its limit",
        source: "kubernetes-retired/kube-aws#270",
        behaviour: refuses(
            Everywhere,
            400,
            "InstanceLimitExceeded",
            "Your quota allows for 0 more running instance(s).",
        ),
    },
    Habit {
        name: "digitalocean: a region is closed to new customers",
        source: "pachadotdev/analogsea#180",
        behaviour: refuses(In("nyc3"), 422, "", "Region is not available"),
    },
    Habit {
        name: "digitalocean: a region lacks the size",
        source: "ChainSafe/forest-iac#437",
        behaviour: refuses(In("nyc3"), 422, "", "Size is not available in this region."),
    },
    Habit {
        name: "digitalocean: the team is at its limit",
        source: "OpenRouterLabs/spawn#3059",
        behaviour: refuses(
            Everywhere,
            422,
            "",
            "creating this/these droplet(s) will exceed your droplet limit",
        ),
    },
    Habit {
        name: "digitalocean: a size is locked",
        source: "digitalocean/api-v2#36",
        behaviour: refuses(Everywhere, 422, "", "This size is currently restricted"),
    },
];

const fn refuses(extent: Extent, status: u16, code: &'static str, message: &'static str) -> Behaviour {
    Behaviour::Refuses(extent, Refusal { status, code, message })
}

/// The habits that one mock shows.
#[derive(Default)]
pub struct Habits {
    /// The location of each request for a server so far.
    pub attempts: Vec<String>,
    behaviours: Vec<Behaviour>,
}

impl Habits {
    /// Shows the habit with this name from now on.
    pub fn add(&mut self, name: &str) {
        self.behaviours.push(HABITS.iter().find(|habit| habit.name == name).expect("a habit").behaviour);
    }

    pub(crate) fn has(&self, behaviour: Behaviour) -> bool {
        self.behaviours.contains(&behaviour)
    }

    /// Records a request for a server, and returns its refusal if a habit has one.
    pub(crate) fn refusal(&mut self, location: &str) -> Option<Refusal> {
        self.attempts.push(location.into());
        self.behaviours.iter().find_map(|behaviour| {
            let Behaviour::Refuses(extent, refusal) = *behaviour else { return None };
            let applies = match extent {
                AtFirst => self.attempts.len() <= 3,
                In(only) => location == only,
                Outside(spared) => location != spared,
                Everywhere => true,
            };
            applies.then_some(refusal)
        })
    }
}
