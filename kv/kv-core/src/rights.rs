//! Checks a user's permissions. The check uses the same state as the operation, so permissions cannot change between
//! the two.

use std::sync::OnceLock;

use bytes::Bytes;
use kv_api::{
    ErrorKind, KeyRange,
    authpb::permission::Type,
    etcdserverpb::{PutRequest, RangeRequest, RequestOp, TxnRequest, request_op::Request},
    internal::{auth_change::Change, op::Op as Kind},
};

use crate::{OpError, Restriction, View, auth::ROOT, restriction::Declared};

/// The user who makes a request, and the auth revision at which the user was authenticated. The default is anonymous.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Caller {
    pub name: String,
    pub revision: u64,
}

/// The permissions of a caller.
pub struct Rights<'v> {
    view: &'v View,
    /// The granted permissions. `None` grants everything.
    granted: Option<Vec<(Type, KeyRange)>>,
    restriction: Option<&'v Restriction>,
    /// A lazily filled cache of the closed prefixes that the store declares, or `None` if they do not apply to this
    /// caller.
    closed_prefixes: Option<OnceLock<Declared>>,
}

impl View {
    /// Returns the rights of `caller`. Everything is allowed while authentication is disabled.
    ///
    /// # Errors
    /// Fails if the caller is anonymous or must authenticate again.
    pub fn rights(&self, caller: &Caller) -> Result<Rights<'_>, OpError> {
        let all = Rights { view: self, granted: None, restriction: None, closed_prefixes: None };
        if !self.auth.enabled {
            return Ok(all);
        }
        if caller.revision == 0 {
            return Err(ErrorKind::UserEmpty.into());
        }
        if caller.revision < self.auth.revision {
            return Err(ErrorKind::AuthOldRevision.into());
        }
        let user = self.user(&caller.name)?.ok_or(ErrorKind::PermissionDenied)?;
        if user.roles.iter().any(|role| role == ROOT) {
            return Ok(all);
        }
        let mut granted = Vec::new();
        for name in &user.roles {
            let permissions = self.role(name)?.map(|role| role.key_permission).unwrap_or_default();
            granted.extend(
                permissions.iter().map(|one| (one.perm_type(), KeyRange::new(&one.key, &one.range_end))),
            );
        }
        granted.sort_by(|(_, a), (_, b)| a.start().cmp(b.start()));
        Ok(Rights { granted: Some(granted), ..all })
    }

    /// Authorizes a log operation that reads or writes keys, revokes a lease, or changes the auth settings. All other
    /// operations pass unchecked: members' internal operations have no caller, and a membership change is authorized by
    /// the member that receives the request.
    pub(crate) fn permit(&self, caller: &Caller, op: &Kind) -> Result<(), OpError> {
        let is_from_client = match op {
            Kind::Put(_) | Kind::DeleteRange(_) | Kind::Txn(_) | Kind::Range(_) | Kind::LeaseRevoke(_) => {
                true
            }
            Kind::Auth(change) => !matches!(change.change, Some(Change::LogIn(_) | Change::Renew(_))),
            _ => false,
        };
        if self.auth.enabled && is_from_client { self.rights(caller)?.operation(op) } else { Ok(()) }
    }
}

impl<'v> Rights<'v> {
    /// Returns the rights that remain to any user under a restriction.
    pub(crate) fn within(view: &'v View, restriction: &'v Restriction) -> Self {
        Self { view, granted: None, restriction: Some(restriction), closed_prefixes: None }
    }

    /// Extends the restriction to the closed prefixes: the caller is also denied each `PREFIX` for which the store has
    /// a key `/_rmachine/closed/PREFIX`.
    #[must_use]
    pub fn without_closed_prefixes(self) -> Self {
        Self { closed_prefixes: Some(OnceLock::new()), ..self }
    }
}

