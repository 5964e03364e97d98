//! Applies the operations of the log, one per call. A rejected operation leaves the state unchanged.

use std::{
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use bytes::Bytes;
use kv_api::{
    ErrorKind, KeyRange,
    etcdserverpb::{
        AlarmMember, AlarmRequest, AlarmResponse, AlarmType, DeleteRangeRequest, DeleteRangeResponse,
        PutRequest, PutResponse, ResponseHeader, alarm_request::AlarmAction,
    },
    internal::{Asked, Op, Reply, op::Op as Kind, reply::Reply as Answer},
};

use crate::{
    Auth, Backend, Caller, Change, OpError, Overlay, View,
    layout::{self, At, Block, Generation, Obsolete, Record, Space},
    v2,
    view::pair,
};

/// The state that operations are applied to.
pub struct State {
    pub(crate) view: View,
    changes: Vec<Change>,
    /// The position of the next write in the transaction being applied.
    pub(crate) next: At,
    /// Whether the space alarm is raised.
    full: bool,
    /// The key at which the next sweep starts. All earlier keys are swept.
    pub(crate) sweep_from: Bytes,
    /// The undo list of the current operation, or `None` between operations. Each entry is a key that the operation
    /// wrote and the key's previous entry in the active overlay: `None` if it had none, or `Some(None)` if it was
    /// marked as deleted.
    undo: Option<Vec<(Bytes, Option<Option<Bytes>>)>>,
    pub(crate) swept: u64,
    /// The total size in bytes of the keys and values in the active overlay and in the sealed overlay, respectively.
    unstored: [usize; 2],
}

/// A rollback point: the state outside the overlay, and the length of the undo list.
#[derive(Clone, Copy)]
struct Savepoint {
    writes: usize,
    changes: usize,
    next: At,
    live: i64,
    compacted: i64,
    auth: Auth,
    full: bool,
    unstored: [usize; 2],
}

impl State {
    /// Opens the state stored in `base`. An empty base gives a new store.
    ///
    /// # Errors
    /// Fails if the storage fails or holds data in an unknown format.
    pub fn open(base: Arc<dyn Backend>) -> io::Result<Self> {
        let number = |name: &str, fresh: i64| match base.get(&layout::meta(name))? {
            None => Ok(fresh),
            Some(bytes) => match <[u8; 8]>::try_from(bytes.as_ref()) {
                Ok(bytes) => Ok(i64::from_be_bytes(bytes)),
                Err(_) => Err(layout::damaged("number")),
            },
        };
        let revision = number(REVISION, 1)?;
        let compacted = number(COMPACTED, 0)?;
        let live = number(LIVE, 0)?;
        let auth = Auth::read(base.get(&Auth::key())?)?;
        let sealed = Overlay::new();
        let active = Overlay::new();
        Self::from_view(View { base, sealed, active, revision, compacted, live, auth })
    }

    /// Creates an independent state from a view. Its changes do not affect the original state.
    ///
    /// # Errors
    /// Fails if the storage fails.
    pub fn from_view(view: View) -> io::Result<Self> {
        let full = is_full(&view)?;
        let next = At { main: view.revision + 1, sub: 0 };
        Ok(Self {
            view,
            changes: Vec::new(),
            next,
            full,
            sweep_from: Bytes::new(),
            undo: None,
            swept: 0,
            unstored: [0; 2],
        })
    }

    /// Returns a view of the current state. A clone of the view is unaffected by later writes.
    #[must_use]
    pub fn view(&self) -> &View {
        &self.view
    }

    /// Performs an operation. `time_ms` is the proposer's clock, in milliseconds since 1970.
    ///
    /// # Errors
    /// Fails only if the storage fails, and the member must then stop. A rejected operation returns an error reply
    /// instead. A panic is also turned into an error reply, because it would otherwise recur on every member at every
    /// start. A [`Backend`] must therefore report its own failures as errors, not by panicking.
    pub fn apply(&mut self, op: Op, time_ms: i64) -> io::Result<Reply> {
        self.next = At { main: self.view.revision + 1, sub: 0 };
        let (caller, op) = match op.op {
            Some(Kind::Asked(requested)) => {
                let Asked { user: name, auth_revision: revision, op } = *requested;
                (Caller { name, revision }, op.and_then(|op| op.op))
            }
            op => (Caller::default(), op),
        };
        let answer = match self.isolated(|state| state.perform(&caller, op, time_ms)) {
            Ok(answer) => answer,
            Err(OpError::Refused(kind)) => Answer::Error(kind.name().to_owned()),
            // Log entries identify only users. Restrictions are checked by the member that receives the call.
            Err(OpError::Restricted(_)) => Answer::Error(ErrorKind::PermissionDenied.name().to_owned()),
            Err(OpError::Storage(error)) => return Err(error),
        };
        if self.next.sub > 0 {
            self.view.revision = self.next.main;
        }
        Ok(Reply { reply: Some(answer) })
    }

    fn perform(&mut self, caller: &Caller, op: Option<Kind>, time_ms: i64) -> Result<Answer, OpError> {
        let Some(op) = op else { return Ok(Answer::Done(true)) };
        self.view.permit(caller, &op)?;
        match op {
            Kind::Put(request) => Ok(Answer::Put(self.put(&request)?)),
            Kind::DeleteRange(request) => Ok(Answer::DeleteRange(self.delete_range(&request)?)),
            Kind::Txn(request) => Ok(Answer::Txn(self.txn(&request)?)),
            Kind::Range(request) => Ok(Answer::Range(self.view.range(&request)?)),
            Kind::Compact(request) => Ok(Answer::Compact(self.compact(request.revision)?)),
            Kind::LeaseGrant(request) => Ok(Answer::LeaseGrant(self.lease_grant(&request)?)),
            Kind::LeaseRevoke(request) => Ok(Answer::LeaseRevoke(self.lease_revoke(request.id)?)),
            Kind::LeaseExpire(id) => Ok(Answer::LeaseRevoke(self.lease_revoke(id)?)),
            Kind::LeaseCheckpoint(request) => {
                self.lease_checkpoint(&request)?;
                Ok(Answer::Done(true))
            }
            Kind::Alarm(request) => Ok(Answer::Alarm(self.alarm(&request)?)),
            Kind::MemberSet(member) => self.member_add(&member).map(done),
            Kind::MemberRemove(id) => self.member_remove(id).map(done),
            Kind::MemberOnly(member) => self.member_only(&member).map(done),
            Kind::MemberUpdate(request) => self.member_update(&request).map(done),
            Kind::MemberPromote(id) => self.member_promote(id).map(done),
            Kind::MemberAttributes(member) => self.member_attributes(&member).map(done),
            Kind::Auth(change) => self.auth_change(&change, time_ms).map(done),
            Kind::Asked(_) => Err(ErrorKind::InvalidAuthMgmt.into()),
            Kind::V2Auth(change) => self.v2_auth(&change).map(done),
            Kind::V2(request) => match self.all_or_nothing(|state| v2::apply(state, &request, time_ms)) {
                Ok(json) => Ok(Answer::V2(json)),
                Err(v2::Error::Refused(rejection)) => Ok(Answer::V2(rejection.to_json(self.view.revision))),
                Err(v2::Error::Failed(failure)) => Err(failure),
            },
        }
    }

    /// Returns the changes since the last call, in order.
    pub fn take_changes(&mut self) -> Vec<Change> {
        std::mem::take(&mut self.changes)
    }

    /// Stores a metadata value for the caller. The value is included in snapshots of the state.
    pub fn set_meta(&mut self, name: &str, value: Bytes) {
        self.set(layout::meta(name), value);
    }

    /// Seals the changes made since the last call, and returns all sealed changes for the caller to write to storage.
    /// Reads still see sealed changes, but new writes go to a fresh overlay. Sealed changes accumulate until
    /// [`State::stored`] is called.
    pub fn seal(&mut self) -> Overlay {
        for (name, value) in
            [(REVISION, self.view.revision), (COMPACTED, self.view.compacted), (LIVE, self.view.live)]
        {
            self.set_meta(name, Bytes::copy_from_slice(&value.to_be_bytes()));
        }
        self.unstored = [0, self.unstored_bytes()];
        let active = std::mem::take(&mut self.view.active);
        self.view.sealed = if self.view.sealed.is_empty() {
            active
        } else {
            active.into_iter().fold(std::mem::take(&mut self.view.sealed), |mut all, (key, value)| {
                all.insert(key, value);
                all
            })
        };
        self.view.sealed.clone()
    }

    /// Switches to a new base that contains the sealed changes.
    pub fn stored(&mut self, base: Arc<dyn Backend>) {
        self.view.base = base;
        self.view.sealed = Overlay::new();
        self.unstored[1] = 0;
    }

    /// Returns the approximate number of bytes that are not stored in the base yet.
    #[must_use]
    pub fn unstored_bytes(&self) -> usize {
        self.unstored.iter().sum()
    }

    /// Returns how many keys changed since the last seal.
    #[must_use]
    pub fn unsealed(&self) -> usize {
        self.view.active.len()
    }

    pub(crate) fn set(&mut self, key: Bytes, value: Bytes) {
        self.put_over(key, Some(value));
    }

    fn set_pair(&mut self, (key, value): (Bytes, Bytes)) {
        self.set(key, value);
    }

    pub(crate) fn unset(&mut self, key: Bytes) {
        self.put_over(key, None);
    }

    fn put_over(&mut self, key: Bytes, value: Option<Bytes>) {
        let size = |value: Option<&Bytes>| value.map_or(0, |value| key.len() + value.len());
        self.unstored[0] += size(value.as_ref());
        let before = self.view.active.insert(key.clone(), value);
        self.unstored[0] = self.unstored[0].saturating_sub(size(before.as_ref().and_then(Option::as_ref)));
        if let Some(undo) = &mut self.undo {
            undo.push((key, before));
        }
    }

    /// Runs one operation. If it panics, it is undone and refused.
    fn isolated(
        &mut self,
        work: impl FnOnce(&mut Self) -> Result<Answer, OpError>,
    ) -> Result<Answer, OpError> {
        self.undo = Some(Vec::with_capacity(4));
        let before = self.savepoint();
        let result = catch_unwind(AssertUnwindSafe(|| work(self))).unwrap_or_else(|_| {
            self.roll_back(before);
            Err(ErrorKind::Canceled.into())
        });
        self.undo = None;
        result
    }

    /// Runs the current operation, and rolls back its writes if it fails.
    pub(crate) fn all_or_nothing<T, E>(
        &mut self,
        work: impl FnOnce(&mut Self) -> Result<T, E>,
    ) -> Result<T, E> {
        let before = self.savepoint();
        work(self).inspect_err(|_| self.roll_back(before))
    }

    fn savepoint(&self) -> Savepoint {
        Savepoint {
            writes: self.undo.as_ref().map_or(0, Vec::len),
            changes: self.changes.len(),
            next: self.next,
            live: self.view.live,
            compacted: self.view.compacted,
            auth: self.view.auth,
            full: self.full,
            unstored: self.unstored,
        }
    }

    fn roll_back(&mut self, to: Savepoint) {
        for (key, before) in self.undo.iter_mut().flat_map(|undo| undo.drain(to.writes..).rev()) {
            match before {
                Some(before) => drop(self.view.active.insert(key, before)),
                None => drop(self.view.active.remove(&key)),
            }
        }
        self.changes.truncate(to.changes);
        self.view.live = to.live;
        self.view.compacted = to.compacted;
        self.view.auth = to.auth;
        self.next = to.next;
        self.full = to.full;
        self.unstored = to.unstored;
    }

    /// Returns the revision that reads inside the current transaction see.
    pub(crate) fn revision_within(&self) -> i64 {
        if self.next.sub > 0 { self.next.main } else { self.view.revision }
    }

    pub(crate) fn header(&self) -> Option<ResponseHeader> {
        Some(ResponseHeader { revision: self.revision_within(), ..Default::default() })
    }

    pub(crate) fn put(&mut self, request: &PutRequest) -> Result<PutResponse, OpError> {
        self.refuse_when_full()?;
        let before = self.view.current(Space::V3, &request.key)?;
        let mut lease = request.lease;
        let mut value = request.value.clone();
        if request.ignore_value || request.ignore_lease {
            let before = before.ok_or(ErrorKind::KeyNotFound)?;
            if request.ignore_value {
                value = self.view.record(before.at)?.value;
            }
            if request.ignore_lease {
                lease = before.lease;
            }
        }
        if lease != 0 && self.view.lease(lease)?.is_none() {
            return Err(ErrorKind::LeaseNotFound.into());
        }
        let prev_kv = match before {
            Some(before) if request.prev_kv => Some(pair(self.view.record(before.at)?)),
            _ => None,
        };
        self.write(Space::V3, request.key.clone(), value, lease, before);
        Ok(PutResponse { header: self.header(), prev_kv })
    }

    pub(crate) fn delete_range(
        &mut self,
        request: &DeleteRangeRequest,
    ) -> Result<DeleteRangeResponse, OpError> {
        let keys = KeyRange::new(&request.key, &request.range_end);
        let mut found = Vec::new();
        self.view.each_generation(Space::V3, &keys, i64::MAX, &mut |key, generation| {
            found.push((key, generation));
            Ok(())
        })?;
        let mut reply = DeleteRangeResponse { deleted: found.len() as i64, ..Default::default() };
        for (key, generation) in found {
            if request.prev_kv {
                reply.prev_kvs.push(pair(self.view.record(generation.at)?));
            }
            self.delete(Space::V3, key, generation);
        }
        reply.header = self.header();
        Ok(reply)
    }

    /// Writes a new version of a key, whose newest generation so far is `before`.
    pub(crate) fn write(
        &mut self,
        space: Space,
        key: Bytes,
        value: Bytes,
        lease: i64,
        before: Option<Generation>,
    ) {
        let at = self.next;
        let generation = Generation {
            at,
            created: before.map_or(at.main, |before| before.created),
            version: before.map_or(1, |before| before.version + 1),
            lease,
        };
        self.write_generation(space, key, value, generation, before);
    }

    pub(crate) fn write_generation(
        &mut self,
        space: Space,
        key: Bytes,
        value: Bytes,
        generation: Generation,
        before: Option<Generation>,
    ) {
        let old_lease = before.map_or(0, |before| before.lease);
        if old_lease != generation.lease {
            self.move_lease(&key, old_lease, generation.lease);
        }
        let mut block = Block::new(&key, &value, before.is_some());
        self.set_pair(block.current(space, &key, generation));
        self.keep(block, space, key, value, generation, before);
    }

    /// Records the deletion of a live key.
    pub(crate) fn delete(&mut self, space: Space, key: Bytes, before: Generation) {
        self.delete_saying(space, key, Bytes::new(), before);
    }

    /// Deletes a live key, and stores `saying` as the value of the deletion's record in the history.
    pub(crate) fn delete_saying(&mut self, space: Space, key: Bytes, saying: Bytes, before: Generation) {
        let generation = Generation { at: self.next, created: 0, version: 0, lease: 0 };
        if before.lease != 0 {
            self.move_lease(&key, before.lease, 0);
        }
        self.unset(layout::current(space, &key));
        let mut block = Block::new(&key, &saying, true);
        self.set_pair(block.old(space, &key, generation));
        self.keep(block, space, key, saying, generation, Some(before));
    }

    /// Records a write in the history. If the write replaces an earlier version of the key, also marks that version as
    /// obsolete, so that compaction can remove it.
    fn keep(
        &mut self,
        mut block: Block,
        space: Space,
        key: Bytes,
        value: Bytes,
        generation: Generation,
        before: Option<Generation>,
    ) {
        let at = generation.at;
        let previous = before.map(|before| before.at).unwrap_or_default();
        if let Some(before) = before {
            self.set_pair(block.old(space, &key, before));
            let obsolete = Obsolete { space, key: key.clone(), previous, deletion: generation.is_deletion() };
            self.set_pair(block.obsolete(at, &obsolete));
        }
        let record = Record { space, generation, previous, key, value };
        self.view.live += record.weight();
        self.set_pair(block.record(&record));
        self.changes.push(Change::new(record));
        self.next.sub += 1;
    }

    fn move_lease(&mut self, key: &[u8], from: i64, to: i64) {
        if from != 0 {
            self.unset(layout::lease_key(from, key));
        }
        if to != 0 {
            self.set(layout::lease_key(to, key), Bytes::new());
        }
    }

    /// Fails while the space alarm is raised, because no data may be added then.
    pub(crate) fn refuse_when_full(&self) -> Result<(), OpError> {
        if self.full { Err(ErrorKind::NoSpace.into()) } else { Ok(()) }
    }

    fn alarm(&mut self, request: &AlarmRequest) -> Result<AlarmResponse, OpError> {
        let raised = self.view.alarms()?;
        let matches = |alarm: &AlarmMember| {
            (request.alarm() == AlarmType::None || alarm.alarm == request.alarm)
                && (request.member_id == 0 || alarm.member_id == request.member_id)
        };
        let mut alarms: Vec<AlarmMember> = raised.into_iter().filter(matches).collect();
        match request.action() {
            AlarmAction::Get => {}
            AlarmAction::Activate => {
                if request.alarm() != AlarmType::None {
                    self.set(layout::alarm(request.alarm, request.member_id), Bytes::new());
                    alarms = vec![AlarmMember { member_id: request.member_id, alarm: request.alarm }];
                }
            }
            AlarmAction::Deactivate => {
                for alarm in &alarms {
                    self.unset(layout::alarm(alarm.alarm, alarm.member_id));
                }
            }
        }
        self.full = is_full(&self.view)?;
        Ok(AlarmResponse { header: None, alarms })
    }
}

fn is_full(view: &View) -> io::Result<bool> {
    Ok(view.alarms()?.iter().any(|raised| raised.alarm() == AlarmType::Nospace))
}

impl View {
    /// Returns the alarms that are raised.
    ///
    /// # Errors
    /// Fails if the storage fails.
    pub fn alarms(&self) -> io::Result<Vec<AlarmMember>> {
        let mut alarms = Vec::new();
        for entry in self.scan(&[layout::ALARM], &[layout::ALARM + 1])? {
            let (key, _) = entry?;
            let (Some(kind), Some(member)) = (key.get(1..5), key.get(5..13)) else {
                return Err(layout::damaged("alarm"));
            };
            alarms.push(AlarmMember {
                alarm: i32::from_be_bytes(kind.try_into().expect("four bytes")),
                member_id: u64::from_be_bytes(member.try_into().expect("eight bytes")),
            });
        }
        Ok(alarms)
    }
}

fn done((): ()) -> Answer {
    Answer::Done(true)
}

const REVISION: &str = "revision";
const COMPACTED: &str = "compacted";
const LIVE: &str = "live";
