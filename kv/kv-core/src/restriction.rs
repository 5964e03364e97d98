//! Key ranges that are denied to a caller regardless of its user's permissions, with exceptions inside them. A
//! restricted caller cannot administer the cluster either. The user's [`Rights`] are checked in addition.

use std::{io, sync::OnceLock};

use bytes::Bytes;
use kv_api::{KeyRange, authpb::permission::Type, prefix_end};

use crate::{OpError, Rights, Space, View, rights::covers};

/// The prefix of the keys that declare closed prefixes. The key `/_rmachine/closed/PREFIX` denies restricted callers
/// access to the keys below `PREFIX`. These declarations are replicated, so unlike a rules file they are the same on
/// all members.
static CLOSED_PREFIXES: Bytes = Bytes::from_static(b"/_rmachine/closed/");
/// The prefix of the keys that declare writable prefixes. If the key `/_rmachine/closed/` itself exists, restricted
/// callers may write only below each `PREFIX` for which there is a key `/_rmachine/open/PREFIX`.
static OPEN_PREFIXES: Bytes = Bytes::from_static(b"/_rmachine/open/");

/// The prefixes that the store declares.
pub(crate) struct Declared {
    closed: Vec<KeyRange>,
    /// The only ranges that may be written, sorted by start key. It is `None` if keys are writable unless closed.
    writable: Option<Vec<KeyRange>>,
}

/// A range, and the text by which messages name it.
pub type NamedRange = (String, KeyRange);

/// The key ranges to which access is denied, and the exceptions within them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClosedKeys {
    pub closed: Vec<NamedRange>,
    /// The exceptions to the closed ranges, sorted by start key.
    open: Vec<KeyRange>,
}

impl ClosedKeys {
    #[must_use]
    pub fn new(closed: Vec<NamedRange>, mut open: Vec<KeyRange>) -> Self {
        open.sort_by(|a, b| a.start().cmp(b.start()));
        Self { closed, open }
    }

    /// Returns the name of the first closed range that denies access to any part of `wanted`. A closed range does not
    /// deny the keys that are listed as exceptions in `open`.
    fn closes(&self, wanted: &KeyRange) -> Option<&str> {
        let closes =
            |closed: &KeyRange| common(closed, wanted).is_some_and(|part| !covers(self.open.iter(), &part));
        self.closed.iter().find(|(_, range)| closes(range)).map(|(name, _)| name.as_str())
    }
}

/// The access restrictions for one kind of caller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Restriction {
    /// A description of the restricted caller for use in messages, such as "a certificate of the unit x".
    pub who: String,
    pub read: ClosedKeys,
    pub write: ClosedKeys,
}

impl Restriction {
    pub(crate) fn check(&self, wanted: Type, range: &KeyRange) -> Result<(), OpError> {
        let (keys, verb) = match wanted {
            Type::Read => (&self.read, "read"),
            Type::Write | Type::Readwrite => (&self.write, "write"),
        };
        match keys.closes(range) {
            Some(rule) => Err(OpError::Restricted(format!("{} may not {verb} `{rule}`", self.who))),
            None => Ok(()),
        }
    }

    /// Checks `range` against the closed prefixes that the store declares. First, a write to the declarations
    /// themselves is always denied. Next, a range that the rules list as an exception (`open`) is allowed without
    /// reading the store; a machine's daemons write to such ranges. Any other range is denied if it overlaps a closed
    /// prefix, or if it is to be written but is outside the declared writable prefixes.
    ///
    /// `known` caches the closed prefixes for further checks in the same request, such as one check for each key of a
    /// lease.
    pub(crate) fn check_closed_prefixes(
        &self,
        view: &View,
        known: &OnceLock<Declared>,
        wanted: Type,
        range: &KeyRange,
    ) -> Result<(), OpError> {
        let keys = if wanted == Type::Read { &self.read } else { &self.write };
        let overlaps = |declarations: &Bytes| common(&below(declarations), range).is_some();
        if wanted != Type::Read && (overlaps(&CLOSED_PREFIXES) || overlaps(&OPEN_PREFIXES)) {
            return Err(self.no_administration());
        }
        if covers(keys.open.iter(), range) {
            return Ok(());
        }
        let declared = match known.get() {
            Some(declared) => declared,
            None => {
                let stored = declared_prefixes(view)?;
                known.get_or_init(|| stored)
            }
        };
        if let Some(prefix) = declared.closed.iter().find(|prefix| common(prefix, range).is_some()) {
            return Err(OpError::Restricted(format!(
                "{} may not use the closed prefix `{}`",
                self.who,
                prefix.start().escape_ascii()
            )));
        }
        match &declared.writable {
            Some(writable) if wanted != Type::Read && !covers(writable.iter(), range) => {
                Err(OpError::Restricted(format!(
                    "{} may not write `{}`, which is outside the open prefixes; an administrator opens one with \
                     `rmachine cluster harden --cluster NAME --worker-prefix PREFIX`",
                    self.who,
                    range.start().escape_ascii()
                )))
            }
            _ => Ok(()),
        }
    }

    /// Returns the error for an administrative request by a restricted caller.
    #[must_use]
    pub fn no_administration(&self) -> OpError {
        OpError::Restricted(format!("{} may not administer the cluster", self.who))
    }
}

