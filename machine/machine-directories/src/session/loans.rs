//! Lets a container use the user's files, whichever uid it runs as.
//!
//! The machine's kernel checks permissions against one cached owner and mode for each file, and refetches them before
//! it denies access. When a caller with another uid (neither root nor the user) fetches them, the server reports that
//! uid as the file's temporary owner. This module calls that a loan.
//!
//! There is a race: between that fetch and the kernel's check, a reply to another thread may overwrite the cached owner
//! and mode. Every reply that could do so therefore also grants access to the temporary owner. Such replies have a
//! cache timeout of zero, so `stat` does not show their altered attributes.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use crate::object::Stat;
use crate::wire::Validity;

/// How long a uid remains a file's temporary owner after it last needed the owner's rights.
const TERM: Duration = Duration::from_secs(2);

/// Who sent a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Caller {
    User,
    Root,
    Stranger(u32),
    Replayer,
}

#[derive(Debug)]
struct Loan {
    uid: u32,
    /// When the temporary owner last did something that the mode allows only to the owner.
    needed: Option<Instant>,
    /// Whether the temporary ownership has expired. If so, the server sends the true attributes in its next reply to
    /// the machine's replaying thread, which restores them in the kernel's cache.
    is_due: bool,
}

impl Loan {
    fn is_needed(&self) -> bool {
        self.needed.is_some_and(|since| since.elapsed() < TERM)
    }
}

/// The temporary owners of files, by node.
#[derive(Debug, Default)]
pub(super) struct Loans {
    by_node: HashMap<u64, Loan>,
}

impl Loans {
    /// Adapts the owner and mode of one of the user's files to the caller. `is_getattr` says whether the attributes are
    /// for a `GETATTR` reply, the only kind of reply whose attributes a program sees directly.
    pub(super) fn adapt(
        &mut self,
        id: u64,
        caller: Caller,
        is_getattr: bool,
        stat: &mut Stat,
        validity: &mut Validity,
    ) {
        let owners_rights = (stat.mode >> 6) & 0o7;
        match (caller, self.by_node.get(&id), is_getattr) {
            (Caller::Replayer, Some(Loan { is_due: true, .. }), _) => {
                self.by_node.remove(&id);
                return;
            }
            // The file may get its first temporary owner at any moment of a replay, so give everyone the owner's
            // rights.
            (Caller::Replayer, ..) => stat.mode |= owners_rights * 0o11,
            (Caller::Stranger(uid), _, true) => {
                let loan = self.by_node.entry(id).or_insert(Loan { uid, needed: None, is_due: false });
                loan.uid = uid;
                stat.uid = uid;
                // No request reveals that the caller is searching a private directory, so assume that it needs the
                // owner's rights.
                if owners_rights & !stat.mode & 0o5 != 0 {
                    self.renew(id);
                }
            }
            (Caller::Stranger(uid), Some(_), false) => stat.uid = uid,
            (Caller::Root, Some(loan), _) if loan.is_needed() => stat.uid = loan.uid,
            (Caller::User, Some(loan), false) if loan.is_needed() => {
                stat.mode |= owners_rights * 0o11;
            }
            (Caller::Stranger(_) | Caller::Root | Caller::User, ..) => return,
        }
        validity.attributes = 0;
    }

    /// Extends this node's temporary ownership, if it has one, because the temporary owner has needed it.
    pub(super) fn renew(&mut self, id: u64) {
        if let Some(loan) = self.by_node.get_mut(&id) {
            loan.needed = Some(Instant::now());
            loan.is_due = false;
        }
    }

    /// Returns the nodes whose temporary ownership ends now. The caller must make the kernel refetch their attributes.
    /// Until then, the kernel still sees the temporary owner, so it caches nothing of these files and refuses the
    /// user's `chmod`.
    pub(super) fn expire(&mut self) -> Vec<u64> {
        self.by_node.retain(|_, loan| !loan.is_due);
        let unneeded = self.by_node.iter_mut().filter(|(_, loan)| !loan.is_needed());
        unneeded
            .map(|(id, loan)| {
                loan.is_due = true;
                *id
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the owner and the mode that `caller` sees for a file of uid 1000, and whether the kernel may cache them.
    fn shown(loans: &mut Loans, caller: Caller, is_getattr: bool, mode: u32) -> (u32, u32, bool) {
        let mut stat = Stat { uid: 1000, mode, ..Stat::default() };
        let mut validity = Validity { name: 9, attributes: 9 };
        loans.adapt(7, caller, is_getattr, &mut stat, &mut validity);
        (stat.uid, stat.mode, validity.attributes > 0)
    }

    #[test]
    fn a_replay_denies_no_stranger_and_ends_a_loan_that_was_not_needed() {
        let loans = &mut Loans::default();
        assert_eq!(shown(loans, Caller::Replayer, false, 0o640), (1000, 0o666, false));
        assert_eq!(shown(loans, Caller::Stranger(33), false, 0o644), (1000, 0o644, true));
        assert_eq!(shown(loans, Caller::Stranger(33), true, 0o644), (33, 0o644, false));
        assert_eq!(shown(loans, Caller::Root, true, 0o644), (1000, 0o644, true));
        assert_eq!(loans.expire(), [7]);
        assert_eq!(shown(loans, Caller::Replayer, false, 0o644), (1000, 0o644, true));
        assert!(loans.by_node.is_empty());
    }

    #[test]
    fn a_needed_loan_is_kept_and_the_user_still_sees_the_truth() {
        let loans = &mut Loans::default();
        assert_eq!(shown(loans, Caller::Stranger(33), true, 0o700), (33, 0o700, false));
        assert!(loans.expire().is_empty());
        assert_eq!(shown(loans, Caller::Root, true, 0o700), (33, 0o700, false));
        assert_eq!(shown(loans, Caller::User, false, 0o700), (1000, 0o777, false));
        assert_eq!(shown(loans, Caller::User, true, 0o700), (1000, 0o700, true));
    }
}
