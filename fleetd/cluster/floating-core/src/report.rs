//! Each manager's report at `GET /fleet/v1/addresses`, and the summary of all reports.

use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};

/// One manager's view of one address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Report {
    /// The floating address.
    pub address: Ipv4Addr,
    /// Whether this manager holds the address.
    pub holds: bool,
    /// The reason why this manager cannot hold the address, or is not its only holder.
    pub problem: Option<String>,
}

impl Report {
    /// Creates a report for one address.
    #[must_use]
    pub fn new(address: Ipv4Addr, holds: bool, problem: Option<String>) -> Self {
        Self { address, holds, problem }
    }
}

/// The state of one address in the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
#[non_exhaustive]
pub struct Summary {
    /// The floating address.
    pub address: Ipv4Addr,
    /// The name of the machine that holds the address, if exactly one does.
    pub holder: Option<String>,
    /// The reason why the address may be unreachable for clients.
    pub problem: Option<String>,
}

/// Summarizes the reports, sorted by address. Each report is paired with the name of its machine.
#[must_use]
pub fn summarize(mut reports: Vec<(String, Report)>) -> Vec<Summary> {
    reports.sort_by_key(|(_, report)| report.address);
    reports.chunk_by(|(_, one), (_, other)| one.address == other.address).map(summarize_one).collect()
}

fn summarize_one(reports: &[(String, Report)]) -> Summary {
    let holders: Vec<_> = reports.iter().filter(|(_, report)| report.holds).collect();
    let (holder, problem) = match holders[..] {
        [(name, report)] => (Some(name.clone()), report.problem.clone()),
        [] => {
            let cause =
                reports.iter().find_map(|(name, it)| Some(format!("; `{name}`: {}", it.problem.as_ref()?)));
            (None, Some(format!("no manager holds it{}", cause.unwrap_or_default())))
        }
        _ => {
            let names: Vec<_> = holders.iter().map(|(name, _)| format!("`{name}`")).collect();
            (
                None,
                Some(format!("{} hold it, since broadcasts do not pass between them", names.join(" and "))),
            )
        }
    };
    Summary { address: reports[0].1.address, holder, problem }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_in_order_with_exactly_one_holder() {
        let problem = |a, b| {
            let address = Ipv4Addr::new(192, 0, 2, 50);
            let first = ("a".into(), Report::new(address, a, None));
            let second = ("b".into(), Report::new(address, b, Some("why".into())));
            summarize(vec![first, second]).remove(0).problem
        };
        assert_eq!(problem(true, false), None);
        assert_eq!(problem(false, true).unwrap(), "why");
        assert_eq!(problem(false, false).unwrap(), "no manager holds it; `b`: why");
        assert!(problem(true, true).unwrap().starts_with("`a` and `b` hold it"));
    }
}
