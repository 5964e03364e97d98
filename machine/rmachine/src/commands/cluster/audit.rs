//! `rmachine cluster audit`: prints the audit log of changes, logins and denied requests.

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use machine_cluster::users;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_types::MachineName;
use time::OffsetDateTime;

use super::user::{date, duration, print_table};
use crate::commands::format::Format;

/// Flags of `cluster audit`.
#[derive(Debug, Args)]
pub(super) struct Audit {
    /// Name of the cluster [default: the current one]
    #[arg(long, value_name = "NAME", required = false)]
    cluster: MachineName,
    /// Show only entries for this user
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Show only entries newer than this, such as 2h or 7d
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    since: Option<Duration>,
    #[command(flatten)]
    format: Format,
}

pub(super) fn run(context: &Context, args: &Audit) -> Result<ExitCode, Failure> {
    let mut entries = users::audit(context, &args.cluster)?;
    if entries.is_empty() {
        eprintln!("hint: the log begins with the first `rmachine cluster user add`");
    }
    let first = args.since.map_or(0, |period| (OffsetDateTime::now_utc() - period).unix_timestamp());
    entries
        .retain(|it| it.time / 1_000_000 >= first && args.user.as_ref().is_none_or(|user| *user == it.user));
    let rows = entries.into_iter().map(|it| {
        let role = it.role.map(|role| role.to_string()).unwrap_or_default();
        [
            date(it.time / 1_000_000),
            it.user,
            role,
            it.source,
            it.machine,
            it.action,
            it.refusal.unwrap_or_default(),
            it.details,
            it.outcome,
        ]
    });
    print_table(
        ["Time", "User", "Role", "From", "Machine", "Action", "Refusal", "Details", "Outcome"],
        rows,
        args.format.is_json(),
    );
    Ok(ExitCode::SUCCESS)
}
