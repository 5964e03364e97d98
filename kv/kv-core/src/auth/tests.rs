//! Tests of operations on users, roles and tokens, and of the resulting permissions.

use std::sync::Arc;

use kv_api::{
    authpb::permission::Type,
    etcdserverpb::{
        AuthDisableRequest, AuthEnableRequest, AuthRoleAddRequest, AuthUserDeleteRequest, DeleteRangeRequest,
        LeaseGrantRequest, LeaseRevokeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
        request_op::Request,
    },
    internal::{Asked, Op, op::Op as Kind, reply::Reply as Answer},
};

use super::*;
use crate::Memory;

/// A state with two users. `root` may do everything. `ann` may read the keys `a` and `b`, but write only `a`.
struct Guarded {
    state: State,
}

impl Guarded {
    fn new() -> Self {
        let mut this = Self { state: State::open(Arc::new(Memory::default())).expect("empty") };
        for name in ["root", "ann"] {
            let hashed_password = "hash".to_owned();
            let user = AuthUserAddRequest { name: name.into(), hashed_password, ..Default::default() };
            this.change("", Change::UserAdd(user)).expect("new");
        }
        this.change("", Change::RoleAdd(AuthRoleAddRequest { name: "r".into() })).expect("new");
        this.grant("", "a", Type::Readwrite).expect("a role");
        this.grant("", "b", Type::Read).expect("a role");
        for (user, role) in [("root", "root"), ("ann", "r")] {
            let request = AuthUserGrantRoleRequest { user: user.into(), role: role.into() };
            this.change("", Change::UserGrantRole(request)).expect("both are there");
        }
        this.change("", Change::Enable(AuthEnableRequest {})).expect("root is there");
        this
    }

    /// Applies an operation as a freshly authenticated user, or anonymously if the name is empty.
    fn apply_as(&mut self, user: &str, op: Kind) -> Result<Answer, ErrorKind> {
        let auth_revision = self.state.view().auth().revision;
        self.apply_at(user, auth_revision, op)
    }

    fn apply_at(&mut self, user: &str, auth_revision: u64, op: Kind) -> Result<Answer, ErrorKind> {
        let op = match user {
            "" => op,
            user => {
                let op = Some(Box::new(Op { op: Some(op) }));
                Kind::Asked(Box::new(Asked { user: user.into(), auth_revision, op }))
            }
        };
        match self.state.apply(Op { op: Some(op) }, 1000).expect("memory does not fail").reply {
            Some(Answer::Error(name)) => Err(name.parse().expect("a known error")),
            reply => Ok(reply.expect("always answered")),
        }
    }

    fn change(&mut self, user: &str, change: Change) -> Result<Answer, ErrorKind> {
        self.apply_as(user, Kind::Auth(AuthChange { change: Some(change) }))
    }

    fn grant(&mut self, user: &str, key: &str, kind: Type) -> Result<Answer, ErrorKind> {
        let perm = Permission { perm_type: kind.into(), key: key.to_owned().into(), range_end: Bytes::new() };
        let request = AuthRoleGrantPermissionRequest { name: "r".into(), perm: Some(perm) };
        self.change(user, Change::RoleGrantPermission(request))
    }

    fn log_in(&mut self, id: &'static str, user: &str, ends_ms: i64) -> Result<Answer, ErrorKind> {
        let auth_revision = self.state.view().auth().revision;
        self.change("", Change::LogIn(Token { id: id.into(), user: user.into(), ends_ms, auth_revision }))
    }
}

fn put(key: &'static str) -> PutRequest {
    PutRequest { key: key.into(), ..Default::default() }
}

fn only(op: Request) -> Kind {
    let success = vec![RequestOp { request: Some(op) }];
    Kind::Txn(TxnRequest { success, ..Default::default() })
}

const DENIED: Result<Answer, ErrorKind> = Err(ErrorKind::PermissionDenied);

#[test]
fn users_do_what_their_roles_allow() {
    let mut state = Guarded::new();
    assert!(state.apply_as("root", Kind::Put(put("x"))).is_ok());
    assert!(state.apply_as("ann", Kind::Put(put("a"))).is_ok());
    assert_eq!(state.apply_as("ann", Kind::Put(put("b"))), DENIED);
    assert_eq!(state.apply_as("", Kind::Put(put("a"))), Err(ErrorKind::UserEmpty));
    assert_eq!(state.apply_as("bob", Kind::Put(put("a"))), DENIED);
    let delete = DeleteRangeRequest { key: "a".into(), range_end: "b".into(), prev_kv: false };
    assert_eq!(state.apply_as("ann", Kind::DeleteRange(delete)), DENIED, "one key is no range");
    assert_eq!(state.grant("ann", "x", Type::Read), DENIED);
}

