//! Plans changes to the members of the store.
//!
//! A new member is a learner until it has caught up, so an unreachable new member cannot break the quorum. Each plan is
//! computed from the current members, not from earlier steps, and can therefore be repeated after a failure.

use std::collections::BTreeMap;

use crate::Kind;

/// A member, as the store lists it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Member {
    pub id: u64,
    /// The member's name, which is empty until the member has started.
    pub name: String,
    pub peer_urls: Vec<String>,
    pub is_learner: bool,
}

impl Member {
    /// Creates a member from an entry of etcd's member list.
    #[must_use]
    pub fn new(id: u64, name: String, peer_urls: Vec<String>, is_learner: bool) -> Self {
        Self { id, name, peer_urls, is_learner }
    }

    /// Returns whether this member is listed with a placeholder URL. A member gets the placeholder when another member
    /// takes over its URL, and keeps it until it reports a new URL.
    #[must_use]
    pub fn is_displaced(&self) -> bool {
        self.is_at(&nowhere(self.id))
    }

    /// Returns whether `url` is a peer URL of this member.
    #[must_use]
    pub fn is_at(&self, url: &str) -> bool {
        self.peer_urls.iter().any(|it| it == url)
    }
}

/// One request to the store.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Change {
    /// Adds a learner with this peer URL.
    AddLearner(String),
    /// Promotes a learner. The store refuses until the learner has caught up.
    Promote(u64),
    /// Removes a member. The store refuses if the other voters would lose their quorum.
    Remove(u64),
    /// Changes a member's peer URL. The store refuses a URL that another member has.
    Update(u64, String),
}

/// Finds a node's store member by node id or by URL. For a standalone node, the URL counts only until the member has
/// started, because the node's address may later be reassigned to another node.
#[must_use]
pub fn find<'a>(members: &'a [Member], kind: Kind, id: &str, url: &str) -> Option<&'a Member> {
    members.iter().find(|it| it.name == id || (kind == Kind::Hosted || it.name.is_empty()) && it.is_at(url))
}

/// Finds the id of a node's store member. `claims` maps each machine id to the member id that the machine has recorded
/// as its own. A claim takes precedence over a matching URL, because the URL may have been reassigned to another
/// machine.
#[must_use]
pub fn find_by_claims(
    members: &[Member],
    claims: &BTreeMap<String, u64>,
    kind: Kind,
    id: &str,
    url: &str,
) -> Option<u64> {
    let claimed = members.iter().find(|it| claims.get(id) == Some(&it.id));
    let free: Vec<Member> = members.iter().filter(|it| !is_anothers(claims, id, it.id)).cloned().collect();
    claimed.or_else(|| find(&free, kind, id, url)).map(|it| it.id)
}

/// Plans the addition of a node. As in [`add_node`], a member that already has the node's URL is normally removed.
/// However, if another machine has claimed that member, the member is moved to a placeholder URL instead.
#[must_use]
pub fn add_beside_claims(
    members: &[Member],
    claims: &BTreeMap<String, u64>,
    id: &str,
    url: &str,
) -> Vec<Change> {
    let spare = |change| match change {
        Change::Remove(member) if is_anothers(claims, id, member) => Change::Update(member, nowhere(member)),
        other => other,
    };
    add_node(members, url).into_iter().map(spare).collect()
}

fn is_anothers(claims: &BTreeMap<String, u64>, id: &str, member: u64) -> bool {
    claims.iter().any(|(machine, claimed)| *claimed == member && machine != id)
}

/// Moves a member to the URL at which it listens. Any other member listed at that URL is moved away first, so that two
/// members can swap addresses.
#[must_use]
pub fn relocate(members: &[Member], id: u64, url: &str) -> Vec<Change> {
    if !members.iter().any(|it| it.id == id && !it.is_at(url)) {
        return Vec::new();
    }
    let displaced = members.iter().filter(|it| it.is_at(url)).map(|it| Change::Update(it.id, nowhere(it.id)));
    displaced.chain([Change::Update(id, url.to_owned())]).collect()
}

/// Returns a unique placeholder URL for a member. Calls to it fail at once, without sending a packet or a DNS query.
fn nowhere(id: u64) -> String {
    format!("unixs://address-unknown-{id:x}:0")
}

/// Plans the addition of a node that has no store data yet. The node joins as a learner, and replaces any former member
/// at its URL.
#[must_use]
pub fn add_node(members: &[Member], url: &str) -> Vec<Change> {
    let former = members.iter().filter(|it| it.is_at(url)).map(|it| Change::Remove(it.id));
    former.chain([Change::AddLearner(url.to_owned())]).collect()
}

