//! Determines the order in which to request starts and stops. This module does no I/O.
//!
//! The order matters because the supervisor receives one request at a time, and applies `After=` and `Before=` only
//! among jobs that are already queued.

use std::collections::{BTreeMap, BTreeSet};

use fleet_unit::{UnitName, UnitOptions};
use serde::{Deserialize, Serialize};

use crate::dependents::named_in;

/// The ordering constraints of one unit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Order {
    after: Vec<String>,
    before: Vec<String>,
}

impl Order {
    pub(crate) fn of(name: &UnitName, options: &UnitOptions) -> Option<Self> {
        let order =
            Self { after: named_in(name, options, "After"), before: named_in(name, options, "Before") };
        (order != Self::default()).then_some(order)
    }
}

/// Sorts units by their number of direct and indirect predecessors, which puts each unit after its predecessors.
pub(crate) fn sort_for_start(names: &mut [UnitName], orders: &BTreeMap<UnitName, Order>) {
    if names.len() < 2 {
        return;
    }
    let mut earlier = BTreeMap::<&str, Vec<&str>>::new();
    for (name, order) in orders {
        earlier.entry(name.as_str()).or_default().extend(order.after.iter().map(String::as_str));
        for later in &order.before {
            earlier.entry(later).or_default().push(name.as_str());
        }
    }
    names.sort_by_cached_key(|name| {
        let mut found = BTreeSet::new();
        let mut pending = vec![name.as_str()];
        while let Some(next) = pending.pop() {
            pending.extend(earlier.get(next).into_iter().flatten().copied().filter(|it| found.insert(*it)));
        }
        found.len()
    });
}