impl View {
    /// Returns the rights that remain under a restriction, without considering users and roles.
    #[must_use]
    pub fn rights_within<'v>(&'v self, restriction: &'v Restriction) -> Rights<'v> {
        Rights::within(self, restriction)
    }
}

fn declared_prefixes(view: &View) -> io::Result<Declared> {
    let (closed, closes_all) = prefixes_below(view, &CLOSED_PREFIXES)?;
    let writable = if closes_all { Some(prefixes_below(view, &OPEN_PREFIXES)?.0) } else { None };
    Ok(Declared { closed, writable })
}

/// Returns the prefixes that the keys below `declarations` name, in order, and whether that key itself exists.
fn prefixes_below(view: &View, declarations: &Bytes) -> io::Result<(Vec<KeyRange>, bool)> {
    let mut prefixes = Vec::new();
    let mut exists = false;
    view.each_generation(Space::V3, &below(declarations), view.revision(), &mut |key, _| {
        if key.len() > declarations.len() {
            prefixes.push(below(&key.slice(declarations.len()..)));
        } else {
            exists = true;
        }
        Ok(())
    })?;
    Ok((prefixes, exists))
}

fn below(prefix: &Bytes) -> KeyRange {
    KeyRange::new(prefix, &prefix_end(prefix))
}

/// Returns the keys that are in both ranges.
fn common(a: &KeyRange, b: &KeyRange) -> Option<KeyRange> {
    let start = a.start().max(b.start()).clone();
    let end = match (a.end(), b.end()) {
        (Some(a), Some(b)) => Some(a.min(b)),
        (a, b) => a.or(b),
    };
    match end {
        Some(end) => (start < end).then_some(KeyRange::Half(start, end)),
        None => Some(KeyRange::From(start)),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;
    use kv_api::{
        etcdserverpb::{
            DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, request_op::Request,
        },
        internal::op::Op as Kind,
        prefix_end,
    };

    use super::*;
    use crate::{Memory, State};

    fn prefix(text: &str) -> KeyRange {
        let key = Bytes::copy_from_slice(text.as_bytes());
        KeyRange::new(&key, &prefix_end(&key))
    }

    fn restriction() -> Restriction {
        let closed = |text: &str| vec![(format!("{text}*"), prefix(text))];
        Restriction {
            who: "a worker".to_owned(),
            read: ClosedKeys::new(closed("secret/"), Vec::new()),
            write: ClosedKeys::new(closed("fleet/"), vec![prefix("fleet/unit/"), prefix("fleet/state/m1/")]),
        }
    }

    fn error(op: &Kind) -> Option<String> {
        let state = State::open(Arc::new(Memory::default())).expect("an empty state");
        let restriction = restriction();
        state.view().rights_within(&restriction).operation(op).err().map(|failure| failure.to_string())
    }

    fn put(key: &'static str) -> PutRequest {
        PutRequest { key: key.into(), ..Default::default() }
    }

    fn delete(key: &'static str, range_end: &'static str) -> DeleteRangeRequest {
        DeleteRangeRequest { key: key.into(), range_end: range_end.into(), ..Default::default() }
    }

    #[test]
    fn a_closed_range_is_open_in_its_exceptions_and_nowhere_else() {
        for open in ["a", "fleet", "fleet/unit/a", "fleet/state/m1/a", "fleet0", "secret/a"] {
            assert_eq!(error(&Kind::Put(put(open))), None, "{open}");
        }
        for closed in ["fleet/", "fleet/unit", "fleet/state/m10/a", "fleet/join/a"] {
            let text = error(&Kind::Put(put(closed))).unwrap_or_else(|| panic!("{closed} is open"));
            assert_eq!(text, "a worker may not write `fleet/*`");
        }
        assert_eq!(error(&Kind::DeleteRange(delete("fleet/unit/", "fleet/unit0"))), None);
        assert_eq!(error(&Kind::DeleteRange(delete("a", "fleet/"))), None);
        for (key, end) in
            [("a", "b\0"), ("fleet/unit/", "fleet/unit1"), ("a", "fleet/a"), ("fleet/z", "\0"), ("\0", "\0")]
        {
            let is_closed = error(&Kind::DeleteRange(delete(key, end))).is_some();
            assert_eq!(is_closed, end != "b\0", "{key:?} to {end:?}");
        }
    }

    #[test]
    fn a_transaction_hides_nothing() {
        let op = |request| RequestOp { request: Some(request) };
        let within = |request| TxnRequest { failure: vec![op(request)], ..Default::default() };
        let nested = |request| Kind::Txn(within(Request::RequestTxn(within(request))));
        assert_eq!(error(&nested(Request::RequestPut(put("fleet/unit/a")))), None);
        assert!(error(&nested(Request::RequestPut(put("fleet/join/a")))).is_some());
        assert!(error(&nested(Request::RequestDeleteRange(delete("fleet/join/a", "")))).is_some());
        let all = RangeRequest { key: "\0".into(), range_end: "\0".into(), ..Default::default() };
        assert_eq!(
            error(&nested(Request::RequestRange(all))).as_deref(),
            Some("a worker may not read `secret/*`")
        );
        // Requesting the previous value counts as a read.
        let reads = PutRequest { prev_kv: true, ..put("secret/a") };
        assert!(error(&Kind::Put(reads)).is_some());
    }
}