/// Plans the addition of a machine that rmachine creates. The machine replaces any former member with the same name or
/// URL.
#[must_use]
pub fn add_machine(members: &[Member], name: &str, url: &str) -> Vec<Change> {
    let mut changes = Vec::new();
    for member in members {
        if member.is_at(url) && member.name.is_empty() && member.is_learner {
            // The response to an earlier attempt was lost; this member has never started.
            return changes;
        }
        if member.is_at(url) || member.name == name {
            changes.push(Change::Remove(member.id));
        }
    }
    changes.push(Change::AddLearner(url.to_owned()));
    changes
}

/// Promotes a member, unless it already votes.
#[must_use]
pub fn promote(members: &[Member], id: u64) -> Vec<Change> {
    let votes = members.iter().any(|it| it.id == id && !it.is_learner);
    if votes { Vec::new() } else { vec![Change::Promote(id)] }
}

/// Removes the members of a machine that rmachine deletes. The last member stays: a store cannot be without one.
#[must_use]
pub fn remove_machine(members: &[Member], name: &str, url: &str) -> Vec<Change> {
    let own = members.iter().filter(|it| members.len() > 1 && (it.is_at(url) || it.name == name));
    own.map(|it| Change::Remove(it.id)).collect()
}

#[cfg(test)]
mod tests {
    use super::Change::{AddLearner, Promote, Remove};
    use super::*;

    /// Parses a member list. For example, `a@x @y?` means the voter `a` at `x`, and a learner at `y` that has not
    /// started. Ids start at 1.
    fn members(text: &str) -> Vec<Member> {
        let member = |(word, id): (&str, u64)| {
            let (name, url) = word.trim_end_matches('?').split_once('@').unwrap();
            Member::new(id, name.into(), vec![url.into()], word.ends_with('?'))
        };
        text.split(' ').zip(1..).map(member).collect()
    }

    #[test]
    fn a_member_is_not_mistaken_for_the_machine_that_has_its_address() {
        let all =
            [(1, "x"), (2, "y")].map(|(id, url)| Member::new(id, "host".into(), vec![url.into()], false));
        let claims = BTreeMap::from([("a".to_owned(), 1), ("b".to_owned(), 9)]);
        let find = |id, url| find_by_claims(&all, &claims, Kind::Hosted, id, url);
        assert_eq!([find("a", "y"), find("c", "x"), find("b", "y")], [Some(1), None, Some(2)]);
        let gives_way = Change::Update(1, nowhere(1));
        assert_eq!(add_beside_claims(&all, &claims, "c", "x")[0], gives_way);
        assert_eq!(add_beside_claims(&all, &claims, "a", "x")[0], Change::Remove(1));
        assert_eq!(relocate(&all, 2, "x"), [gives_way, Change::Update(2, "x".into())]);
        assert_eq!(relocate(&all, 2, "y"), []);
        assert_eq!(relocate(&all, 9, "y"), []);
    }

    #[test]
    fn a_standalone_node_does_not_claim_another_member_at_its_address() {
        let list = members("a@x @y?");
        let id = |kind, id, url| find(&list, kind, id, url).map(|it| it.id);
        assert_eq!(id(Kind::Standalone, "a", "moved"), Some(1));
        assert_eq!(id(Kind::Standalone, "b", "x"), None);
        assert_eq!(id(Kind::Standalone, "b", "y"), Some(2));
        assert_eq!(id(Kind::Hosted, "b", "x"), Some(1));
    }

    #[test]
    fn a_new_member_replaces_its_predecessors() {
        let add = || AddLearner("y".into());
        assert_eq!(add_node(&members("a@x @y?"), "y"), [Remove(2), add()]);
        assert_eq!(add_machine(&members("a@x b@z c@y"), "b", "y"), [Remove(2), Remove(3), add()]);
        assert_eq!(add_machine(&members("a@x b@y?"), "b", "y"), [Remove(2), add()]);
        assert_eq!(add_machine(&members("a@x @y?"), "b", "y"), []);
    }

    #[test]
    fn only_a_voter_needs_no_promotion() {
        let list = members("a@x b@y?");
        assert_eq!([1, 2, 3].map(|id| promote(&list, id)), [vec![], vec![Promote(2)], vec![Promote(3)]]);
    }

    #[test]
    fn the_last_member_is_not_removed() {
        assert_eq!(remove_machine(&members("a@x b@z @y?"), "b", "y"), [Remove(2), Remove(3)]);
        assert_eq!(remove_machine(&members("b@y"), "b", "y"), []);
    }
}
