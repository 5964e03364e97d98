//! Applies the access rules for client certificates to the v2 tree, treating its paths as keys.

use bytes::Bytes;
use kv_api::{etcdserverpb::DeleteRangeRequest, internal::op::Op, prefix_end};
use kv_core::{OpError, Restriction, View};

/// What a request does to a path.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Access {
    /// The request reads the path and its direct children.
    List,
    /// The request reads everything below the path.
    ReadAll,
    /// The request changes the path. The caller needs read and delete rights for the path and all keys below it. Read
    /// rights are needed because a change returns the previous value. Delete rights are needed because a change can
    /// delete a directory or make it expire.
    Write,
}

/// Rejects an access to `path` if it involves a key that `restriction` or one of the store's closed prefixes denies.
pub(crate) fn check(
    view: &View,
    restriction: &Restriction,
    path: &str,
    access: Access,
) -> Result<(), OpError> {
    let rights = view.rights_within(restriction).without_closed_prefixes();
    let path = path.trim_end_matches('/');
    let own = Bytes::from(if path.is_empty() { "/" } else { path }.to_owned());
    let below = Bytes::from(format!("{path}/"));
    let mut ranges = vec![(own, Bytes::new())];
    match access {
        Access::ReadAll | Access::Write => ranges.push((below.clone(), prefix_end(&below))),
        Access::List => {
            let starts = restriction.read.closed.iter().map(|(_, range)| range.start().clone());
            let is_child =
                |key: &Bytes| key.strip_prefix(&below[..]).is_some_and(|name| !name.contains(&b'/'));
            ranges.extend(starts.filter(is_child).chain([below.clone()]).map(|key| (key, Bytes::new())));
        }
    }
    ranges.into_iter().try_for_each(|(key, range_end)| match access {
        Access::List | Access::ReadAll => rights.read(&key, &range_end),
        Access::Write => {
            rights.operation(&Op::DeleteRange(DeleteRangeRequest { key, range_end, prev_kv: true }))
        }
    })
}
