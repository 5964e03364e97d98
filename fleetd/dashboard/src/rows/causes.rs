//! Finds the problems that are only effects of another problem, so that the page lists each cause as a single row.

use std::collections::{BTreeMap, BTreeSet};

use super::{Health, Kind, Row, store};

/// The length of the longest chain of causes. That chain has four rows: a machine, its store member, the store, and
/// another member.
const MAX_DEPTH: usize = 4;

/// Replaces each row's candidate causes with the root causes that they lead to.
pub(super) fn resolve(rows: &mut [Row]) {
    let problems: BTreeMap<&str, &Row> =
        rows.iter().filter(|row| row.status.health >= Health::Warning).map(|row| (&*row.id, row)).collect();
    let resolve = |row: &Row| {
        let mut roots = BTreeMap::new();
        if row.status.health >= Health::Warning {
            find_roots(&problems, row, MAX_DEPTH, &mut roots);
        }
        let is_curable = roots.values().any(|root| root.status.cure.is_some());
        (roots.into_keys().map(str::to_owned).collect::<BTreeSet<_>>(), is_curable)
    };
    let resolved: Vec<_> = rows.iter().map(resolve).collect();
    for (row, (causes, is_curable)) in rows.iter_mut().zip(resolved) {
        row.causes = causes.into_iter().collect();
        if row.kind == Kind::Store && is_curable {
            // Do not suggest `cluster recover`, which is for machines that will not come back.
            row.status.next = store::FROZEN.into();
        }
    }
}

fn find_roots<'a>(
    problems: &BTreeMap<&str, &'a Row>,
    effect: &Row,
    depth: usize,
    roots: &mut BTreeMap<&'a str, &'a Row>,
) -> bool {
    let suspects = effect.causes.iter().filter_map(|id| problems.get(id.as_str()).copied());
    let mut is_explained = false;
    for cause in suspects.filter(|cause| depth > 0 && explains(cause, effect)) {
        if !find_roots(problems, cause, depth - 1, roots) {
            roots.insert(&cause.id, cause);
        }
        is_explained = true;
    }
    is_explained
}

/// Returns whether the problem of the row `cause` explains the problem of the row `effect`. A machine counts as a cause
/// only if it is absent, or if it has failed and `effect` is a store member. For example, a machine that is merely
/// short of disk space does not explain why a unit waits.
fn explains(cause: &Row, effect: &Row) -> bool {
    cause.kind != Kind::Machine
        || cause.traits.contains(&"absent")
        || effect.kind == Kind::Member && cause.status.health == Health::Failed
}

/// The row id of a machine.
pub(super) fn machine(id: &str) -> String {
    format!("machine/{id}")
}
