//! Builds the rows for the store as a whole and for each of its members.

use cluster_core::quorum::{is_majority, majority};

use super::{Health, Kind, Row, Status, causes, machines};
use crate::collect::members::StoreMember;
use crate::observed::Observed;

pub(super) const FROZEN: &str = "What runs keeps running, but nothing starts or moves.";

pub(super) fn rows(observed: &Observed) -> Vec<Row> {
    let members = observed.store_members.as_deref().unwrap_or_default();
    let (answering, voters) = votes(members);
    let status = match outage(observed) {
        Some(reason) => Status::new(Health::Failed, "unavailable").because(reason).next(format!(
            "{FROZEN} Start the missing members; if they are gone for good, see `rmachine cluster recover`."
        )),
        None if members.is_empty() => return Vec::new(),
        None => Status::new(Health::Ok, "available"),
    };
    let leader = members.iter().find(|it| leads(it) && status.health == Health::Ok);
    let silent = members.iter().filter(|it| it.report.is_none() && !it.listed.is_learner);
    let causes = match members {
        // No member has answered since the dashboard started.
        [] => machines::members(observed).map(|id| causes::machine(id)).collect(),
        _ if !is_majority(answering, voters) => {
            silent.map(|it| format!("member/{:x}", it.listed.id)).collect()
        }
        _ => Vec::new(),
    };
    let store = Row { causes, ..Row::new(Kind::Store, "kv", "Key-value store", status) }
        .fact("Members", if voters > 0 { format!("{answering} of {voters}") } else { String::new() })
        .fact("Leader", leader.map_or("", |it| observed.name_of(&it.listed.name)));
    let row = |member: &StoreMember| {
        let id = format!("{:x}", member.listed.id);
        let name = if member.listed.name.is_empty() { &id } else { observed.name_of(&member.listed.name) };
        let size =
            member.report.as_ref().map(|it| format!("{:.1} MiB", it.bytes as f64 / f64::from(1 << 20)));
        let status = member_status(member, answering.checked_sub(majority(voters)));
        let causes = match &member.report {
            _ if status.health < Health::Warning => None,
            Some(report) if report.leader == 0 => Some("store/kv".into()),
            _ => machines::members(observed)
                .find(|id| observed.name_of(id) == name)
                .map(|id| causes::machine(id)),
        };
        Row {
            parent: Some("store/kv".into()),
            causes: Vec::from_iter(causes),
            ..Row::new(Kind::Member, &id, name, status)
        }
        .fact("Address", member.listed.peer_ur_ls.join(", "))
        .fact("Size", size.unwrap_or_default())
        .fact("ID", &id)
    };
    members.iter().map(row).chain([store]).collect()
}

/// Returns the reason why the data from the store may be out of date.
pub(super) fn outage(observed: &Observed) -> Option<String> {
    let members = observed.store_members.as_ref()?;
    let (answering, voters) = votes(members);
    let has_leader = members.iter().any(|member| member.report.as_ref().is_some_and(|it| it.leader != 0));
    if answering == 0 {
        Some("No member answers.".into())
    } else if !is_majority(answering, voters) {
        Some(format!(
            "Only {answering} of {voters} members can be reached; a quorum needs {}.",
            majority(voters)
        ))
    } else if !has_leader {
        Some("Its members have no leader.".into())
    } else {
        observed.fleet.error.clone()
    }
}

/// How many voters answer, and how many there are.
fn votes(members: &[StoreMember]) -> (usize, usize) {
    let voters = members.iter().filter(|member| !member.listed.is_learner);
    (voters.clone().filter(|member| member.report.is_some()).count(), voters.count())
}

fn leads(member: &StoreMember) -> bool {
    member.report.as_ref().is_some_and(|it| it.leader == member.listed.id)
}

/// Returns a member's status. `spare` is the number of further voters that the store can lose, or `None` if it has
/// already lost its quorum.
fn member_status(member: &StoreMember, spare: Option<usize>) -> Status {
    match &member.report {
        None => Status::new(Health::Failed, "unreachable").because("It does not answer.").next(match spare {
            None => "The store needs it for a quorum.".into(),
            Some(0) => "The store still works, but stops if one more member fails.".into(),
            Some(spare) => format!("The store still works, and can lose {spare} more."),
        }),
        Some(report) if report.leader == 0 => Status::new(Health::Warning, "no leader")
            .because("It is not in contact with a leader.")
            .next("An election succeeds once a majority can reach each other."),
        Some(report) if !report.errors.is_empty() => Status::new(Health::Failed, "alarm")
            .because(report.errors.join("; "))
            .remedy("Writes are refused until you fix the cause. If the alarm stays after that, run `kvctl alarm disarm`."),
        Some(_) if member.listed.is_learner => Status::new(Health::Ok, "learner"),
        Some(_) => Status::new(Health::Ok, if leads(member) { "leader" } else { "follower" }),
    }
}
