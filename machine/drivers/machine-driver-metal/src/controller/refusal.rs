//! Sorts a controller's refusals into the classes of [`Verdict`]. "Not here" means another form of the request.
//!
//! Makers' habits are recognised by the answer wherever that is possible, because the same firmware is sold under many
//! names. The table in `tests/habits.rs` has each habit with its source.

use std::time::Duration;

pub(super) use machine_cloud::retry::Verdict;
use machine_cloud::{ApiError, Call, Response};
use machine_core::driver::DriverError;

/// A verdict, and the hint for the user if the refusal is the last one.
type Rule = (Verdict, &'static str);

const BUSY: Rule = (
    Verdict::NotYet(Duration::ZERO),
    "the controller stays busy; wait and run the command again, or restart the controller",
);
const NO_RIGHT: Rule =
    (Verdict::Never, "check the controller's user and password, and that the user may control the computer");
const OLD_TLS: Rule = (
    Verdict::Never,
    "the controller's TLS is too old: it needs TLS 1.2 with ECDHE; update its firmware, or use `ipmi://`",
);
const OTHER_CIPHER: Rule = (
    Verdict::NotHere(()),
    "name a cipher suite that the controller has turned on, as in `ipmi://…?cipher=17`",
);

/// Message ids of Redfish that mean "not yet", although their status is 400 or 409.
const REDFISH_BUSY: &[&str] = &[
    "ActionParameterValueConflict",
    "InvalidOperationForSystemState",
    "SYS518",
    "UnableToModifyDuringSystemPOST",
];
/// How rustls reports a server with which it shares no version or cipher suite.
const TLS_MISMATCHES: &[&str] = &[
    "alert: HandshakeFailure",
    "alert: InsufficientSecurity",
    "alert: ProtocolVersion",
    "peer is incompatible",
];
const IPMITOOL_MESSAGES: &[(&str, Rule)] = &[
    ("BMC initialization in progress", BUSY),
    ("insufficient resources for session", BUSY),
    ("Node busy", BUSY),
    ("Out of space", BUSY),
    ("Timeout", BUSY),
    ("invalid role", OTHER_CIPHER),
    ("no matching cipher suite", OTHER_CIPHER),
    ("Insufficient privilege level", NO_RIGHT),
];
pub(super) const IPMI_HINT: &str =
    "check the address, user and password, and that the controller has IPMI over LAN turned on";

/// Sorts an error response of Redfish.
pub(super) fn of_redfish(response: &Response) -> Rule {
    let busy = (Verdict::NotYet(response.requested_delay()), BUSY.1);
    match response.status {
        401 | 403 => NO_RIGHT,
        _ if REDFISH_BUSY.iter().any(|id| response.body.contains(id)) => busy,
        408 | 429 | 500 | 502.. => busy,
        _ => (
            Verdict::NotHere(()),
            "check the controller's address and path, update its firmware, or use `ipmi://`",
        ),
    }
}

/// Sorts a failure of ipmitool by its error output.
pub(super) fn of_ipmitool(errors: &str) -> Rule {
    let known = IPMITOOL_MESSAGES.iter().find(|(text, _)| errors.contains(text));
    known.map_or((Verdict::Never, IPMI_HINT), |(_, rule)| *rule)
}

/// Sorts a request to which no valid response came.
fn of_connection(message: &str) -> Rule {
    if TLS_MISMATCHES.iter().any(|text| message.contains(text)) {
        return OLD_TLS;
    }
    (Verdict::Unreachable, "check the controller's address and its network cable")
}

/// The result of one attempt.
pub(super) type Attempt<T> = Result<T, Refusal>;

/// Why an attempt failed.
#[derive(Debug)]
pub(super) struct Refusal {
    pub(super) verdict: Verdict,
    pub(super) error: Box<DriverError>,
}

impl Refusal {
    pub(super) fn new(error: DriverError, (verdict, hint): Rule) -> Self {
        Self { verdict, error: Box::new(error.hint(hint)) }
    }
}

impl From<DriverError> for Refusal {
    fn from(error: DriverError) -> Self {
        Self { verdict: Verdict::Never, error: Box::new(error) }
    }
}

impl From<ApiError> for Refusal {
    fn from(error: ApiError) -> Self {
        match error {
            ApiError::Busy { message, .. } | ApiError::Lost(message) => {
                let rule = of_connection(&message);
                Self::new(DriverError::failed(message), rule)
            }
            other => DriverError::from(other).into(),
        }
    }
}

/// Repeats `attempt` while the answer is "not yet", for as long as `call` allows.
pub(super) fn retry<T>(call: &Call<'_>, attempt: impl FnMut() -> Attempt<T>) -> Result<T, DriverError> {
    call.retry_sorted(attempt, |refusal| (refusal.verdict, &refusal.error.message))
        .map_err(|refusal| *refusal.error)
}

/// Tries the forms of a request while the answer is "not here". If all are refused, returns the first refusal, with
/// the others as its evidence.
pub(super) fn first_accepted<F, T>(
    forms: impl IntoIterator<Item = F>,
    mut attempt: impl FnMut(F) -> Attempt<T>,
) -> Attempt<T> {
    let mut first: Option<Refusal> = None;
    for form in forms {
        let refusal = match attempt(form) {
            Err(refusal) if refusal.verdict == Verdict::NotHere(()) => refusal,
            result => return result,
        };
        let Some(Refusal { error, .. }) = &mut first else {
            first = Some(refusal);
            continue;
        };
        let message = refusal.error.message;
        if message != error.message && !error.evidence.contains(&message) {
            error.evidence.push(message);
        }
    }
    Err(first.expect("every request has at least one form"))
}