#[test]
fn transactions_hide_nothing() {
    let mut state = Guarded::new();
    let read =
        |key: &'static str| Request::RequestRange(RangeRequest { key: key.into(), ..Default::default() });
    assert!(state.apply_as("ann", only(read("b"))).is_ok());
    assert_eq!(state.apply_as("ann", only(read("x"))), DENIED);
    let Kind::Txn(nested) = only(Request::RequestPut(put("x"))) else { unreachable!("made as one") };
    assert_eq!(state.apply_as("ann", only(Request::RequestTxn(nested))), DENIED);
    state.grant("root", "w", Type::Write).expect("root may");
    assert!(state.apply_as("ann", only(Request::RequestPut(put("w")))).is_ok());
    let peeks = Request::RequestPut(PutRequest { prev_kv: true, ..put("w") });
    assert_eq!(state.apply_as("ann", only(peeks)), DENIED, "what was there is read, too");
}

#[test]
fn a_lease_is_ended_by_who_may_write_its_keys_and_by_time() {
    let mut state = Guarded::new();
    state.apply_as("root", Kind::LeaseGrant(LeaseGrantRequest { id: 7, ttl: 9 })).expect("granted");
    state.apply_as("root", Kind::Put(PutRequest { lease: 7, ..put("x") })).expect("root may");
    let revoke = || Kind::LeaseRevoke(LeaseRevokeRequest { id: 7 });
    assert_eq!(state.apply_as("ann", revoke()), DENIED);
    assert_eq!(state.apply_as("ann", Kind::Put(PutRequest { lease: 7, ..put("a") })), DENIED);
    assert_eq!(state.apply_as("", revoke()), Err(ErrorKind::UserEmpty));
    assert!(state.apply_as("", Kind::LeaseExpire(7)).is_ok());
}

#[test]
fn who_was_looked_at_before_a_change_is_looked_at_again() {
    let mut state = Guarded::new();
    let before = state.state.view().auth().revision;
    state.grant("root", "c", Type::Read).expect("root may");
    assert_eq!(state.apply_at("ann", before, Kind::Put(put("a"))), Err(ErrorKind::AuthOldRevision));
    let token = Token { id: "t".into(), user: "ann".into(), ends_ms: 9999, auth_revision: before };
    assert_eq!(state.change("", Change::LogIn(token)), Err(ErrorKind::AuthOldRevision));
}

#[test]
fn tokens_end_with_their_time_their_user_and_with_auth() {
    let mut state = Guarded::new();
    for (id, user, ends) in [("2", "ann", 900), ("3", "ann", 2000), ("4", "root", 2000), ("1", "root", 2000)]
    {
        state.log_in(id, user, ends).expect("auth is on");
    }
    let held = |state: &Guarded| {
        let there = |id: &&&str| state.state.view().token(id.as_bytes()).expect("memory").is_some();
        ["1", "2", "3", "4"].iter().filter(there).copied().collect::<String>()
    };
    assert_eq!(held(&state), "134", "a new one sweeps those behind it");
    state.change("root", Change::UserDelete(AuthUserDeleteRequest { name: "ann".into() })).expect("root may");
    assert_eq!(held(&state), "14");
    state.change("root", Change::Disable(AuthDisableRequest {})).expect("root may");
    assert_eq!(held(&state), "");
    assert_eq!(state.log_in("5", "root", 2000), Err(ErrorKind::AuthNotEnabled));
}

#[test]
fn root_stays_while_auth_is_on_and_users_outlast_a_restart() {
    let mut state = Guarded::new();
    let delete = || Change::UserDelete(AuthUserDeleteRequest { name: "root".into() });
    assert_eq!(state.change("root", delete()), Err(ErrorKind::InvalidAuthMgmt));
    let again = Memory::default().with(&state.state.seal());
    let again = State::open(Arc::new(again)).expect("own state");
    assert_eq!(again.view().auth(), state.state.view().auth());
    assert_eq!(again.view().users().expect("memory").len(), 2);
    state.change("root", Change::Disable(AuthDisableRequest {})).expect("root may");
    assert!(state.change("", delete()).is_ok());
    assert_eq!(state.change("", Change::Enable(AuthEnableRequest {})), Err(ErrorKind::RootUserNotExist));
}
