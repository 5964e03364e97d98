//! Chooses the network that provides a container's default route.
//!
//! Endpoints are ranked by `GwPriority`, highest first. Three rules break ties, in this order: prefer a non-internal
//! network, prefer an endpoint with gateways for both address families, and sort by name. For each family, the winner
//! is the highest-ranked endpoint with a gateway. Its network gets the default route and the published ports.

use std::cmp::Reverse;

use engine_types::network::DefaultRoutes;

/// The properties by which an endpoint is ranked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Candidate {
    pub network: String,
    pub priority: i64,
    pub internal: bool,
    pub routes: DefaultRoutes,
}

/// The names of the networks that provide the default routes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Gateways {
    pub ipv4: Option<String>,
    pub ipv6: Option<String>,
}

impl Gateways {
    /// Chooses the best network for each address family.
    pub fn choose(mut candidates: Vec<Candidate>) -> Gateways {
        sort(&mut candidates);
        let first = |leads: fn(&Candidate) -> bool| {
            candidates.iter().find(|candidate| leads(candidate)).map(|candidate| candidate.network.clone())
        };
        Gateways { ipv4: first(|c| c.routes.ipv4), ipv6: first(|c| c.routes.ipv6) }
    }

    /// Returns the default routes that go through `network`.
    pub fn by(&self, network: &str) -> DefaultRoutes {
        DefaultRoutes {
            ipv4: self.ipv4.as_deref() == Some(network),
            ipv6: self.ipv6.as_deref() == Some(network),
        }
    }
}

/// Sorts candidates, best first.
pub fn sort(candidates: &mut [Candidate]) {
    candidates.sort_by(|one, other| {
        let key = |c: &Candidate| {
            let families = u8::from(c.routes.ipv4) + u8::from(c.routes.ipv6);
            (Reverse(c.priority), c.internal, Reverse(families))
        };
        key(one).cmp(&key(other)).then_with(|| one.network.cmp(&other.network))
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the names of the networks chosen as the IPv4 and the IPv6 gateway. Each network is given as `(name,
    /// priority, families)`, and is internal if `families` is empty.
    fn gateways(networks: &[(&str, i64, &str)]) -> (Option<String>, Option<String>) {
        let candidate = |(name, priority, families): &(&str, i64, &str)| Candidate {
            network: (*name).to_owned(),
            priority: *priority,
            internal: families.is_empty(),
            routes: DefaultRoutes { ipv4: families.contains('4'), ipv6: families.contains('6') },
        };
        let chosen = Gateways::choose(networks.iter().map(candidate).collect());
        (chosen.ipv4, chosen.ipv6)
    }

    #[test]
    fn the_gateway_is_chosen_as_docker_does() {
        let some = |name: &str| Some(name.to_owned());
        for (networks, ipv4, ipv6) in [
            (&[("back", 0, ""), ("front", 0, "4")][..], some("front"), None),
            (&[("b", 0, "4"), ("a", 0, "4")], some("a"), None),
            (&[("b", 1, "4"), ("a", 0, "4")], some("b"), None),
            (&[("a", 0, "4"), ("b", 0, "46")], some("b"), some("b")),
            (&[("a", 1, "4"), ("b", 0, "46")], some("a"), some("b")),
            (&[("back", 9, ""), ("front", 0, "4")], some("front"), None),
            (&[("back", 0, "")], None, None),
            (&[], None, None),
        ] {
            assert_eq!(gateways(networks), (ipv4, ipv6), "{networks:?}");
        }
    }
}
