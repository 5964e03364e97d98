//! Which of a container's networks leads out.
//!
//! The endpoint with the highest `GwPriority` wins, then one of a network that is not internal, then one that
//! leads out in both families, then the first name; for each family the first that has a gateway. Its network
//! has the default route, and ports are published on it.

use std::cmp::Reverse;

use engine_types::network::DefaultRoutes;

/// What decides about an endpoint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Candidate {
    pub network: String,
    pub priority: i64,
    pub internal: bool,
    pub routes: DefaultRoutes,
}

/// The networks that lead out, by name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Gateways {
    pub ipv4: Option<String>,
    pub ipv6: Option<String>,
}

impl Gateways {
    /// The best network for each family.
    pub fn choose(mut candidates: Vec<Candidate>) -> Gateways {
        sort(&mut candidates);
        let first = |leads: fn(&Candidate) -> bool| {
            candidates.iter().find(|candidate| leads(candidate)).map(|candidate| candidate.network.clone())
        };
        Gateways { ipv4: first(|c| c.routes.ipv4), ipv6: first(|c| c.routes.ipv6) }
    }

    /// The default routes by way of a network.
    pub fn by(&self, network: &str) -> DefaultRoutes {
        DefaultRoutes {
            ipv4: self.ipv4.as_deref() == Some(network),
            ipv6: self.ipv6.as_deref() == Some(network),
        }
    }
}

/// The best comes first.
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

    /// `name priority families`; without families a network is internal.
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