impl Rights<'_> {
    /// Checks the caller's permissions for an operation.
    ///
    /// # Errors
    /// Fails if any part of the operation is not permitted.
    pub fn operation(&self, op: &Kind) -> Result<(), OpError> {
        match op {
            Kind::Put(request) => self.put(request),
            Kind::DeleteRange(request) => self.delete(&request.key, &request.range_end, request.prev_kv),
            Kind::Txn(request) => self.txn(request),
            Kind::Range(request) => self.range(request),
            Kind::LeaseRevoke(request) => self.lease(request.id),
            _ => self.everything(),
        }
    }

    /// Checks that the caller has all permissions.
    ///
    /// # Errors
    /// Fails unless the caller has all permissions.
    pub fn everything(&self) -> Result<(), OpError> {
        if let Some(restriction) = self.restriction {
            return Err(restriction.no_administration());
        }
        if self.granted.is_none() { Ok(()) } else { Err(ErrorKind::PermissionDenied.into()) }
    }

    /// Checks read permission for a key range.
    ///
    /// # Errors
    /// Fails unless the caller may read the whole range.
    pub fn read(&self, key: &Bytes, range_end: &Bytes) -> Result<(), OpError> {
        self.check(Type::Read, key, range_end)
    }

    /// Checks read permission for a range request.
    ///
    /// # Errors
    /// Fails unless the caller may read the whole range.
    pub fn range(&self, request: &RangeRequest) -> Result<(), OpError> {
        self.read(&request.key, &request.range_end)
    }

    /// Checks write permission for all keys of a lease, because ending the lease deletes them.
    ///
    /// # Errors
    /// Fails if a key of the lease may not be written.
    pub fn lease(&self, id: i64) -> Result<(), OpError> {
        if id == 0 || self.granted.is_none() && self.restriction.is_none() {
            return Ok(());
        }
        let keys = self.view.lease_keys(id)?;
        keys.iter().try_for_each(|key| self.check(Type::Write, key, &Bytes::new()))
    }

    /// Checks read permission for all keys of a lease.
    ///
    /// # Errors
    /// Fails if a key of the lease may not be read.
    pub fn lease_keys(&self, id: i64) -> Result<(), OpError> {
        self.view.lease_keys(id)?.iter().try_for_each(|key| self.read(key, &Bytes::new()))
    }

    /// Checks the caller's permissions for a transaction.
    ///
    /// # Errors
    /// Fails if any part of the transaction, in either branch, is not permitted.
    pub fn txn(&self, request: &TxnRequest) -> Result<(), OpError> {
        for compare in &request.compare {
            self.read(&compare.key, &compare.range_end)?;
        }
        request.success.iter().chain(&request.failure).try_for_each(|op| self.op(op))
    }

    fn op(&self, op: &RequestOp) -> Result<(), OpError> {
        match &op.request {
            Some(Request::RequestRange(range)) => self.range(range),
            Some(Request::RequestPut(put)) => self.put(put),
            Some(Request::RequestDeleteRange(delete)) => {
                self.delete(&delete.key, &delete.range_end, delete.prev_kv)
            }
            Some(Request::RequestTxn(nested)) => self.txn(nested),
            None => Ok(()),
        }
    }

    fn put(&self, request: &PutRequest) -> Result<(), OpError> {
        self.check(Type::Write, &request.key, &Bytes::new())?;
        self.lease(request.lease)?;
        if request.prev_kv { self.read(&request.key, &Bytes::new()) } else { Ok(()) }
    }

    fn delete(&self, key: &Bytes, range_end: &Bytes, prev_kv: bool) -> Result<(), OpError> {
        self.check(Type::Write, key, range_end)?;
        if prev_kv { self.read(key, range_end) } else { Ok(()) }
    }

    fn check(&self, wanted: Type, key: &Bytes, range_end: &Bytes) -> Result<(), OpError> {
        if let Some(restriction) = self.restriction {
            let range = KeyRange::new(key, range_end);
            restriction.check(wanted, &range)?;
            if let Some(known) = &self.closed_prefixes {
                restriction.check_closed_prefixes(self.view, known, wanted, &range)?;
            }
        }
        let Some(granted) = &self.granted else { return Ok(()) };
        let granted = granted.iter().filter(|(kind, _)| [wanted, Type::Readwrite].contains(kind));
        if covers(granted.map(|(_, range)| range), &KeyRange::new(key, range_end)) {
            Ok(())
        } else {
            Err(ErrorKind::PermissionDenied.into())
        }
    }
}

/// Returns whether the `granted` ranges, sorted by start key, together cover `wanted`.
pub(crate) fn covers<'r>(granted: impl Iterator<Item = &'r KeyRange>, wanted: &KeyRange) -> bool {
    // All wanted keys before `reached` are covered.
    let mut reached = wanted.start().clone();
    for range in granted {
        if range.start() > &reached {
            break;
        }
        match range.end() {
            None => return true,
            Some(end) => reached = reached.max(end),
        }
    }
    wanted.end().is_some_and(|end| end <= reached)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(key: &'static str, end: &'static str) -> KeyRange {
        KeyRange::new(&key.into(), &end.into())
    }

    #[test]
    fn ranges_side_by_side_cover_what_none_does_alone() {
        let granted = [range("a", "c"), range("b", "d"), range("d", ""), range("d\0", "f"), range("k", "\0")];
        let covered = |key, end| covers(granted.iter(), &range(key, end));
        assert!(covered("a", "") && covered("c", "") && covered("d", "") && covered("z", ""));
        assert!(covered("a", "f") && covered("b", "c") && covered("m", "\0"));
        assert!(!covered("f", "") && !covered("a", "g") && !covered("a", "\0") && !covered("0", "b"));
    }

    #[test]
    fn one_key_is_not_those_after_it() {
        let granted = [range("k", "")];
        assert!(covers(granted.iter(), &range("k", "")));
        assert!(!covers(granted.iter(), &range("k", "\0")));
        assert!(!covers(granted.iter(), &range("k", "l")));
    }
}
