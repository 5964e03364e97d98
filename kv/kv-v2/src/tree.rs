//! Selects the tree that serves a request. This is the native v2 tree or, with `--experimental-enable-v2v3`, the tree
//! stored in v3 keys.

use std::{io, time::Duration};

use kv_api::{
    ErrorKind,
    internal::{V2Request, op::Op, reply::Reply},
};
use kv_core::{
    Change, View,
    v2::{self, Error, KeyError, Prefixed, Watching},
};
use kv_member::{
    Core,
    callers::{Credentials, now_ms},
};
use tokio::time::Instant;

/// How long a change is retried while it conflicts with concurrent changes.
const CONFLICT_TIMEOUT: Duration = Duration::from_secs(7);

#[derive(Clone)]
pub(super) enum Tree {
    Own,
    InV3(Prefixed),
}

impl Tree {
    /// Returns the tree that `/v2/keys` serves.
    pub(super) fn of_keys(core: &Core) -> Self {
        core.config.v2_prefix.as_deref().map_or(Self::Own, |prefix| Self::InV3(Prefixed::new(prefix)))
    }

    /// Returns the difference between a revision and its v2 index.
    pub(super) fn offset(&self) -> i64 {
        matches!(self, Self::InV3(_)).into()
    }

    pub(super) fn get(&self, view: &View, path: &str, recursive: bool) -> Result<String, Error> {
        match self {
            Self::Own => v2::get(view, path, recursive, now_ms()),
            Self::InV3(tree) => tree.get(view, path, recursive),
        }
    }

    /// Returns the events that a watcher receives for the changes of one revision.
    pub(super) fn watched(
        &self,
        view: &View,
        changes: &[Change],
        watching: &Watching,
    ) -> io::Result<Vec<String>> {
        match self {
            Self::Own => changes
                .iter()
                .filter_map(|change| v2::watched(view, change, watching, now_ms()).transpose())
                .collect(),
            Self::InV3(tree) => tree.watched(view, changes, watching),
        }
    }

    /// Applies a change, and returns the JSON of either the event or the tree's error.
    pub(super) async fn change(&self, core: &Core, request: V2Request) -> Result<String, ErrorKind> {
        let Self::InV3(tree) = self else {
            return match core.propose(Op::V2(request)).await? {
                Reply::V2(text) => Ok(text),
                _ => Err(ErrorKind::Corrupt),
            };
        };
        // Propose as root, because the request has already been authorized by the v2 rules.
        let root = Credentials::user("root");
        let deadline = Instant::now() + CONFLICT_TIMEOUT;
        while Instant::now() < deadline {
            let view = core.view(false).await?;
            let mut plan = match tree.plan(&view, &request) {
                Ok(plan) => plan,
                Err(error) => return Ok(key_error(error).to_json(view.revision() - self.offset())),
            };
            let reply = core.propose_as(&root, Op::Txn(std::mem::take(&mut plan.txn))).await;
            match reply.map_err(|status| ErrorKind::of(&status).unwrap_or(ErrorKind::Corrupt))? {
                Reply::Txn(reply) if reply.succeeded => {
                    return Ok(plan.answer(reply.header.unwrap_or_default().revision));
                }
                _ => {}
            }
        }
        Err(ErrorKind::Timeout)
    }
}

pub(super) fn key_error(error: Error) -> KeyError {
    match error {
        Error::Refused(rejection) => rejection,
        Error::Failed(failure) => KeyError { code: 300, cause: failure.to_string() },
    }
}
