//! The client of a cluster's stored removal, which [`fleet_lock::removal`] describes.

use std::time::Duration;

use fleet_client::Request;
pub use fleet_lock::removal::Removal;
use fleet_lock::removal::{Leaving, Outcome, Phase};
use http::Method;
use machine_control::context::Context;
use machine_control::failure::{self, Failure};
use machine_control::progress::Printer;
use machine_types::MachineName;
use uuid::Uuid;

use crate::kv::{Kv, retry, wait};
use crate::members::RequestError;

const PATH: &str = "/updates/removal";
/// How long a removal may show no progress. It is longer than any wait of the leader.
const PROGRESS_LIMIT: Duration = Duration::from_secs(360);
/// The time in which a leader takes up a removal, or a cancellation. It allows for an election.
const START_LIMIT: Duration = Duration::from_secs(30);

impl Kv {
    /// Returns the newest removal. Managers up to 0.5.0 have none.
    pub fn removal(&self) -> Result<Option<Removal>, Failure> {
        match self.call_fleet(Request::get(PATH)) {
            Err(RequestError::Unknown { .. }) => Ok(None),
            answer => serde_json::from_value(answer?).map_err(|error| {
                Failure::because("the cluster's removal of machines cannot be read", &error)
                    .hint("a newer rmachine may have begun it; use that one")
            }),
        }
    }
}

/// Has the cluster drain and remove machines, and follows that. `managers` are the machines whose stores answer. Returns
/// false, with the machines still members, if the cluster cannot do it: a manager is too old or its fleetd is down, the
/// store is full, or no leader acts.
pub(crate) fn perform(
    context: &Context,
    cluster: &MachineName,
    mut kv: Kv,
    machines: Vec<Leaving>,
    force: bool,
) -> Result<bool, Failure> {
    let answers = kv.get_from_each(PATH, |_| true);
    if answers.is_empty() || answers.iter().any(|(_, answer)| answer.is_err()) {
        return Ok(false);
    }
    for name in machines.iter().filter_map(|it| it.name.parse().ok()) {
        kv.ask_last(&name);
    }
    let printer = Printer::new(cluster);
    let mut removal = Removal::new(Uuid::new_v4().simple().to_string(), machines, force);
    if let Some(earlier) = kv.removal()?.filter(Removal::is_running) {
        printer.step(&format!("an earlier command's removal of {} goes on", earlier.names()));
        // A forced removal does not wait for as long as the earlier one would.
        let ended = if force { cancel(&kv, &earlier) } else { follow(context, &kv, earlier, &printer) };
        context.cancel().check()?;
        if ended.is_err() {
            return Ok(false);
        }
    }
    let body = serde_json::to_string(&removal).expect("a removal is plain JSON");
    if let Err(error) = kv.call_fleet(Request::new(Method::PUT, PATH).with_body(body)) {
        tracing::debug!(%error, "the removal is not stored");
        return Ok(false);
    }
    tracing::debug!(target: "step", "removal stored");
    match follow(context, &kv, removal.clone(), &printer) {
        Ok(ended) => removal = ended,
        Err(failure) => {
            tracing::debug!(why = failure.message, "the removal is cancelled");
            failure::warn(cancel(&kv, &removal).map(drop));
            return context.cancel().check().map(|()| false).map_err(Into::into);
        }
    }
    removal.warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));
    match removal.phase {
        Phase::Ended(Outcome::HasPods(name)) => Err(Failure::new(format!("pods are left on `{name}`")).hint(
            "`kubectl get pods -A -o wide` lists them; the machines stay in the cluster, and with `-f` they go anyway",
        )),
        Phase::Ended(Outcome::Cancelled) => Err(Failure::new("the removal was cancelled; the machines stay")),
        // The caller finds out which machines the store has kept, and why.
        _ => Ok(true),
    }
}

/// Waits until a removal has ended, and shows what it waits for. Fails if it makes no progress, or at Ctrl-C.
fn follow(context: &Context, kv: &Kv, mut removal: Removal, printer: &Printer) -> Result<Removal, Failure> {
    while removal.is_running() {
        let is_taken_up = removal.phase != Phase::Queued || !removal.note.is_empty();
        let limit = if is_taken_up { PROGRESS_LIMIT } else { START_LIMIT };
        let changed = || match kv.removal()? {
            Some(present) if present.id == removal.id && present != removal => Ok(present),
            _ => Err(Failure::new(removal.note.clone())),
        };
        removal = wait(context, printer, limit, changed)?;
        tracing::debug!(target: "step", phase = ?removal.phase, "removal advanced");
    }
    Ok(removal)
}

/// Cancels a removal, unless its machines are leaving the store already, and waits until it has ended.
fn cancel(kv: &Kv, removal: &Removal) -> Result<Removal, Failure> {
    retry(START_LIMIT, || {
        kv.call_fleet(Request::new(Method::DELETE, PATH))?;
        let ended = kv.removal()?.filter(|present| !present.is_running());
        ended.ok_or_else(|| {
            Failure::new(format!("the cluster has not ended the removal of {}", removal.names()))
        })
    })
}
