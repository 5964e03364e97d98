//! `rmachine cluster user`: grants and revokes cluster access for people and CI jobs.

use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use machine_cluster::cluster;
use machine_cluster::users::{self, NewUser, Role, State};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_core::ports::{FLEET_PORT, KV_PORT};
use machine_types::MachineName;
use serde_json::{Value, json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::table::align;

/// Arguments of `cluster user`.
#[derive(Debug, Args)]
pub(super) struct User {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Add a user, and print their token for `cluster login`
    Add(Add),
    /// List users
    Ls {
        /// Name of the cluster
        cluster: MachineName,
        /// Print as json
        #[arg(long, value_parser = ["json"])]
        format: Option<String>,
    },
    /// Revoke a user's access, and close their connections
    Rm {
        /// Name of the cluster
        cluster: MachineName,
        /// Name of the user
        user: String,
    },
}

#[derive(Debug, Args)]
struct Add {
    /// Name of the cluster
    cluster: MachineName,
    /// Name of the user
    user: String,
    /// Role of the user: read, deploy or admin
    #[arg(long, default_value = "read")]
    role: Role,
    /// Make the login token reusable, so that it can be stored in a CI variable
    #[arg(long)]
    ci: bool,
    /// Expire the credential after it has been unused for this long
    #[arg(long, default_value = "90d", value_name = "DURATION", value_parser = duration)]
    expires: Duration,
    /// Kubernetes namespace that the deploy role can edit [default: the user's name]
    #[arg(long, value_name = "NAME")]
    namespace: Option<String>,
}

/// Parses a duration in Go's syntax, or in whole days.
pub(super) fn duration(text: &str) -> Result<Duration, &'static str> {
    let days = text.strip_suffix('d').and_then(|days| days.parse::<u16>().ok());
    let days = days.map(|days| Duration::from_secs(u64::from(days) * 86_400));
    days.or_else(|| go_duration::parse(text).ok()).ok_or("use a duration such as 30d, 8h or 15m")
}

pub(super) fn run(context: &Context, User { action }: &User) -> Result<ExitCode, Failure> {
    match action {
        Action::Add(args) => add(context, args)?,
        Action::Ls { cluster, format } => list(context, cluster, format.is_some())?,
        Action::Rm { cluster, user } => remove(context, cluster, user)?,
    }
    Ok(ExitCode::SUCCESS)
}

fn add(context: &Context, args: &Add) -> Result<(), Failure> {
    let mut user = NewUser::new(&args.user, args.role);
    user.namespace = args.namespace.clone();
    user.life_seconds = args.expires.as_secs().try_into().unwrap_or(i64::MAX);
    user.reusable = args.ci;
    say!("{}", users::add(context, &args.cluster, &user)?);
    if args.ci {
        eprintln!(
            "hint: keep this token in the secret variable RMACHINE_TOKEN; each job runs `rmachine cluster login`"
        );
    } else {
        eprintln!("hint: `rmachine cluster login TOKEN` works once, within 24 hours");
    }
    if cluster::machines(context, &args.cluster)?.iter().any(|machine| machine.driver.manages_firewall()) {
        eprintln!(
            "hint: the provider's firewall must admit the user to the ports {FLEET_PORT} and {KV_PORT}: see `rmachine cluster port`"
        );
    }
    Ok(())
}

fn list(context: &Context, cluster: &MachineName, as_json: bool) -> Result<(), Failure> {
    let rows = users::list(context, cluster)?.into_iter().map(|user| {
        let kind = if user.reusable { "ci" } else { "workstation" };
        let namespace = user.namespace.unwrap_or_default();
        [
            user.name,
            user.role.to_string(),
            kind.to_owned(),
            user.state.to_string(),
            date(user.valid_until),
            namespace,
        ]
    });
    print_table(["Name", "Role", "Kind", "State", "Expires", "Namespace"], rows, as_json);
    Ok(())
}

fn remove(context: &Context, cluster: &MachineName, name: &str) -> Result<(), Failure> {
    let listed = users::list(context, cluster)?.into_iter().find(|user| user.name == name);
    users::remove(context, cluster, name)?;
    eprintln!("user `{name}` is removed");
    if listed.is_some_and(|user| user.role == Role::Admin && user.state != State::Invited) {
        eprintln!(
            "hint: an administrator keeps the keys of machines that it created, and could copy others; `rmachine cluster rotate {cluster}` replaces them"
        );
    }
    Ok(())
}

/// Formats a date from seconds since 1970.
pub(super) fn date(seconds: i64) -> String {
    OffsetDateTime::from_unix_timestamp(seconds)
        .ok()
        .and_then(|at| at.format(&Rfc3339).ok())
        .unwrap_or_default()
}

/// Prints rows as a table or as JSON. As JSON, each row is an object with the columns as its keys.
pub(super) fn print_table<const N: usize>(
    columns: [&str; N],
    rows: impl Iterator<Item = [String; N]>,
    as_json: bool,
) {
    if as_json {
        let objects: Vec<Value> = rows.map(|row| columns.into_iter().zip(row).collect()).collect();
        say!("{:#}", json!(objects));
    } else {
        let mut lines = vec![columns.map(str::to_uppercase).to_vec()];
        lines
            .extend(rows.map(|row| row.map(|cell| if cell.is_empty() { "-".into() } else { cell }).to_vec()));
        put!("{}", align(&lines));
    }
}
